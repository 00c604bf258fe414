"""Parameters of the protocols SemiSynchronous and Asynchronous."""

from collections.abc import Mapping
from dataclasses import dataclass

from metisfl.spec.protocol import AsynchronousSpec, SemiSynchronousSpec
from metisfl.spec.topology import SwarmSpec
from metisfl.time_limits import DEADLINE_SECONDS
from metisfl_controller.rounds.policies.staleness import Weight, constant, weight_of
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.names import group_of


@dataclass(frozen=True)
class Pacing:
    """How long learners train with protocol SemiSynchronous."""

    lambda_: float
    """Training time, as a multiple of the slowest learner's time for one epoch."""

    recompute_every: int
    """The number of rounds after which the learners' numbers of batches are computed again."""

    batch_size: int

    @classmethod
    def of(cls, spec: SemiSynchronousSpec, batch_size: int) -> Pacing:
        return cls(float(spec.lambda_), spec.recompute_every_rounds, batch_size)


@dataclass(frozen=True)
class Buffering:
    """How a new version is created with protocol Asynchronous."""

    size: int
    """The number of updates in a version."""

    mixing: float
    """How far a version moves towards updates that are not stale, above 0 and at most 1."""

    weight: Weight
    """Weight of stale updates."""

    max_staleness: int | None
    """The number of versions by which an update may be out of date; None if there is no limit."""

    balanced: bool = False
    """Whether `Balance` chooses the step sizes, instead of `mixing` and `weight`."""

    holds_learners: bool = False
    """Whether a learner waits while its next update would hardly count, which the published formulas do not."""

    @classmethod
    def of(cls, spec: AsynchronousSpec, *, balanced: bool = False) -> Buffering:
        if not spec.uses_published_formula:
            return cls(
                size=spec.buffer_size,
                mixing=1.0,
                weight=constant,
                max_staleness=spec.max_staleness,
                balanced=balanced,
                holds_learners=True,
            )
        weight = weight_of(spec.staleness_or_default)
        return cls(
            size=spec.buffer_size, mixing=float(spec.mixing_or_default), weight=weight, max_staleness=spec.max_staleness
        )


@dataclass(frozen=True)
class Merging:
    """How learners merge in a swarm. `deadline` is the length of one learner's turn in seconds. `groups` are those that
    merge, or None if all do."""

    deadline: float
    groups: frozenset[str] | None = None
    waits_for_work: bool = False

    @classmethod
    def of(cls, spec: SwarmSpec) -> Merging:
        groups = None if spec.merge_groups is None else frozenset(spec.merge_groups)
        seconds = spec.merge_deadline_seconds
        return cls(seconds or DEADLINE_SECONDS, groups, waits_for_work=seconds is None)

    def turn(self, now: float) -> Deadline:
        """Return the deadline of a turn that begins `now`."""
        return Deadline(now + self.deadline, self.waits_for_work)

    def allows(self, learner: str) -> bool:
        return self.groups is None or group_of(learner) in self.groups


@dataclass(frozen=True)
class Validating:
    """The settings of a federation of evaluators alone. Times are in seconds."""

    sizes: Mapping[str, int]
    """Maximum number of evaluators in each group."""

    awaited: Mapping[str, int]
    """How many of each group must report."""

    enough: int | None
    """If it is set, this number of reports is needed instead, from any groups."""

    deadline: float
    """The time limit for the evaluation at one evaluator."""

    grace: float = 15.0
    """How long further evaluators may take to connect, once there are enough reports."""

    waits_for_work: bool = False
    """Whether `deadline` is the default, which is extended while the evaluator is working."""

    @property
    def places(self) -> int:
        """The maximum number of evaluators in all groups together."""
        return sum(self.sizes.values())
