"""The learners of external groups, and which of them are absent.

Nobody here can start a site's learner again, and a site may be away for weeks. So a federation waits for its sites,
whereas it fails if its own learners do not return.
"""

from __future__ import annotations

from collections.abc import Iterable

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.names import by_number


class Sites:
    """Follows the events of the state machine to know which sites are connected. `known` are the learners in the
    history."""

    def __init__(self, plan: Plan, known: Iterable[str] = ()) -> None:
        self._plan = plan
        """The latest plan, because a change of the members applies at once."""
        self._known = set(filter(plan.is_site, known))
        self._connected: set[str] = set()
        self.disconnected: set[str] = set()
        """Sites that still count as ready, because their connection has closed and their lease has not ended yet."""

    def observe(self, event: m.Event) -> None:
        match event:
            case m.PlanChanged(plan):
                self._plan = plan
            case m.LearnerReady(learner) if self._plan.is_site(learner):
                self._known.add(learner)
                self._connected.add(learner)
                self.disconnected.discard(learner)
            case m.LearnerDisconnected(learner) if learner in self._connected:
                self._connected.remove(learner)
                self.disconnected.add(learner)
            case m.LearnerLost(learner):
                self._connected.discard(learner)
                self.disconnected.discard(learner)
            case _:
                pass

    @property
    def exist(self) -> bool:
        return bool(self._plan.external_groups)

    def absent_of(self, learners: Iterable[str]) -> list[str]:
        """Return those of these learners that are sites and are not connected."""
        return by_number(name for name in learners if name not in self._connected and self._plan.is_site(name))

    def awaited(self) -> list[str]:
        """Return the absent sites that may return. A group whose site has never joined is listed as `<group>-0`."""
        expected = self._plan.unjoined_sites(self._known)
        return self.absent_of((self._known | expected) - self._plan.departed)
