"""The participants of an open round, and the state of each."""

import math
from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from enum import IntEnum, auto

from metisfl.text import plural
from metisfl_controller.rounds.plan import quorum_of
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.evaluation import Evaluation, EvaluationReport
from metisfl_controller.rounds.values.names import by_number, failures_in_words
from metisfl_controller.rounds.values.tasks import TaskId


class Standing(IntEnum):
    """The state of a participant. The members are integers, because they are looked up after every event, and other
    enums are slow to hash."""

    PENDING = auto()
    """Working on its task, as far as is known."""

    DONE = auto()
    """Its update counts."""

    LOST = auto()
    """Disconnected. It is asked again when it returns."""

    FAILED = auto()
    """Its code returned no usable update. The round needs one update less, unless the learner gets another attempt."""

    EXCLUDED = auto()
    """Its update was refused. The round needs one update less, and the learner is not asked again in this round."""

    RELEASED = auto()
    """Disconnected, and no longer part of the federation. The round needs one update less, unless the learner is added
    again."""


_UNCOUNTED = frozenset({Standing.FAILED, Standing.EXCLUDED, Standing.RELEASED})
"""The standings of participants whose updates the round does not wait for. The quorum refers to the others."""


@dataclass
class Participant:
    task: TaskId
    standing: Standing = Standing.PENDING
    why: str = ""
    """Why it has no usable update."""


@dataclass
class OpenRound:
    """Round `number` creates the next version from version `base_version`. Times are on the clock of the machine's
    `now`.

    All properties are read after every event, so they are computed from counts. Otherwise, a round with a thousand
    learners would check a thousand participants a thousand times.
    """

    number: int
    base_version: int
    quorum_percent: int
    started_at: float
    deadline: Deadline
    over_select: int = 0
    """Number of learners that were selected in addition to those needed."""

    min_updates: int = 1
    """Minimum for the quorum, whatever the percentage."""

    settles_at: float = math.inf
    """When a quorum is enough to close the round, if an edit has shortened the deadline."""

    attempt: int = 1
    evaluation: Evaluation | None = None
    _participants: dict[str, Participant] = field(default_factory=dict)
    _replacements: int = 0
    """Number of participants that were added to replace others. They do not increase the number of needed updates."""
    _by_standing: defaultdict[Standing, set[str]] = field(default_factory=lambda: defaultdict(set))
    _uncounted: int = 0
    """Number of participants with a state in _UNCOUNTED."""
    _unreported: set[str] = field(default_factory=set)
    """Participants that may still report metrics of the base version."""

    @property
    def participants(self) -> Mapping[str, Participant]:
        return self._participants

    @property
    def wanted(self) -> int:
        """Number of updates that the selection has asked for."""
        return max(self.min_updates, len(self._participants) - self.over_select - self._replacements)

    @property
    def needed(self) -> int:
        """Number of updates after which the round closes."""
        # Spare participants and replacements make up for those that no longer count. Only beyond that are fewer updates
        # needed.
        unneeded_count = max(self.over_select + self._replacements, self._uncounted)
        return max(self.min_updates, len(self._participants) - unneeded_count)

    @property
    def quorum(self) -> int:
        return max(self.min_updates, quorum_of(self.needed, self.quorum_percent))

    @property
    def done(self) -> int:
        return len(self._by_standing[Standing.DONE])

    def assign(self, task: TaskId) -> None:
        """Add the task's learner to the round, or add it again."""
        self.renew(task, Standing.PENDING)
        self._participants[task.learner].why = ""
        self._await_report(task)

    def renew(self, task: TaskId, standing: Standing) -> None:
        """Set a learner's task and state. The result of its previous task does not count any more."""
        self._participants.setdefault(task.learner, Participant(task)).task = task
        self._set_standing(task.learner, standing)

    def next_attempt(self, deadline_at: float, replacements: int) -> None:
        """Begin another attempt. `replacements` is the number of new participants that the caller is about to
        assign."""
        self.attempt += 1
        self.deadline.at = deadline_at
        self._replacements += replacements

    def expects(self, task: TaskId) -> bool:
        """Whether this task's result would count, even if the learner was lost in the meantime."""
        participant = self._participants.get(task.learner)
        return (
            participant is not None
            and participant.task == task
            and participant.standing in (Standing.PENDING, Standing.LOST)
        )

    def delivered(self, learner: str) -> None:
        """Record that a participant's update counts."""
        self._set_standing(learner, Standing.DONE)

    def stands(self, learner: str, standing: Standing, why: str = "") -> None:
        """Set the state of a participant that has not delivered. Delivered updates are kept."""
        participant = self._participants.get(learner)
        if participant and participant.standing is Standing.PENDING:
            self._set_standing(learner, standing)
            participant.why = why

    def release(self, learner: str) -> None:
        """Do not wait for a lost participant any more."""
        self._set_standing(learner, Standing.RELEASED)

    def restore(self, learner: str) -> None:
        """Wait for a released participant again, as for other lost ones."""
        self._set_standing(learner, Standing.LOST)
        self._await_report(self._participants[learner].task)

    def reported(self, learner: str, report: EvaluationReport) -> None:
        """Record a learner's metrics of the base version."""
        if self.evaluation is not None:
            self.evaluation.reports[learner] = report
            self._unreported.discard(learner)

    def having(self, *standings: Standing) -> tuple[str, ...]:
        """Participants with these states, ordered by name."""
        return tuple(sorted(name for standing in standings for name in self._by_standing[standing]))

    def count(self, *standings: Standing) -> int:
        """Return the number of participants that have one of these states."""
        return sum(map(len, map(self._by_standing.__getitem__, standings)))

    @property
    def has_quorum(self) -> bool:
        return self.done >= self.quorum

    @property
    def has_enough(self) -> bool:
        return self.done >= self.needed

    @property
    def all_reported(self) -> bool:
        """Whether no connected participant is still working on its task."""
        return not self._by_standing[Standing.PENDING]

    @property
    def waits(self) -> bool:
        """Whether any participant is working on its task, or may return to it."""
        return bool(self._by_standing[Standing.PENDING] or self._by_standing[Standing.LOST])

    @property
    def no_more_updates(self) -> bool:
        """Whether no participant can still deliver, not even one that might be added again."""
        return not self.waits and not self.count(Standing.RELEASED)

    @property
    def never_worked(self) -> bool:
        """Whether this is the first round, and all of its participants have failed."""
        return self.base_version == 0 and 0 < self.count(Standing.FAILED) == len(self._participants)

    @property
    def failures(self) -> str:
        """Errors of participants without a usable update, as text; empty if there are none."""
        names = self.having(Standing.FAILED, Standing.EXCLUDED)
        reasons = {name: self._participants[name].why for name in names}
        return failures_in_words({name: why for name, why in reasons.items() if why})

    def without_quorum(self, present: Collection[str], action: str, deadline_seconds: float) -> str:
        """Say why the round fails, in which only the learners `present` did `action`, such as "delivered"."""
        missing = self._participants.keys() - set(present)
        attempts = plural(self.attempt, "attempt")
        # More time would not help those that have failed.
        if missing.difference(self.having(Standing.FAILED, Standing.EXCLUDED)):
            attempts += f" of {deadline_seconds:g} s (roundDeadlineSeconds)"
        needed = "1 is needed" if self.quorum == 1 else f"{self.quorum} are needed"
        failures = f" ({self.failures})" if self.failures else ""
        return (
            f"round {self.number}: {len(present)} of {len(self._participants)} learners {action} in {attempts}, "
            f"{needed}; missing: {', '.join(by_number(missing))}{failures}"
        )

    @property
    def all_evaluated(self) -> bool:
        """Whether no connected participant may still report metrics of the base version. Lost participants may return
        and do so."""
        return not self._unreported

    def _await_report(self, task: TaskId) -> None:
        """Wait for the metrics of the task's learner, if the round's evaluation still lacks them."""
        if self.evaluation is not None and self.evaluation.lacks(task):
            self._unreported.add(task.learner)

    def _set_standing(self, learner: str, standing: Standing) -> None:
        """Change a participant's state, and update the indexes and counts that depend on it."""
        participant = self._participants[learner]
        self._by_standing[participant.standing].discard(learner)
        self._by_standing[standing].add(learner)
        if participant.standing in _UNCOUNTED:
            self._uncounted -= 1
        if standing in _UNCOUNTED:
            self._uncounted += 1
        participant.standing = standing
        if standing is Standing.DONE or standing in _UNCOUNTED:
            self._unreported.discard(learner)
