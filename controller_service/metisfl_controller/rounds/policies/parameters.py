"""Parameters of the protocols SemiSynchronous and Asynchronous."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from metisfl.spec.protocol import AsynchronousSpec, SemiSynchronousSpec
from metisfl.spec.topology import SwarmSpec
from metisfl_controller.rounds.policies.staleness import Weight, constant, weight_of


@dataclass(frozen=True)
class Pacing:
    """SemiSynchronous: how long learners train."""

    lambda_: float
    """Training time, as a multiple of the slowest learner's time for one epoch."""

    recompute_every: int
    """Number of rounds."""

    batch_size: int

    @classmethod
    def of(cls, spec: SemiSynchronousSpec, batch_size: int) -> Pacing:
        return cls(float(spec.lambda_), spec.recompute_every_rounds, batch_size)


@dataclass(frozen=True)
class Buffering:
    """Asynchronous: how a new version is created."""

    size: int
    """Number of updates."""

    mixing: float
    """How far a version moves towards updates that are not stale, above 0 and at most 1."""

    weight: Weight
    """Weight of stale updates."""

    max_staleness: int | None
    """Number of versions; None if there is no limit."""

    balanced: bool = False
    """Whether `Balance` chooses the step sizes, instead of `mixing` and `weight`."""

    @classmethod
    def of(cls, spec: AsynchronousSpec, *, balanced: bool = False) -> Buffering:
        if not spec.uses_published_formula:
            return cls(spec.buffer_size, 1.0, constant, spec.max_staleness, balanced)
        weight = weight_of(spec.staleness_or_default)
        return cls(spec.buffer_size, float(spec.mixing_or_default), weight, spec.max_staleness)


@dataclass(frozen=True)
class Merging:
    """Topology Swarm. `deadline`: seconds for one learner's turn. `groups`: those that merge; None for all."""

    deadline: float
    groups: frozenset[str] | None = None

    @classmethod
    def of(cls, spec: SwarmSpec) -> Merging:
        return cls(spec.merge_deadline_seconds, None if spec.merge_groups is None else frozenset(spec.merge_groups))

    def allows(self, learner: str) -> bool:
        return self.groups is None or learner.rpartition("-")[0] in self.groups


@dataclass(frozen=True)
class Validating:
    """For a federation of evaluators alone. Times are in seconds."""

    sizes: Mapping[str, int]
    """Maximum number of evaluators in each group."""

    awaited: Mapping[str, int]
    """How many of each group must report."""

    enough: int | None
    """If it is set, this number of reports is needed instead, from any groups."""

    deadline: float
    """For the evaluation at one evaluator."""

    grace: float = 15.0
    """How long further evaluators may take to connect, once there are enough reports."""

    @property
    def places(self) -> int:
        return sum(self.sizes.values())
