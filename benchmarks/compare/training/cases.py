"""What is measured: which systems, which models, and how many learners. Standard library only."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass

SIMULATORS = {
    "simulate": "`metisfl simulate`",
    "pfl": "pfl-research",
    "flower": "Flower",
    "nvflare": "NVIDIA FLARE",
}
"""The name of each simulator on the command line and in tables. This project comes first."""

DEPLOYMENTS = {
    "run": "`metisfl run`",
    "flower-deployment": "Flower's SuperNodes",
    "flower-legacy": "Flower's deprecated API",
    "nvflare-deployment": "NVIDIA FLARE",
}
"""The same for the systems that have TLS and separate processes for each site."""

SYSTEMS = (*SIMULATORS, *DEPLOYMENTS)

RESNET = "ResNet-18"

TIMED_TASKS = {"100k": 120, "1M": 80, "10M": 30, RESNET: 20}
"""The number of tasks that are timed with each model. A task is the work of one learner in one round."""

WARM_UP_ROUNDS = 2
FEWEST_TIMED_ROUNDS = 2
MOST_TIMED_ROUNDS = 12

LIMIT_SECONDS = 1200.0
"""A run fails if it takes longer than this. On two cores, Flower's SuperNodes need 750 s at 10 × 100k."""

SPARE_ROUNDS = 2
"""Systems are stopped during these extra rounds, so that all their processes still exist when the timed rounds end.
There are no more of them, because this project keeps only the last three versions of the model."""

CASE_VARIABLE = "COMPARE_CASE"
"""The environment variable that names the case. Unlike an argument, it also reaches the systems' own workers."""


@dataclass(frozen=True)
class Case:
    """A number of learners, and the model that they train, which is a key of TIMED_TASKS."""

    learners: int
    model: str

    @classmethod
    def parse(cls, name: str) -> Case:
        """Read a name such as 10x1M. Raises ValueError."""
        learners, _, model = name.partition("x")
        if not learners.isdecimal() or int(learners) < 2 or model not in TIMED_TASKS:
            models = ", ".join(TIMED_TASKS)
            raise ValueError(
                f"{name!r} is not a case; write LEARNERSxMODEL with 2 or more learners and one of {models}"
            )
        return cls(int(learners), model)

    @classmethod
    def given(cls) -> Case:
        """The case that this process was started for."""
        return cls.parse(os.environ[CASE_VARIABLE])

    @property
    def name(self) -> str:
        return f"{self.learners}x{self.model}"

    @property
    def timed_rounds(self) -> int:
        rounds = TIMED_TASKS[self.model] // self.learners
        return min(max(rounds, FEWEST_TIMED_ROUNDS), MOST_TIMED_ROUNDS)

    @property
    def last_round(self) -> int:
        """The number of the last timed round. The systems' models are compared after it."""
        return WARM_UP_ROUNDS + self.timed_rounds

    @property
    def most_rounds(self) -> int:
        """The number of rounds that the systems are configured for."""
        return self.last_round + SPARE_ROUNDS


def package_of(system: str) -> str:
    """The key of another system in `environments.PEERS`."""
    return system.partition("-")[0]


_DEPLOYED = ("run", "flower-legacy", "nvflare-deployment")

PLAN = {
    Case(10, "100k"): ("simulate", "pfl", *_DEPLOYED),
    Case(10, "1M"): ("simulate", "pfl", *_DEPLOYED),
    Case(10, "10M"): ("simulate", "pfl", "flower", *_DEPLOYED),
}
"""The cases that are measured by default, each with its systems."""


def planned(cases: Sequence[Case], systems: Sequence[str]) -> dict[Case, Sequence[str]]:
    """The systems to run in each case. What is not given comes from PLAN; other cases get all systems."""
    return {case: systems or PLAN.get(case, SYSTEMS) for case in cases or PLAN}
