"""How many examples the optimiser steps of a trainer have, which a site's policy may limit."""

from __future__ import annotations

from typing import Any

from torch.utils.data import BatchSampler


def step_sizes(loader: Any, examples: int, batches: int, accumulated: int) -> tuple[int, int] | tuple[None, None]:
    """Return the numbers of examples in a full step and in the last step of an epoch, over all ranks. Both are None if
    the loader forms batches in its own way. A trainer's settings do not tell, because a script may supply its own
    loader or sampler.

    `batches` is the number of batches that a rank takes in an epoch, and `accumulated` the number in one step.
    """
    batcher = getattr(loader, "batch_sampler", None)
    batcher = getattr(batcher, "batch_sampler", batcher)  # Accelerate wraps it to divide the batches among the ranks.
    if not isinstance(batcher, BatchSampler) or type(batcher).__iter__ is not BatchSampler.__iter__:
        return None, None
    sampler: Any = batcher.sampler
    if not hasattr(sampler, "__len__"):
        return None, None
    replicas = getattr(sampler, "num_replicas", 1)
    batch = getattr(loader, "total_batch_size", batcher.batch_size * replicas)
    drawn = len(sampler) * replicas
    if 0 < drawn - examples < replicas:  # A DistributedSampler repeats examples to give all ranks equally many.
        drawn = examples
    size = batch * accumulated
    rest = min(drawn, batches * batch) % size
    return size, rest or size
