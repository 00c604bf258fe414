"""The exchange of keys for secure aggregation, while learners train (`metisfl.secure_aggregation`).

Learners announce their keys when they get their task. When all have done so, the roster is fixed, and each learner
sends encrypted shares of its secrets to the others. When all have done so, each learner gets the shares that are for
it, and can mask its update. In both steps, the controller waits at most STEP_SECONDS. Learners that are missing then do
not take part in the round.

Nothing is stored before the round's sum. If the controller restarts before that, all learners exchange new keys.
"""

import secrets
from collections.abc import Callable, Collection, Mapping, Set

from metisfl.secure_aggregation.packing import Shifts
from metisfl.secure_aggregation.roster import Announcement, Roster
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.training.masked import messages as masks
from metisfl_controller.rounds.values.tasks import TaskId

STEP_SECONDS = 30.0
"""Learners answer immediately, unless their connection is broken."""


class KeyExchange:
    """Runs the exchange of keys and secret shares for one attempt at a round."""

    def __init__(
        self,
        session: str,
        min_contributors: int,
        largest_examples: Callable[[Collection[TaskId]], int],
        emit: Callable[[m.Command], None],
        now: float,
        shifts: Shifts = (),
        clipping_range: float | None = None,
    ) -> None:
        """Begin to collect keys. `session` identifies the exchange. The roster gets `shifts` and the range."""
        self.shifts = shifts
        self.clipping_range = clipping_range
        self.roster: Roster | None = None
        """The learners' keys, once the roster is fixed."""
        self.tasks: tuple[TaskId, ...] = ()
        """Tasks of the learners in the roster, in the same order."""
        self.shared: frozenset[int] | None = None
        """Set at the end: the positions of learners that can mask their update."""
        self.failed = False
        """There are too few learners left to remove their masks, so keys have to be exchanged again."""
        self.largest_examples = 1
        self._session = session
        self._min_contributors = min_contributors
        self._largest_of = largest_examples
        self._emit = emit
        self._step_began_at = now
        self._keys: dict[TaskId, Announcement] = {}
        self._announced: set[bytes] = set()
        """Every public key that was accepted."""
        self._positions: dict[TaskId, int] = {}
        self._shares: dict[int, Mapping[int, bytes]] = {}
        """The encrypted shares, by sender and recipient."""

    def handle(self, message: masks.KeysAnnounced | masks.SecretsShared) -> None:
        """Record a learner's keys or shares. Repeated and late messages are ignored, and so are keys that are not new:
        no roster may have one twice."""
        match message:
            case masks.KeysAnnounced(task, keys) if self.roster is None:
                new_keys = {keys.encryption_key, keys.mask_key} - self._announced
                are_both_new = len(new_keys) == 2
                if are_both_new:
                    self._announced |= new_keys
                    self._keys[task] = keys
            case masks.SecretsShared(task, shares) if self.shared is None and task in self._positions:
                self._shares.setdefault(self._positions[task], shares)
            case _:
                pass

    def withdraw(self, task: TaskId) -> None:
        """Forget the keys of a learner that was restarted before the roster was fixed. It will announce new ones."""
        if keys := self._keys.pop(task, None):
            self._announced -= {keys.encryption_key, keys.mask_key}

    def advance(self, at_work: Set[TaskId], now: float) -> None:
        """Fix the roster, or pass on the shares, once all learners have done their part or the step is overdue.

        `at_work` are the tasks whose results may still arrive.
        """
        overdue = now - self._step_began_at >= STEP_SECONDS
        if self.roster is None:
            with_keys = at_work & self._keys.keys()
            if len(with_keys) >= self._min_contributors and (overdue or with_keys == at_work):
                self._fix_roster(with_keys)
                self._step_began_at = now
        elif self.shared is None:
            in_roster = at_work & self._positions.keys()
            with_shares = {task for task in in_roster if self._positions[task] in self._shares}
            if overdue or with_shares == in_roster:
                self._finish_exchange(with_shares)

    def repeat(self, task: TaskId) -> None:
        """Send again what a learner may have missed while its connection was interrupted."""
        position = self._positions.get(task)
        if position is None:
            return
        if self.shared is None:
            self._send_roster(task)
        elif position in self.shared:
            self._pass_shares(task)

    def _send_roster(self, task: TaskId) -> None:
        """Send the roster to a learner that is in it. That replies with its shares, however often it is asked."""
        position = self._positions.get(task)
        if self.roster is not None and position is not None:
            self._emit(
                masks.SendRoster(task, self.roster, position, self.largest_examples, self.shifts, self.clipping_range)
            )

    def waits_for_others(self, task: TaskId) -> bool:
        """Whether the task's learner has done its part of a step that is not complete."""
        if self.shared is not None:
            return False
        if self.roster is None:
            return task in self._keys
        return self._positions.get(task) in self._shares

    def takes_part(self, task: TaskId) -> bool:
        """Whether the task's learner can mask its update, or may be able to later."""
        if self.roster is None:
            return True
        position = self._positions.get(task)
        return position is not None and (self.shared is None or position in self.shared)

    def can_open(self, delivered: Collection[TaskId]) -> bool:
        """Whether the masks could be removed from the sum of these tasks' updates."""
        if self.roster is None or self.shared is None:
            return False
        contributors = {position for position in self.shared if self.tasks[position] in delivered}
        return self.roster.graph.can_unmask(contributors, self.shared) and self.roster.graph.connects(contributors)

    def _fix_roster(self, ready: Collection[TaskId]) -> None:
        """Create the roster from the keys of the `ready` tasks, and send it to their learners."""
        # The order is random, because it determines the neighbours (`graph`).
        self.tasks = tuple(secrets.SystemRandom().sample(sorted(ready, key=str), len(ready)))
        self._positions = {task: position for position, task in enumerate(self.tasks)}
        self.roster = Roster(self._session, tuple(self._keys[task] for task in self.tasks), self._min_contributors)
        self.largest_examples = self._largest_of(self.tasks)
        for task in self.tasks:
            self._send_roster(task)

    def _finish_exchange(self, ready: Set[TaskId]) -> None:
        """Pass the shares on to the `ready` tasks, which have sent theirs, or set `failed` if they are too few."""
        assert self.roster is not None
        shared = frozenset(self._positions[task] for task in ready)
        self.failed = not self.roster.graph.can_unmask(shared, shared) or len(shared) < self._min_contributors
        if not self.failed:
            self.shared = shared
            for task in sorted(ready, key=str):
                self._pass_shares(task)

    def _pass_shares(self, task: TaskId) -> None:
        """Send a learner the shares that the others have encrypted for it."""
        assert self.shared is not None
        position = self._positions[task]
        shares_by_sender = {sender: self._shares[sender] for sender in self.shared if sender != position}
        for_learner = {sender: shares[position] for sender, shares in shares_by_sender.items() if position in shares}
        self._emit(masks.PassShares(task, for_learner))
