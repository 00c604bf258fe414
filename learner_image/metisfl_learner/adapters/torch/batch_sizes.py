"""How many examples the optimiser steps of a trainer have, which a site's policy may limit."""

from typing import Any

from torch.utils.data import BatchSampler


def step_sizes(loader: Any, examples: int, batches: int, accumulated: int) -> tuple[int, int] | tuple[None, None]:
    """Return the numbers of examples in a full step and in the last step of an epoch, over all ranks. Both are None if
    the loader forms batches in its own way. A trainer's settings do not tell, because a script may supply its own
    loader or sampler.

    `batches` is the number of batches that a rank takes in an epoch, and `accumulated` the number in one step.
    """
    batch_sampler = getattr(loader, "batch_sampler", None)
    # Accelerate wraps the batch sampler to divide the batches among the ranks.
    batch_sampler = getattr(batch_sampler, "batch_sampler", batch_sampler)
    if not isinstance(batch_sampler, BatchSampler) or type(batch_sampler).__iter__ is not BatchSampler.__iter__:
        return None, None
    sampler: Any = batch_sampler.sampler
    if not hasattr(sampler, "__len__"):
        return None, None

    replicas = getattr(sampler, "num_replicas", 1)
    total_batch_size = getattr(loader, "total_batch_size", batch_sampler.batch_size * replicas)
    drawn_examples = len(sampler) * replicas
    # A DistributedSampler repeats examples to give all ranks equally many.
    if 0 < drawn_examples - examples < replicas:
        drawn_examples = examples

    step_size = total_batch_size * accumulated
    epoch_examples = min(drawn_examples, batches * total_batch_size)
    remainder = epoch_examples % step_size
    return step_size, remainder or step_size
