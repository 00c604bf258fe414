"""An ordinary PyTorch script. It runs alone, with torchrun, and in a federation. Replace the model and the data."""

import os
from pathlib import Path

import torch
from network import build_network
from torch import nn
from torch.utils.data import DataLoader, DistributedSampler, TensorDataset

from metisfl_learner import script


def spirals(seed, count):
    """Points of shape (count, 2), and which of three spirals each is on."""
    random = torch.Generator().manual_seed(seed)
    labels = torch.randint(3, (count,), generator=random)
    radius = torch.rand(count, generator=random)
    angle = 4 * radius + 2.1 * labels + 0.2 * torch.randn(count, generator=random)
    return TensorDataset(torch.stack([radius * angle.cos(), radius * angle.sin()], dim=1), labels)


def main():
    site = script.context().partition.index
    train = spirals(2 * site, 512)
    test = spirals(2 * site + 1, 100)
    torch.manual_seed(0)  # A script has its own seed, as it has its own learning rate.
    rank = int(os.environ.get("RANK", 0))
    ranks = int(os.environ.get("WORLD_SIZE", 1))
    device = script.context().parameters.get("device") or ("cuda" if torch.cuda.is_available() else "cpu")
    if device == "cuda":  # The ranks on a machine take its GPUs in turn.
        torch.cuda.set_device(int(os.environ.get("LOCAL_RANK", 0)) % torch.cuda.device_count())
    network = model = build_network().to(device)
    if ranks > 1:
        torch.distributed.init_process_group("gloo")
        model = nn.parallel.DistributedDataParallel(network)
    sampler = DistributedSampler(train, ranks, rank)
    loader = DataLoader(train, batch_size=16, sampler=sampler)
    optimizer = torch.optim.Adam(model.parameters(), lr=0.01)

    @torch.no_grad()
    def validate():
        x, y = (tensor.to(device) for tensor in test.tensors)
        return {"accuracy": (network(x).argmax(dim=1) == y).float().mean()}

    # Without MetisFL: epochs = range(10)
    epochs = script.rounds(model, examples=loader, test_examples=test, evaluate=validate, keep=[optimizer], alone=10)
    for epoch in epochs:
        sampler.set_epoch(epoch)
        for x, y in loader:
            optimizer.zero_grad()
            nn.functional.cross_entropy(model(x.to(device)), y.to(device)).backward()
            optimizer.step()

    if rank == 0:
        print(f"accuracy {validate()['accuracy']:.2f}")
        torch.save(network.cpu().state_dict(), (script.context().state_dir or Path()) / "model.pt")
    if ranks > 1:
        torch.distributed.destroy_process_group()


if __name__ == "__main__":  # The workers of a DataLoader import this file again.
    main()
