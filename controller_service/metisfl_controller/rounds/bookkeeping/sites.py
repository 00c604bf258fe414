"""The learners that a federation waits for without a deadline, and which of them are absent.

Nobody here can start a site's learner again, and a site may be away for weeks. So a federation waits for its sites.
A learner in a pod counts as a site too, because its node may be away for as long, unless the operator reports that the
learner itself fails. Any other learner that does not return makes the federation fail.
"""

from collections.abc import Iterable

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.names import by_number, group_of


class Sites:
    """Follows the events of the state machine to know which sites are connected. `known` are the learners in the
    history."""

    def __init__(self, plan: Plan, known: Iterable[str] = ()) -> None:
        self._plan = plan
        """The latest plan, because a change of the members applies at once."""
        self._known = set(known)
        self._connected: set[str] = set()
        self._disconnected: set[str] = set()
        self._pods: m.PodsReported | None = None

    def observe(self, event: m.Event) -> None:
        match event:
            case m.PlanChanged(plan):
                self._plan = plan
            case m.PodsReported():
                self._pods = event
            case m.LearnerReady(learner):
                self._known.add(learner)
                self._connected.add(learner)
                self._disconnected.discard(learner)
            case m.LearnerDisconnected(learner) if learner in self._connected:
                self._connected.remove(learner)
                self._disconnected.add(learner)
            case m.LearnerLost(learner):
                self._connected.discard(learner)
                self._disconnected.discard(learner)
            case _:
                pass

    @property
    def exist(self) -> bool:
        return bool(self._plan.external_groups) or self._pods is not None

    @property
    def disconnected(self) -> set[str]:
        """The absent sites that still count as ready, because their lease has not ended yet."""
        return set(filter(self.includes, self._disconnected | (self._held_up & self._connected)))

    @property
    def _held_up(self) -> frozenset[str]:
        return self._pods.held_up if self._pods else frozenset()

    def includes(self, learner: str) -> bool:
        """Return whether the federation waits for this learner when it is absent."""
        if self._pods is None or learner in self._pods.failing:
            return self._plan.is_site(learner)
        return self._plan.is_member(learner)

    def has_sound_pod(self, learner: str) -> bool:
        """Return whether an operator runs this learner or evaluator, and does not report that it fails by itself."""
        return self._pods is not None and learner not in self._pods.failing

    def absent_of(self, learners: Iterable[str]) -> list[str]:
        """Return those of these learners that are sites, and are not connected or are held up."""
        held_up = self._held_up
        away = (name for name in learners if name not in self._connected or name in held_up)
        return by_number(filter(self.includes, away))

    def awaited(self) -> list[str]:
        """Return the absent sites that may return. A group whose site has never joined is listed as `<group>-0`.

        An invited site is only listed if no other one is absent, because its joining would raise the quorum.
        """
        if not self.exist:
            return []
        expected = self._plan.unjoined_sites(self._known)
        absent = self.absent_of((self._known | expected) - self._plan.departed)
        return [site for site in absent if group_of(site) not in self._plan.invited] or absent
