"""The learners and their leases. Pure: the time is an argument, and nothing is sent."""

import math
import secrets
from collections import Counter
from collections.abc import Collection, Mapping, Set
from dataclasses import dataclass, field
from typing import NoReturn

from metisfl.api.documents import LearnerState
from metisfl.exits import POLICY_REFUSAL
from metisfl.federation.sources import Sources
from metisfl.spec.aggregators import SourcePartitionSpec
from metisfl.text import listed, shortened
from metisfl.time_limits import HANG_SECONDS, RECONNECT_SECONDS
from metisfl.wire.input_names import NO_NAMES, InputNames
from metisfl.wire.layout import Layout
from metisfl.wire.unsent import ALL_SENT, UnsentTensors
from metisfl_controller.rounds.values.names import group_of

MAX_CAUSES = 5
"""Maximum number of causes in the message about a failed run."""

_MAX_CAUSE_LENGTH = 500

SETUP_SECONDS = HANG_SECONDS
"""How long a learner may be silent before it is ready for the first time."""


def _last_line(text: str) -> str:
    """Return the last line of a text, because that line of a stack trace contains the error."""
    lines = text.strip().splitlines()
    return lines[-1][-_MAX_CAUSE_LENGTH:] if lines else ""


class JoinRefusedError(ValueError):
    """The learner may not join the federation."""


class UnknownLeaseError(KeyError):
    """The lease does not exist or has ended. The learner must join again."""


@dataclass
class Learner:
    """A learner that has joined at least once. `last_seen`: on the clock of the registry's `now`."""

    id: str
    group: str
    ordinal: int
    partition: int
    partitions: int
    parameters: Mapping[str, str]
    evaluator: bool = False
    """Whether it only evaluates."""
    source_partitions: Mapping[str, SourcePartitionSpec] = field(default_factory=dict)
    """Its partitions of the sources that not all learners were given, by the parameter's name."""
    lease: str = ""
    last_seen: float = 0.0
    framework: str = ""
    ready: bool = False
    has_been_ready: bool = False
    """Whether it has been ready since it was last lost, so that rounds count on it."""
    activity: str = "Idle"
    progress: float = 0.0
    has_long_task: bool = False
    """Whether it has worked for so long that its lease outlasts a broken connection."""
    evaluated_task: str = ""
    """The task of its latest evaluation."""
    uploaded_task: str = ""
    """The task of the latest upload that it has begun."""
    unresponsive: bool = False
    """Whether it is connected but cannot start a task, because its code has not returned from an earlier one."""
    message: str = ""
    failure: str = ""
    """The last error, until the learner delivers a result. `message` is cleared earlier, when it is ready for another
    attempt."""
    train_examples: int = 0
    test_examples: int = 0
    declines_fine_tuning: bool = False
    has_widened: bool = False
    layout: Layout | None = None
    """The tensors that are sent in every round, including additional names of tied tensors."""
    unsent: UnsentTensors = ALL_SENT
    own_names: dict[str, str] = field(default_factory=dict)
    """The map from the federation's names of tensors to the learner's, if they differ by PyTorch's wrappers."""
    input_names: InputNames = NO_NAMES
    compared_kinds: Collection[str] | None = None
    """The kinds of input names with which it was last accepted, even if it has left; None if it never was."""
    attachments: bool = False
    """Whether it takes models and grants that come with a task."""
    model_cells: bool = False
    """Whether its site counts a regression's outcomes in the cells of its terms, and in the deciles of its risks."""
    unmasked_cells: bool = False
    """Whether its site also sends those counts without masks."""
    wants_model: bool = False
    """Whether it has asked for the published model."""
    model_sent: bool = False
    departure: str = ""
    """Why the learner has no lease, as a value of LearnerState; empty if it has one or is lost."""
    has_left: bool = False
    """Whether its site has left for good, or has declined. A learner that is only stopped may return."""

    @property
    def is_idle(self) -> bool:
        return self.activity == "Idle"

    @property
    def has_model(self) -> bool:
        """Whether it has downloaded the published model, and has reported no error since."""
        return self.model_sent and self.departure != LearnerState.FAILED

    def fails(self, why: str) -> None:
        """Record an error as the learner's message and its last failure."""
        self.message = self.failure = why

    def delivers(self) -> None:
        """Clear the learner's error, because it has delivered a result."""
        self.message = self.failure = ""

    def forget_session(self) -> None:
        """Reset what the learner has reported under an earlier lease."""
        self.ready = False
        self.activity = "Idle"
        self.progress = 0.0
        self.has_long_task = False
        self.unresponsive = False
        self.input_names = NO_NAMES
        self.departure = ""
        self.has_left = False


@dataclass
class Registry:
    """All learners of a federation, by id and by lease. A lease ends after `lease_seconds` without a message, or after
    SETUP_SECONDS if the learner has not been ready yet, because it sends nothing while it loads its data."""

    sources: Sources
    lease_seconds: float
    sizes: Mapping[str, int] = field(init=False)
    """Maximum number of learners in each group."""
    awaited: Mapping[str, int] = field(init=False)
    """Number of learners to wait for in each group."""
    evaluators: Set[str] = field(init=False)
    """Groups that only evaluate."""
    learners: dict[str, Learner] = field(default_factory=dict)
    refusals: dict[str, str] = field(default_factory=dict)
    _by_lease: dict[str, Learner] = field(default_factory=dict)
    _present: Counter[str] = field(default_factory=Counter)
    """Number of leases in each group."""
    _all_seen_since: float = -math.inf
    """No learner with a lease has an earlier `last_seen`."""

    def __post_init__(self) -> None:
        self.amend(self.sources)

    def amend(self, sources: Sources) -> None:
        """Take the groups and their sizes from a changed spec. Learners that are disconnected and no longer belong to a
        group are removed."""
        self.sources = sources
        spec = sources.spec
        self.sizes = {group.name: group.size for group in spec.learner_groups}

        # A group cannot wait for more learners than the plan has partitions for.
        rooms = {group.name: sources.plan.room(group.name) for group in spec.training_groups}
        self.awaited = {
            group.name: min(group.awaited, rooms.get(group.name, group.awaited)) for group in spec.learner_groups
        }

        self.evaluators = frozenset(group.name for group in spec.evaluator_groups)
        for learner in list(self.learners.values()):
            self._forget_if_gone(learner)

    def present(self) -> list[Learner]:
        """Learners with a lease."""
        return list(self._by_lease.values())

    def is_present(self, name: str) -> bool:
        """Whether the learner with this id has a lease."""
        return name in self.learners and bool(self.learners[name].lease)

    def has_others_than(self, name: str) -> bool:
        """Whether another learner has a lease."""
        return any(learner.id != name for learner in self._by_lease.values())

    def absent_from(self, contributors: Set[str]) -> set[str]:
        """Return the learners that are not among `contributors`, although they have joined, were refused or are
        awaited.

        Evaluators are left out.
        """
        expected = {*self.learners, *self.refusals}
        contributor_counts = Counter(group_of(learner) for learner in contributors)
        for group, count in self.awaited.items():
            # In an external group, any learner can be the awaited one.
            if contributor_counts[group] < count:
                expected |= {f"{group}-{ordinal}" for ordinal in range(count)}
        return {learner for learner in expected - contributors if group_of(learner) not in self.evaluators}

    def outdated(self) -> list[Learner]:
        """Learners with a lease that joined with other parameters or partitions, or in another role, than they would
        get now."""
        return [learner for learner in self._by_lease.values() if self._is_outdated(learner)]

    def _is_outdated(self, learner: Learner) -> bool:
        """Return whether a learner's parameters, role or partitions have changed since it joined."""
        group = learner.group
        if group not in self.sources.parameters:
            return False
        if learner.parameters != self.sources.parameters[group] or learner.evaluator != (group in self.evaluators):
            return True
        has_partition = self._is_member(learner) and learner.ordinal < self.sources.plan.room(group)
        return has_partition and learner.source_partitions != self.sources.partitions(group, learner.ordinal)

    def removed(self) -> list[Learner]:
        """Learners with a lease whose group was removed, or has become too small for them."""
        return [learner for learner in self._by_lease.values() if not self._is_member(learner)]

    def _is_member(self, learner: Learner) -> bool:
        return learner.ordinal < self.sizes.get(learner.group, 0)

    def _forget_if_gone(self, learner: Learner) -> None:
        """Remove a learner that has no lease and no longer belongs to a group."""
        if not learner.lease and not self._is_member(learner):
            del self.learners[learner.id]

    @property
    def desired(self) -> int:
        """Number of learners that should be connected now: those to wait for, and additional ones of external
        groups."""
        return self._desired(evaluators=False)

    @property
    def desired_evaluators(self) -> int:
        """Number of evaluators that should be connected now."""
        return self._desired(evaluators=True)

    def _desired(self, evaluators: bool) -> int:
        """Return how many evaluators, or how many training learners, should be connected now."""
        awaited = {group: count for group, count in self.awaited.items() if (group in self.evaluators) == evaluators}
        return sum(max(count, self._present[group]) for group, count in awaited.items())

    @property
    def heartbeat_seconds(self) -> int:
        """Interval of learners' heartbeats: several for each lease."""
        return max(1, int(self.lease_seconds / 4))

    def join(self, group: str, ordinal: int, framework: str, now: float) -> Learner:
        """Give this learner a new lease, which ends an earlier one. Raises JoinRefusedError."""
        learner_id = self.checked_learner_id(group, ordinal)
        evaluator = group in self.evaluators
        try:
            # Evaluators get the whole data set, because they measure on all of its held-out examples.
            index, count = (0, 1) if evaluator else (self.sources.plan.index(group, ordinal), self.sources.plan.count)
        except ValueError as error:
            self.refuse(group, ordinal, str(error))

        learner = self.learners.get(learner_id)
        if learner is None:
            learner = Learner(
                learner_id, group, ordinal, partition=index, partitions=count, parameters=self.sources.parameters[group]
            )
            self.learners[learner_id] = learner
        learner.partition = index
        learner.partitions = count
        learner.evaluator = evaluator
        learner.parameters = self.sources.parameters[group]
        learner.source_partitions = self.sources.partitions(group, ordinal)

        self.refusals.pop(learner_id, None)
        if learner.failure.startswith(POLICY_REFUSAL):  # If its policy still refuses, it says so again.
            learner.message = learner.failure = ""
        self._remove_lease(learner)
        learner.lease = secrets.token_urlsafe(24)
        learner.last_seen = now
        learner.framework = framework
        learner.forget_session()
        self._by_lease[learner.lease] = learner
        self._present[group] += 1
        return learner

    def _remove_lease(self, learner: Learner) -> None:
        if self._by_lease.pop(learner.lease, None) is not None:
            self._present[learner.group] -= 1

    def refuse(self, group: str, ordinal: int, why: str) -> NoReturn:
        """Raise JoinRefusedError. If the learner belongs to the federation, the reason is also kept for display."""
        learner_id = self.checked_learner_id(group, ordinal)
        self.refusals[learner_id] = why
        if learner_id in self.learners:
            self.learners[learner_id].message = why
        raise JoinRefusedError(why)

    def checked_learner_id(self, group: str, ordinal: int) -> str:
        """Return the id of a group's learner. Raises JoinRefusedError if the federation has no such learner."""
        if group not in self.sizes:
            raise JoinRefusedError(f"there is no learner group '{group[:63]}'; the groups are {', '.join(self.sizes)}")
        if ordinal >= self.sizes[group]:
            raise JoinRefusedError(
                f"group '{group}' has {self.sizes[group]} learners, numbered from 0; {group}-{ordinal} is not one "
                "of them"
            )
        return f"{group}-{ordinal}"

    def holder(self, lease: str, now: float) -> Learner:
        """Return the learner that holds this lease, and extend the lease. Raises UnknownLeaseError."""
        learner = self._by_lease.get(lease)
        if learner is None:
            raise UnknownLeaseError("the lease is not known or has ended: join again")
        learner.last_seen = now
        return learner

    def end(self, learner: Learner, message: str = "", activity: str = "Lost") -> None:
        """End the learner's lease. `activity` is Lost or Left, and `message` is the reason, if it is worth showing."""
        self._remove_lease(learner)
        learner.lease = ""
        learner.ready = False
        learner.has_been_ready = False
        learner.activity = activity
        learner.progress = 0.0
        if message:
            learner.fails(message)
        self._forget_if_gone(learner)

    def causes(self, known: str = "") -> str:
        """Return a text that says why training learners did not deliver, for the message of a failed run.

        Each cause is listed once, with the first learner that has it. Causes that the text `known` contains are left
        out. Evaluators only count if nobody trains.
        """
        training_groups = self.sizes.keys() - self.evaluators
        ignored_groups = self.evaluators if training_groups else frozenset()
        failures = self.refusals | {learner.id: learner.failure for learner in self.learners.values()}

        learners_by_cause: dict[str, list[str]] = {}
        for name, cause in sorted(failures.items()):
            if not cause or group_of(name) in ignored_groups:
                continue
            error_line = _last_line(cause)
            if error_line not in known:
                learners_by_cause.setdefault(error_line, []).append(name)

        descriptions = (f"{listed(names, 1)}: {cause}" for cause, names in learners_by_cause.items())
        return "; ".join(shortened(descriptions, MAX_CAUSES))

    def expired(self, now: float) -> list[Learner]:
        """Return the learners that have been silent for longer than their lease allows.

        This is called at every tick, so it only loops over the learners if one of them can have been silent for that
        long.
        """
        if now - self._all_seen_since <= self.lease_seconds:
            return []
        self._all_seen_since = min((learner.last_seen for learner in self._by_lease.values()), default=now)
        return [learner for learner in self._by_lease.values() if now - learner.last_seen > self.patience(learner)]

    def patience(self, learner: Learner) -> float:
        """How long the learner may be silent, in seconds."""
        if learner.has_long_task:
            return max(self.lease_seconds, RECONNECT_SECONDS)
        return self.lease_seconds if learner.has_been_ready else max(self.lease_seconds, SETUP_SECONDS)
