"""`spec.evaluation.best`: which version is kept as the best one."""

from __future__ import annotations

from metisfl.spec.constraint import Constraint, Json
from metisfl.spec.fields import MetricName, SpecModel
from metisfl.spec.termination import Goal, MetricSource, TerminationSpec


class BestSpec(SpecModel):
    """Keep the version with the best value of a metric, in addition to the latest ones. By default, the metric is that
    of termination.plateau, or else that of termination.targetMetric."""

    metric: MetricName
    """Name of the metric, as reported by the learner's `evaluate`."""

    goal: Goal
    """Maximise: higher is better, as for accuracy. Minimise: lower is better, as for loss."""

    source: MetricSource = MetricSource.LEARNERS
    """Whose metrics are used: those of the learners, or those of learner groups with role Evaluator."""


def default_best(termination: TerminationSpec) -> BestSpec | None:
    if plateau := termination.plateau:
        return BestSpec(metric=plateau.metric, goal=plateau.goal, source=plateau.source)
    if target := termination.target_metric:
        goal = Goal.MINIMISE if target.at_least is None else Goal.MAXIMISE
        return BestSpec(metric=target.name, goal=goal, source=target.source)
    return None


def _evaluators_are_there(spec: Json) -> bool:
    source = spec.get("evaluation", {}).get("best", {}).get("source")
    return source != MetricSource.EVALUATORS or any(group.get("role") == "Evaluator" for group in spec["learnerGroups"])


def _best_is_defined(spec: Json) -> bool:
    defined = "best" in spec.get("evaluation", {}) or {"plateau", "targetMetric"} & spec.get("termination", {}).keys()
    return bool(defined) or spec.get("output", {}).get("versions") != "Best"


_HAS_BEST = "has(self.evaluation) && has(self.evaluation.best)"

CONSTRAINTS: tuple[Constraint, ...] = (
    Constraint(
        path=("spec",),
        message="source Evaluators in evaluation.best requires a learner group with role Evaluator",
        holds=_evaluators_are_there,
        cel=f"!({_HAS_BEST}) || self.evaluation.best.source != 'Evaluators' || "
        "self.learnerGroups.exists(g, has(g.role) && g.role == 'Evaluator')",
    ),
    Constraint(
        path=("spec",),
        message="output.versions Best requires evaluation.best, termination.plateau or termination.targetMetric",
        holds=_best_is_defined,
        cel=f"!has(self.output) || self.output.versions != 'Best' || {_HAS_BEST} || has(self.termination) && "
        "(has(self.termination.plateau) || has(self.termination.targetMetric))",
    ),
)
