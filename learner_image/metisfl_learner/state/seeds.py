"""Seeds the global generators of random numbers. Noise and samples for privacy never come from these."""

import random
import secrets
import sys
from functools import lru_cache

import numpy as np

from metisfl_learner.learner import LearnerContext


def seed_construction(context: LearnerContext) -> None:
    """Apply `training.seed`, if it is set, before a learner's constructor.

    All learners get the same seed, because any of them may provide version 0, and because they must agree on a random
    division of a shared data set.
    """
    if context.seed is not None:
        random.seed(context.seed)
        np.random.seed(context.seed)
        _seed_frameworks(context.seed)


def seed_task(context: LearnerContext, task_seed: int) -> None:
    """Seed all global generators before a task, for code that may use any framework."""
    _seed_frameworks(seed_generators(context, task_seed))


def seed_generators(context: LearnerContext, task_seed: int) -> int:
    """Seed the global generators of Python and NumPy, which data sets often use, and return a seed for the framework's.

    Seeds come from the operating system. With `context.fixed_seeds`, a task that is repeated gets the same seed. Each
    learner still has its own, so that random changes of examples and dropout differ between learners, and average out.
    """
    if not context.fixed_seeds:
        random.seed()
        np.random.seed()
        return secrets.randbits(32)  # Keras accepts no more, and PyTorch's generator for the CPU uses no more

    seed = _seed_of(task_seed, context.partition.index)
    random.seed(seed)
    np.random.seed(seed)
    return seed


@lru_cache(maxsize=1)
def _seed_of(task_seed: int, partition: int) -> int:
    """Return a learner's seed for a task. It is cached, because both the task's steps and the adapter ask for it."""
    return int(np.random.SeedSequence([task_seed, partition]).generate_state(1)[0])


def seed_torch(seed: int) -> None:
    """Seed the generators of PyTorch, which must have been imported."""
    torch = sys.modules["torch"]
    # Seeding devices that do not exist takes longer than a batch of a small model. A learner without the adapter may
    # have a release of PyTorch that cannot tell.
    if hasattr(torch, "accelerator") and not torch.accelerator.is_available():
        torch.default_generator.manual_seed(seed)
    else:
        torch.manual_seed(seed)


def _seed_frameworks(seed: int) -> None:
    """Seed the frameworks that the learner's code has imported. JAX has no global generator."""
    if sys.modules.get("torch"):
        seed_torch(seed)
    if tensorflow := sys.modules.get("tensorflow"):
        tensorflow.random.set_seed(seed)
    if keras := sys.modules.get("keras"):
        keras.utils.set_random_seed(seed)
