"""A script in bfloat16 for torchrun: `narrow_script.py ddp|fsdp`. Its steps are too small for that type."""

import copy
import sys

import torch
from torch import nn

from metisfl_learner import script

RATE = 1e-4
X = torch.randint(-16, 16, (16, 4), generator=torch.Generator().manual_seed(0)) / 8
Y = X.sum(dim=1, keepdim=True)


def network(dtype=torch.bfloat16):
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(4, 16), nn.LayerNorm(16), nn.Linear(16, 16), nn.Tanh(), nn.Linear(16, 1)).to(dtype)


def sgd(model):
    return torch.optim.SGD(model.parameters(), RATE)


def step(model, optimizer, inputs, targets):
    optimizer.zero_grad()
    nn.functional.mse_loss(model(inputs), targets).backward()
    optimizer.step()


def assert_like_a_plain_loop(trained, start, optimizer_of=sgd):
    """Compare a state dict with three steps in float32 from the model `start`."""
    plain = copy.deepcopy(start).float()
    optimizer = optimizer_of(plain)
    for _ in range(3):
        step(plain, optimizer, X, Y)
    for name in ("0.weight", "4.weight"):
        expected = plain.get_parameter(name)
        assert (trained[name] - expected).norm() < 0.05 * (expected - start.get_parameter(name)).norm(), name


if __name__ == "__main__":
    torch.distributed.init_process_group("gloo")
    rank, model = torch.distributed.get_rank(), network()
    inputs, targets = X.bfloat16()[rank::2], Y.bfloat16()[rank::2]
    if sys.argv[1] == "ddp":
        wrapped = nn.parallel.DistributedDataParallel(model)
    else:
        from torch.distributed.fsdp import fully_shard

        mesh = torch.distributed.init_device_mesh("cpu", (2,))
        fully_shard(model[0], mesh=mesh)
        wrapped = fully_shard(model, mesh=mesh)
    optimizer = sgd(model)
    with torch.no_grad():
        wrapped(inputs)  # The wrappers have seen bfloat16 before the loop begins.
    for _ in script.rounds(model, examples=len(X)):
        step(wrapped, optimizer, inputs, targets)
    torch.distributed.destroy_process_group()
