"""What is measured: which job, at which size, and against which system. Standard library only."""

import json
import math
import os
from dataclasses import asdict, dataclass, field
from typing import Any

JOB_VARIABLE = "COMPARE_JOB"
"""The environment variable that describes the job. Unlike an argument, it also reaches the systems' own workers."""

WIDTH = 4096
BATCH_SIZE = 4
LEARNING_RATE = "0.000001"

OWN = "metisfl"
OTHER = "other"
PLAIN = "plain"
NVFLARE = "nvflare"


@dataclass(frozen=True)
class Job:
    """In each round, each site takes one step on a stack of square linear layers."""

    sites: int
    millions: int
    """The number of parameters in millions, before it is rounded to whole layers."""
    rounds: int
    """The number of rounds, of which the first is not timed."""
    adamw: bool = True
    """Whether sites train with AdamW and keep its state, instead of with plain SGD."""

    @classmethod
    def given(cls) -> Job:
        """The job that this process was started for."""
        return cls(**json.loads(os.environ[JOB_VARIABLE]))

    def variables(self) -> dict[str, str]:
        return {JOB_VARIABLE: json.dumps(asdict(self))}

    @property
    def width(self) -> int:
        return min(WIDTH, math.isqrt(self.millions * 10**6))

    @property
    def layers(self) -> int:
        return round(self.millions * 10**6 / self.width**2)

    @property
    def parameters(self) -> int:
        return self.layers * self.width**2


@dataclass(frozen=True)
class Case:
    job: Job
    rival: str | None
    """The system that runs in turn with this project."""
    note: str = ""
    """What the page says about the case, besides its size."""
    spec: dict[str, Any] = field(default_factory=dict)
    """Further fields of the Federation."""
    controller_limit: int | None = None
    """The bytes of memory that a cgroup allows the controller."""


# After four rounds, the controller has begun to delete old versions, so the disk is as full as in a long run.
CASES = {
    "plain": Case(Job(2, 134, rounds=6), PLAIN),
    "double": Case(Job(2, 268, rounds=5), PLAIN),
    "sites": Case(Job(8, 34, rounds=3), OTHER),
    "masks": Case(Job(3, 67, rounds=3), OTHER, "masks", {"privacy": {"secureAggregation": {"type": "Masks"}}}),
    "bfloat16": Case(Job(2, 134, rounds=3), OTHER, "`BFloat16`", {"transport": {"codec": "BFloat16"}}),
    "nvflare": Case(Job(2, 302, rounds=3), NVFLARE),
    "limited": Case(Job(2, 604, rounds=3, adamw=False), None, "SGD, 2 GiB limit", controller_limit=2 << 30),
}
"""The cases by name. They are meant for a machine with 24 GiB, which FLARE fills at about 300M parameters."""


def record_name(case: str) -> str:
    """The name of a case's file of results."""
    return f"compare-large-{case}"
