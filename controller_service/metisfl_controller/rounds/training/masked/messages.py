"""The events and commands of secure aggregation with masks."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from metisfl.secure_aggregation.packing import Shifts
from metisfl.secure_aggregation.roster import Announcement, Roster
from metisfl.secure_aggregation.unmasking import Unmasking
from metisfl_controller.rounds.messages import CommitRound, SummationCommand, SummationEvent
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport


@dataclass(frozen=True)
class MaskedSum:
    """The sum of a round's masked updates, and everything that is needed to remove the masks."""

    commit: CommitRound
    roster: Roster
    tasks: tuple[TaskId, ...]
    """Tasks of the learners in the roster, in the same order."""

    shared: frozenset[int]
    """Learners that have shared their secrets: positions in the roster."""

    reports: Mapping[TaskId, TrainingReport]
    """The training reports of the contributors."""

    largest_examples: int
    shifts: Shifts = ()
    planned_examples: int = 0
    """With shared noise: the number of examples for which the step was planned; 0 if it is not known."""
    clipping_range: float = 0.0
    """The range of the values; 0 if an earlier release has stored the sum, which then has the spec's range."""

    @property
    def contributors(self) -> frozenset[int]:
        """Learners whose updates are in the sum: positions in the roster."""
        done = set(self.commit.tasks)
        return frozenset(position for position, task in enumerate(self.tasks) if task in done)


# Events


@dataclass(frozen=True)
class KeysAnnounced(SummationEvent):
    """A learner has created keys for its task."""

    task: TaskId
    keys: Announcement


@dataclass(frozen=True)
class RangeExceeded(SummationEvent):
    """A learner keeps its update back, because that does not fit into the session's range."""

    task: TaskId


@dataclass(frozen=True)
class SecretsShared(SummationEvent):
    """A learner's encrypted shares, by the position of their recipient in the roster."""

    task: TaskId
    shares: Mapping[int, bytes]


@dataclass(frozen=True)
class SharesOpened(SummationEvent):
    """A contributor's answer to `AskForShares`, by the position of the learner whose secret it is."""

    task: TaskId
    shares: Mapping[int, bytes]


@dataclass(frozen=True)
class ContributorsConfirmed(SummationEvent):
    """A contributor has signed the list of contributors, before it answers."""

    task: TaskId
    signature: bytes


@dataclass(frozen=True)
class SumStored(SummationEvent):
    """The masked sum and the list of its contributors are durable."""

    masked: MaskedSum


@dataclass(frozen=True)
class SumDiscarded(SummationEvent):
    """An earlier controller could not open this round's sum, and discarded it to repeat the round."""

    commit: CommitRound


@dataclass(frozen=True)
class SumMeasured(SummationEvent):
    """The masks were removed from a sum, and its size suggests these shifts for the next round."""

    shifts: Shifts


@dataclass(frozen=True)
class SumWrapped(SummationEvent):
    """The masks were removed from a packed sum, and it does not match its check values. It becomes no version."""

    commit: CommitRound


# Commands


@dataclass(frozen=True)
class SendRoster(SummationCommand):
    """Send the roster to a learner, with its own `position`."""

    task: TaskId
    roster: Roster
    position: int
    largest_examples: int
    """Number of examples with weight 1."""
    shifts: Shifts = ()
    clipping_range: float | None = None
    """The session's range, which no value may exceed; None if learners clip to the spec's range."""


@dataclass(frozen=True)
class PassShares(SummationCommand):
    """Send a learner the shares that the others have encrypted for it, by their positions."""

    task: TaskId
    shares: Mapping[int, bytes]


@dataclass(frozen=True)
class StoreSum(SummationCommand):
    """Store the masked sum, before learners are asked to remove the masks."""

    masked: MaskedSum


@dataclass(frozen=True)
class AskForShares(SummationCommand):
    """Ask a contributor for the shares that open the sum of `contributors`, by position.

    A learner with an identity key first confirms these. Then it is asked again, with all `confirmations` by position.
    """

    task: TaskId
    contributors: frozenset[int]
    confirmations: Mapping[int, bytes] = field(default_factory=dict)
    aliases: tuple[str, ...] = ()
    """The contributors' aliases, if the learner is to remember them."""


@dataclass(frozen=True)
class RemoveMasks(SummationCommand):
    """Remove the masks from the sum with the contributors' shares. Sent as `CommitRound.before_finish`."""

    masked: MaskedSum
    unmasking: Unmasking


LearnerStep = SendRoster | PassShares | AskForShares
"""The commands that are sent to a learner."""
