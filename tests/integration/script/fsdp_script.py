"""The script of `ddp_script` with FSDP2. The last layer has fewer rows than there are ranks.

With the argument `killed`, rank 1 is killed once, in the middle of round 2.
"""

import os
import signal
import sys

import torch
from ddp_script import BATCH, build, data, one_epoch, sgd
from torch.distributed.algorithms._checkpoint.checkpoint_wrapper import checkpoint_wrapper
from torch.distributed.fsdp import fully_shard

from metisfl_learner import script
from metisfl_learner.adapters.torch.tensors.shards import has_stale_shard

torch.distributed.init_process_group("gloo")
rank, model, place = torch.distributed.get_rank(), build(), script.context()
model[0] = checkpoint_wrapper(model[0])
fully_shard(model[0])
fully_shard(model)
(x, y), optimizer = data(place.partition.index), sgd(model)


@torch.no_grad()
def evaluate():
    return {"loss": (model(x) - y).square().mean()}


for epoch in script.rounds(model, examples=len(x), test_examples=len(x), evaluate=evaluate, keep=[optimizer]):
    one_epoch(model, optimizer, x[:BATCH], y[:BATCH], rank, 2)
    if (epoch.number, rank, sys.argv[1:]) == (2, 1, ["killed"]) and not (place.state_dir / "killed").exists():
        (place.state_dir / "killed").touch()
        os.kill(os.getpid(), signal.SIGKILL)
    one_epoch(model, optimizer, x[BATCH:], y[BATCH:], rank, 2)
torch.save({name: each.full_tensor() for name, each in model.state_dict().items()}, place.state_dir / f"rank-{rank}.pt")
# This happens to tied embeddings with uneven shards in Transformers 5.27.
model[0].weight._local_tensor = model[0].weight._local_tensor.clone()
assert has_stale_shard(model)
torch.distributed.destroy_process_group()
