"""The interface between the state machine and the training protocols, from the initial model to the end."""

from collections.abc import Callable, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Protocol

from metisfl.api.reasons import RunReason
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.participation import Participant
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.evaluation import Evaluation, EvaluationReport
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport


@dataclass(frozen=True)
class RoundStatus:
    """The state of the next model version, for display. Times are on the clock of the machine's `now`."""

    number: int
    attempt: int
    participants: int
    """Learners that are working on it or have delivered."""

    contributions: int
    quorum: int
    """Number of contributions that are needed to commit it."""

    started_at: float
    deadline_at: float
    merger: str = ""
    """The learner that is aggregating the updates, if one is."""

    waited_until: float = 0.0
    """The last time at which it was waiting for absent sites, or for work beyond its deadline."""


@dataclass(frozen=True)
class Close:
    """Commit the updates that have arrived."""


@dataclass(frozen=True)
class GiveUp:
    """The round has failed, and has no attempts left."""

    reason: RunReason
    message: str


@dataclass(frozen=True)
class BeginAgain:
    """The round cannot continue. Start it again when there are enough learners."""


Step = Close | GiveUp | BeginAgain


@dataclass(frozen=True)
class SettledEvaluation:
    """Final metrics of a version. `enough`: enough learners have reported for the metrics to count for the federation's
    target."""

    evaluation: Evaluation
    enough: bool


class Training(Protocol):
    """Creates one model version after the other: `begin`, the learners' events, `next_step` until it returns Close,
    `commit`, and `committed` once the version is durable. Times are on the clock of the machine's `now`.

    A training that needs the learners again after `commit` is `closing` then, or after one of its own events.
    Then `next_step` and `commit` are called once more.
    """

    @property
    def status(self) -> RoundStatus | None:
        """The next version; None between two versions."""

    @property
    def participants(self) -> Mapping[str, Participant]:
        """Participants of the current round; empty if there are no rounds."""

    @property
    def awaited(self) -> Sequence[str]:
        """The absent sites that the next version is waiting for. No deadline runs while there are any."""

    @property
    def versions(self) -> Set[int]:
        """Earlier versions that running tasks refer to."""

    @property
    def closing(self) -> bool:
        """Whether the round accepts no more updates, but waits for learners before it can be committed."""

    def adopt(self, plan: Plan) -> None:
        """Apply a changed plan from the next version on. Its protocol is the same."""

    def relax(self, edited: Plan) -> None:
        """Apply those parts of a changed plan that `Plan.relaxed_by` names to the version that is being made."""

    def begin(self, version: int, reports: Mapping[str, EvaluationReport], now: float) -> None:
        """Start the next version from this one. `reports`: metrics of this version that have already arrived."""

    def appeared(self, learner: str, now: float) -> bool:
        """Take note of a learner that has become ready. Returns whether it has a task."""

    def lost(self, learner: str) -> None: ...

    def update_members(self, is_member: Callable[[str], bool], now: float) -> None:
        """Stop waiting for lost learners that were removed from the federation, were revoked or have left for good,
        and wait again for those that were added again."""

    def expects(self, task: TaskId) -> bool:
        """Whether this task's result would count if it arrived now."""

    def will_expect(self, task: TaskId, version: int | None) -> bool:
        """Whether this task's result may count as soon as the next version after `version` is started."""

    def why_late(self, task: TaskId) -> str:
        """Return the reason to give a learner whose result for this task no longer counts."""

    def delivered(self, task: TaskId, report: TrainingReport, now: float) -> None:
        """Count an expected result that has arrived."""

    def handle(self, event: m.SummationEvent, now: float) -> None:
        """Process an event of the scheme that protects the updates, such as a message of a key exchange."""

    def rejected(self, task: TaskId, why: str) -> None:
        """Go on without an expected result that must not be used."""

    def failed(self, task: TaskId, why: str) -> None:
        """Go on without a task for which the learner's code returned no usable result."""

    def refused(self, task: TaskId, update: str, why: str) -> None:
        """Handle a task that has failed because the result of the task with the id `update` cannot be used."""

    def reported(self, learner: str, version: int, report: EvaluationReport) -> None:
        """Record a learner's metrics of a version."""

    def settled_evaluation(self, now: float, *, closing: bool) -> SettledEvaluation | None:
        """Return a version's metrics once they are final, and only once. Otherwise, return None.

        `closing` says that the round is being closed, so that missing reports will not arrive any more.
        """

    def next_step(self, now: float, *, last: bool) -> Step | None:
        """Return what to do with the version that is being trained, or None to keep waiting.

        This also assigns tasks, unless the run is ending and this is the `last` step.
        """

    def commit(self) -> None:
        """Close the next version. No more updates are added to it."""

    def committed(self, version: int) -> None:
        """Take note that this version is now the newest."""

    def abandon(self, reason: str) -> None:
        """Let the learners stop working, because there will be no further version."""
