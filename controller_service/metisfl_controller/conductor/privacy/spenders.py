"""Knows which learners may have rows that have cost more than their own records say.

A site that has lost its state directory joins again under its old name, or enrols under a new one. Nothing tells that
site from a new one, so every learner that could be such a site begins with the largest loss so far.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace

from metisfl.spec import FederationSpec
from metisfl_controller.conductor.background import Background
from metisfl_controller.rounds.values.names import group_of
from metisfl_controller.state.parts.membership import Membership
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.privacy import Spender
from metisfl_controller.state.store import Store


class Spenders:
    """Records how much privacy each learner may have spent, in a federation with unit Example or Person."""

    def __init__(self, store_thread: StoreThread, membership: Membership, background: Background) -> None:
        self._store_thread = store_thread
        self._membership = membership
        self._background = background
        self._known: dict[str, Spender] = {}
        self._groups: set[str] = set()
        self._unsaved: dict[str, Spender] = {}
        self._earlier_names: dict[str, set[str]] = {}
        """For each learner that this process saw join late: the names that it may have had."""
        self._unreported: Counter[str] = Counter()
        """How many more trainings each learner was sent than it has reported since it joined."""
        self._interrupted: set[str] = set()
        self._have_reported: set[str] = set()
        """The learners that have reported their ε to this process."""
        self.has_begun = False
        """Whether a learner may have spent anything on a task."""

    async def start(self, *, has_model: bool) -> None:
        """Load what earlier controllers have recorded. Raises StateError."""
        # Earlier releases stored only who has contributed.
        self._known = dict.fromkeys(self._membership.contributions, Spender())
        self._known |= await self._store_thread.run(lambda store: store.spenders.read())
        self._groups = set(map(group_of, self._known))
        # Nothing is stored of the tasks that the earlier controller has sent.
        self._interrupted = {name for name, spender in self._known.items() if spender.epsilon or spender.is_late}
        self.has_begun = bool(self._known) and has_model

    def __getitem__(self, learner: str) -> Spender:
        return self._known.get(learner, Spender())

    def joined(self, learner: str, spec: FederationSpec) -> bool:
        """Record that a learner has joined, and return whether it is late.

        A late learner has a new name and joins after training has begun, so it may be an earlier site under another
        name.
        """
        if self._unreported.pop(learner, 0) > 0:
            self._interrupted.add(learner)
        if learner in self._known:
            return False

        # The learners of these groups keep their names, so their rows cannot return under another one.
        internal_groups = {group.name for group in spec.learner_groups if not group.external}
        knows_other_groups = not self._groups <= internal_groups
        is_late = self.has_begun and knows_other_groups
        if is_late:
            self._earlier_names[learner] = {name for name in self._known if group_of(name) not in internal_groups}

        if is_late or any(group.external for group in spec.training_groups):
            self._set(learner, Spender(is_late=is_late))
        return is_late

    def trains(self, learner: str) -> None:
        """Record that a learner is sent a training task, whose cost it has yet to report."""
        self.has_begun = True
        self._unreported[learner] += 1

    def has_unreported(self, learner: str) -> bool:
        """Return whether a learner may have trained before it joined again, without reporting the privacy cost."""
        return learner in self._interrupted

    def reported(self, learner: str, epsilon: float) -> None:
        """Record the ε that a learner has reported with an update, and that this training is now accounted for."""
        self._unreported[learner] = max(self._unreported[learner] - 1, 0)
        self._interrupted.discard(learner)
        if epsilon:
            self._have_reported.add(learner)
        for names in self._earlier_names.values():
            names.discard(learner)  # It still has its state directory.
        if epsilon > self[learner].epsilon:
            self._set(learner, replace(self[learner], epsilon=epsilon))

    @property
    def have_all_reported(self) -> bool:
        """Whether every known learner has reported its ε to this process."""
        return self._known.keys() <= self._have_reported

    def earlier_names(self, learner: str) -> Iterator[str]:
        """Return the names that a late learner may have had before: those that have not reported since it joined."""
        return iter(self._earlier_names.get(learner, ()))

    def may_have_spent(self, learner: str) -> bool:
        """Return whether a learner's rows may already have cost privacy."""
        return self[learner].is_late or self[learner].epsilon > 0 or learner in self._membership.contributions

    def _set(self, learner: str, spender: Spender) -> None:
        """Replace a learner's record, and begin to store it."""
        self._known[learner] = self._unsaved[learner] = spender
        self._groups.add(group_of(learner))
        self._background.start(self._store_thread.run(self._save))

    def _save(self, store: Store) -> None:
        """Store all changes so far in one transaction. This runs in the store's thread."""
        # Entries are popped one by one, because the event loop may add more at the same time.
        changed = dict(self._unsaved.popitem() for _ in range(len(self._unsaved)))
        if changed:
            store.spenders.write(changed)
