"""Shows the work of learners that takes long, and reports work that has stalled."""

from dataclasses import dataclass, field

from metisfl.api.documents import LearnerActivity, WorkDocument
from metisfl.api.reasons import RunReason
from metisfl.api.warnings import WarningReason
from metisfl.display.work import advice, work_text
from metisfl.text import shortened
from metisfl.time_limits import LONG_WORK_SECONDS
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.metrics import MAX_WORK_SERIES, ControllerMetrics
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.progress import Work
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.phases import Phase
from metisfl_controller.rounds.values.names import group_of
from metisfl_controller.state.registry import MAX_CAUSES
from metisfl_controller.state.warnings import WarningList

WATCH_SECONDS = 5.0


@dataclass(eq=False)
class LongWork:
    """Turns the learners' progress into documents, gauges and the warning NoProgress."""

    machine: Machine
    connections: Connections
    metrics: ControllerMetrics
    warnings: WarningList
    _watched_at: float = 0.0
    _stalled_members: list[str] = field(default_factory=list)
    """The learners behind aggregators that have stalled, as AGGREGATOR/LEARNER."""

    def document(self, learner: str) -> WorkDocument | None:
        """Describe a learner's work. Returns None if it is short, or must not be shown."""
        work = self.connections.progress.work_of(learner)
        return None if work is None or self.machine.phase is Phase.ENDED else self._shown(learner, work)

    def causes(self) -> str:
        """Name the learners whose work has stalled, for the message of a failed run."""
        stalled = (f"{name} is {work_text(work)}" for name, work in self.documents().items() if work.stalled)
        return "; ".join(shortened(stalled, MAX_CAUSES))

    def watch(self) -> None:
        """Update the gauges and the warnings, and end a run that cannot begin. Call this at every tick."""
        now = self.connections.clock()
        if now - self._watched_at < WATCH_SECONDS:
            return
        self._watched_at = now
        if self.machine.phase is Phase.ENDED:
            self.metrics.long_work({})
            self.metrics.absent_learners(())
            return
        self.update_warnings()
        self.metrics.long_work(self.documents(), self._stalled_members)
        self.metrics.absent_learners(self._absent())
        self._end_if_loading_hangs(now)

    def _absent(self) -> list[str]:
        """Return the learners that are expected or have joined, and are not there. Large federations name none."""
        registry = self.connections.registry
        if max(registry.desired, len(registry.learners)) > MAX_WORK_SERIES:
            return []
        groups = registry.sources.spec.learner_groups
        with_pods = {f"{group.name}-{ordinal}" for group in groups for ordinal in range(group.pods)}
        unjoined = (with_pods - registry.learners.keys()) | self.machine.plan.unjoined_sites(registry.learners)
        # A learner has no stream of tasks while it loads its data or answers queries about its table.
        present = {
            each.id for each in registry.present() if self.connections.is_connected(each) or not each.has_been_ready
        }
        return [*unjoined, *(registry.learners.keys() - present)]

    def update_warnings(self) -> None:
        """Warn of each learner that has stalled, and withdraw the warnings of those that have recovered."""
        warnings = self.warnings
        stalled = {name: work for name, work in self.documents().items() if work.stalled}
        warned = [warning.learner for warning in warnings if warning.reason == WarningReason.NO_PROGRESS]
        self._stalled_members = [name for name in warned if "/" in name]
        for name in warned:
            # A warning without a learner stands for those that the list has no room for.
            is_current = name in stalled if name else bool(stalled)
            if not is_current and name not in self._stalled_members:
                warnings.withdraw(WarningReason.NO_PROGRESS, name)
        for name, work in stalled.items():
            parts = [f"it is {work_text(work)}", "read its log, and restart it if it hangs", advice(work)]
            warnings.add(WarningReason.NO_PROGRESS, "; ".join(filter(None, parts)), learner=name)

    def documents(self) -> dict[str, WorkDocument]:
        """Describe all long work that may be shown, by learner."""
        return {name: shown for name, work in self.connections.progress.busy() if (shown := self._shown(name, work))}

    def _shown(self, learner: str, work: Work) -> WorkDocument | None:
        now = self.connections.clock()
        if work.activity == LearnerActivity.IDLE or now - work.began_at < LONG_WORK_SECONDS:
            return None
        # With secret participants, the times of any task would show how long rounds take.
        if (
            self.connections.hides_activity
            and work.activity != LearnerActivity.LOADING
            and self.machine.phase.has_training
        ):
            return None
        if work.activity not in (
            LearnerActivity.LOADING,
            LearnerActivity.ANALYSING,
        ) and not self.connections.has_stream(learner):
            return None
        has_stalled_member = any(name.startswith(f"{learner}/") for name in self._stalled_members)
        seconds_left = None if has_stalled_member else work.seconds_left(now)
        return WorkDocument(
            activity=work.activity,
            fraction=work.fraction,
            seconds=round(now - work.began_at),
            silent_seconds=round(now - work.advanced_at),
            seconds_left=None if seconds_left is None else round(seconds_left),
            stalled=work.is_stalled(now),
        )

    def _end_if_loading_hangs(self, now: float) -> None:
        """Fail a run that lacks a learner whose loading hangs. Sites are awaited for as long as they take."""
        plan = self.machine.plan
        if self.machine.paused or plan.on_request:
            return
        registry = self.connections.registry
        spec = registry.sources.spec
        groups = spec.training_groups or spec.evaluator_groups
        own_groups = {group.name for group in groups if not group.external}
        hanging = [
            name
            for name, work in self.connections.progress.busy()
            if work.activity == LearnerActivity.LOADING and now >= work.hangs_at and group_of(name) in own_groups
        ]
        if not hanging:
            return
        if self.machine.phase in (Phase.GATHERING, Phase.BETWEEN):
            is_needed = sum(group.size for group in groups) - len(hanging) < plan.min_learners
        else:
            awaited = self.machine.awaited
            is_needed = bool(awaited) and set(awaited) <= set(hanging)
        if is_needed:
            self.connections.handle(m.Concluded(False, RunReason.TOO_FEW_LEARNERS, "too few learners became ready"))
