"""Records which members are there, and changes the state machine's plan when it has to count on other sites."""

from collections.abc import Callable
from dataclasses import dataclass

from metisfl.api.documents import LearnerState
from metisfl_controller.conductor.monitoring.monitor import Monitor
from metisfl_controller.conductor.specs import Specs
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.phases import Phase
from metisfl_controller.rounds.values.names import group_of
from metisfl_controller.state.members import Members
from metisfl_controller.state.registry import Registry


@dataclass(eq=False, kw_only=True)
class Attendance:
    """Follows the members. The plan changes when an invited site joins, when a site leaves for good or joins again, and
    when the training begins without an invited site."""

    specs: Specs
    machine: Machine
    registry: Registry
    members: Members
    monitor: Monitor
    handle: Callable[[m.Event], None]

    def observe(self, event: m.Event) -> m.PlanChanged | None:
        """Take note of an event before the machine does. Returns the change of plan that the machine needs first."""
        changes_plan = False
        if isinstance(event, m.LearnerReady | m.LearnerLost) and self.machine.phase is not Phase.ENDED:
            changes_plan = self._note_member(event)
        elif isinstance(event, m.Committed) and event.version == 0:
            changes_plan = bool(self._invited)
        return m.PlanChanged(self.specs.latest_plan()) if changes_plan else None

    def note_return(self, learner: str) -> None:
        """Count on a site again that joins after it has left or declined. In analyses, it never reports to be ready."""
        member = self.members.get(learner)
        if member.has_left and self.machine.phase is not Phase.ENDED:
            self.members.put(learner, member._replace(has_left=False, has_declined=False))
            self.handle(m.PlanChanged(self.specs.latest_plan()))

    def _note_member(self, event: m.LearnerReady | m.LearnerLost) -> bool:
        """Record that a learner has come or gone, and return whether that changes the plan."""
        had_left = self.members.get(event.learner).has_left
        is_new = event.learner not in self.members.known
        was_invited = is_new and group_of(event.learner) in self._invited
        learner = self.registry.learners.get(event.learner)
        if was_invited and learner is not None and learner.departure == LearnerState.REFUSED:
            # It stays invited. As a member, it would count for the quorum, and the others would wait for it.
            return False
        self.monitor.note_member(event)
        return was_invited or self.members.get(event.learner).has_left != had_left

    @property
    def _invited(self) -> frozenset[str]:
        # The plan of a simulation has no external groups, whatever its spec says.
        return self.specs.invited() if self.machine.plan.external_groups else frozenset()
