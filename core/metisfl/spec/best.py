"""`spec.evaluation.best`: which version is kept as the best one."""

from metisfl.local_baseline import Criterion
from metisfl.spec.conditions import equals, has
from metisfl.spec.constraint import Constraint, require
from metisfl.spec.fields import MetricName, SpecModel
from metisfl.spec.groups import HAS_EVALUATORS
from metisfl.spec.termination import ENDS_BY_METRIC, Goal, MetricSource, TerminationSpec


class BestSpec(SpecModel):
    """Keep the version with the best value of a metric, in addition to the latest ones. By default, the metric is that
    of termination.plateau, or else that of termination.targetMetric."""

    metric: MetricName
    """Name of the metric, as reported by the learner's `evaluate`."""

    goal: Goal
    """Maximise: higher is better, as for accuracy. Minimise: lower is better, as for loss."""

    source: MetricSource = MetricSource.LEARNERS
    """Whose metrics are used: those of the learners, or those of learner groups with role Evaluator."""


def baseline_criterion(best: BestSpec | None) -> Criterion:
    """Return what the best round of a local baseline is chosen by."""
    return Criterion() if best is None else Criterion(best.metric, maximise=best.goal is Goal.MAXIMISE)


def default_best(termination: TerminationSpec) -> BestSpec | None:
    """Return the criterion for the best version that `plateau` or else `targetMetric` implies, or None without them."""
    if plateau := termination.plateau:
        return BestSpec(metric=plateau.metric, goal=plateau.goal, source=plateau.source)
    if target := termination.target_metric:
        goal = Goal.MINIMISE if target.at_least is None else Goal.MAXIMISE
        return BestSpec(metric=target.name, goal=goal, source=target.source)
    return None


CONSTRAINTS: tuple[Constraint, ...] = (
    require(
        equals("evaluation.best.source", MetricSource.EVALUATORS).implies(HAS_EVALUATORS),
        "source Evaluators in evaluation.best requires a learner group with role Evaluator",
    ),
    require(
        equals("output.versions", "Best").implies(has("evaluation.best") | ENDS_BY_METRIC),
        "output.versions Best requires evaluation.best, termination.plateau or termination.targetMetric",
    ),
)
