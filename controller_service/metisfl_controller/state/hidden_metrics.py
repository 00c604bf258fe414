"""Chooses the learners whose own metrics are stored and shown. Pure.

A site can hide its metrics (`metisfl join --no-report`). If it is the only one, they follow from the means and the
metrics of all others. So those of the largest other site are hidden too.
"""

from collections.abc import Mapping, Set

from metisfl_controller.rounds.values.evaluation import EvaluationReport
from metisfl_controller.rounds.values.training_report import TrainingReport


def shown_evaluations(reports: Mapping[str, EvaluationReport]) -> dict[str, EvaluationReport]:
    """Return the reports of one evaluation that may be shown."""
    examples = {learner: report.examples for learner, report in reports.items() if report.examples > 0}
    asked = {learner for learner, report in reports.items() if report.only_for_means}
    hidden = _with_second_learner(asked, examples)
    return {learner: report for learner, report in reports.items() if learner not in hidden}


def hidden_trainings(reports: Mapping[str, TrainingReport]) -> Set[str]:
    """Return the contributors of a round whose training metrics must not be shown."""
    examples = {learner: report.examples for learner, report in reports.items() if report.examples > 0}
    return _with_second_learner({learner for learner, report in reports.items() if report.metrics_for_means}, examples)


def _with_second_learner(hidden: Set[str], examples: Mapping[str, int]) -> Set[str]:
    """Add the largest other learner if only one of those with `examples` is hidden."""
    others = sorted(examples.keys() - hidden)
    if others and len(others) == len(examples) - 1:
        return {*hidden, max(others, key=examples.__getitem__)}
    return hidden
