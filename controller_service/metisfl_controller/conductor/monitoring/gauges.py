"""Updates the Prometheus gauges about the state of a federation."""

import math
from collections import Counter
from collections.abc import Mapping

from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.metrics import ControllerMetrics
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.values.evaluation import EvaluationReport
from metisfl_controller.rounds.values.names import group_of
from metisfl_controller.state.hidden_metrics import shown_evaluations
from metisfl_controller.state.parts.evaluations import Evaluations


def update_gauges(metrics: ControllerMetrics, machine: Machine, connections: Connections, *, ended: bool) -> None:
    """Set the gauges about rounds, learners and evaluators. If the federation has `ended`, no learners are expected and
    none have work."""
    registry = connections.registry
    newest = machine.version or 0
    metrics.round.set(machine.round.number if machine.round else newest)
    metrics.round_deadline.set(_first_deadline(machine))
    awaited_by_group = Counter(group_of(learner) for learner in machine.awaited)
    metrics.awaited_sites({group: awaited_by_group[group] for group in machine.plan.external_groups})
    metrics.model_version.set(newest)
    metrics.end_series_of_others(registry.learners)

    metrics.learners("desired", 0 if ended else registry.desired)
    metrics.learners("connected", connections.connected(evaluators=False))
    metrics.learners("ready", 0 if ended else len(machine.ready))
    metrics.learners("participating", machine.round.participants if machine.round else 0)

    metrics.evaluators("desired", 0 if ended else registry.desired_evaluators)
    metrics.evaluators("connected", connections.connected(evaluators=True))
    working_evaluators = sum(evaluator.task is not None for evaluator in machine.evaluators.present.values())
    metrics.evaluators("working", 0 if ended else working_evaluators)


def _first_deadline(machine: Machine) -> float:
    """Return the time at which the open round becomes overdue, or 0 if no round is open.

    Time in which the round has waited for absent sites, or for learners that were working, does not count.
    """
    status = machine.round
    if status is None:
        return 0
    return max(status.started_at, status.waited_until) + machine.plan.round_deadline


def update_model_metrics(metrics: ControllerMetrics, evaluations: Evaluations) -> None:
    """Set the gauges of model metrics to those of each source's newest evaluated version.

    They come from the committed state, so they are also right after a restart, or a late report of an earlier version.
    """
    for source, (version, _) in evaluations.totals.items():
        means = evaluations.metrics_of(source).get(version, {})
        metrics.model_metrics({name: mean.value for name, mean in means.items()}, source)


def update_learner_metrics(metrics: ControllerMetrics, reports: Mapping[str, EvaluationReport]) -> None:
    """Set the gauges of each learner's own metrics, unless they are hidden. Undefined metrics become NaN."""
    for learner, report in shown_evaluations(reports).items():
        metrics.learner_metrics(learner, dict.fromkeys(report.undefined, math.nan) | report.own_metrics)
