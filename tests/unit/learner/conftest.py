"""What the learner's tests share."""

from collections.abc import Callable

import pytest

from metisfl import logs
from metisfl_learner import LearnerContext, PartitionPlace


@pytest.fixture
def make_context() -> Callable[..., LearnerContext]:
    def make(index: int = 0, count: int = 1, **parameters: str) -> LearnerContext:
        partition = PartitionPlace(index, count)
        return LearnerContext(
            f"silo-{index}", "test", parameters, partition, None, logs.logger("test"), fixed_seeds=True
        )

    return make
