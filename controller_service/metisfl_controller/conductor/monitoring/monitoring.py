"""The parts that tell users how a run is going, in warnings, gauges and the log."""

from dataclasses import dataclass, field

from metisfl.spec import FederationSpec
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.monitoring.active_time import ActiveTime
from metisfl_controller.conductor.monitoring.best_version import BestVersionCheck
from metisfl_controller.conductor.monitoring.gauges import update_gauges, update_learner_metrics, update_model_metrics
from metisfl_controller.conductor.monitoring.long_work import LongWork
from metisfl_controller.conductor.monitoring.monitor import Monitor
from metisfl_controller.conductor.monitoring.wait import Wait
from metisfl_controller.conductor.runtime import Runtime
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.state.parts.evaluations import Evaluations


@dataclass(frozen=True, eq=False, kw_only=True)
class Monitoring:
    """Groups the parts that report on a run, and keeps the gauges current."""

    monitor: Monitor
    """Collects warnings."""
    best_version: BestVersionCheck
    long_work: LongWork
    active_time: ActiveTime
    wait: Wait = field(default_factory=Wait)
    evaluations: Evaluations
    runtime: Runtime

    def show_model_metrics(self) -> None:
        update_model_metrics(self.runtime.metrics, self.evaluations)

    def show_progress(self, machine: Machine, connections: Connections, *, ended: bool) -> None:
        """Update the gauges of rounds and learners, and the time for which the run has waited for learners."""
        metrics, clock = self.runtime.metrics, self.runtime.clock
        update_gauges(metrics, machine, connections, ended=ended)
        awaited = machine.awaited
        self.wait.update(clock(), is_waiting=bool(awaited), has_round=machine.round is not None)
        metrics.awaited_learners(awaited, self.wait.seconds(clock()))

    def metrics_arrived(self, known: m.RecordMetrics) -> None:
        """Warn of gaps in a version's metrics, and show those of each learner."""
        self.monitor.evaluated(known)
        update_learner_metrics(self.runtime.metrics, known.reports)

    def metrics_stored(self, spec: FederationSpec, known: m.RecordMetrics) -> None:
        """Show a version's metrics in the gauges and the log, and warn if they cannot decide the best version."""
        if criterion := spec.evaluation.best:
            self.best_version.evaluated(known, criterion)
        self.show_model_metrics()
        rounded_means = {name: round(mean.value, 6) for name, mean in known.means.items()}
        self.runtime.log.info("evaluated", extra={"version": known.version, "by": known.source, **rounded_means})

    def versions_missed(self, spec: FederationSpec, missed: m.VersionsMissed) -> None:
        span = f"version {missed.first}" if missed.first == missed.last else f"versions {missed.first} to {missed.last}"
        self.runtime.log.warning(
            "evaluator was busy or not connected: it skips %s", span, extra={"evaluator": missed.evaluator}
        )
        self.monitor.versions_missed(spec, missed)
        self.runtime.metrics.evaluations_missed.inc(missed.last - missed.first + 1)
