"""A federation of evaluators alone: they evaluate the given model, and it ends.

Here the evaluators' metrics are the result, so a missing evaluator is never left out silently. The federation waits for
every evaluator that has a pod, and for one of each external group, or else for `selection.minLearners` of them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from metisfl.api.reasons import RunReason
from metisfl.text import listed, plural
from metisfl_controller.rounds.evaluation.evaluators import Evaluators
from metisfl_controller.rounds.policies.parameters import Validating
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion
from metisfl_controller.rounds.values.evaluation import EvaluationReport, combined_metrics
from metisfl_controller.rounds.values.names import by_number, group_of


@dataclass
class Validation:
    """Decides when the evaluation is over. `Evaluators` gives out the tasks."""

    evaluators: Evaluators
    _working_since: dict[str, float] = field(default_factory=dict)
    _enough_since: float | None = None

    @property
    def present(self) -> list[str]:
        """Evaluators that are connected, or have already reported."""
        return by_number(
            name for name, each in self.evaluators.present.items() if each.ready or each.reported is not None
        )

    def awaited(self, plan: Validating) -> str:
        """Return a text that says which evaluators still have to connect. It is empty if there are enough."""
        if plan.enough is not None:
            lacking = plan.enough - len(self.present)
            return plural(lacking, "more evaluator") if lacking > 0 else ""
        there = Counter(map(group_of, self.present))
        groups = [group for group, count in plan.awaited.items() if there[group] < count]
        return f"the evaluators of {listed(groups)}" if groups else ""

    def judge(self, plan: Validating, version: int, now: float, *, stopped: bool) -> Conclusion | None:
        """Return a conclusion if the evaluation is over. Call this at every step. With `stopped`, a user wants the
        result of those that have reported."""
        reports = self.evaluators.reports(version)
        expected = self.evaluators.still_expected(version)
        self._working_since = {name: self._working_since.get(name, now) for name in expected}
        working = [name for name, since in self._working_since.items() if now - since < plan.deadline]
        failed = [name for name in self.present if name not in working and not _has_examples(reports.get(name))]
        if stopped:
            return self._conclusion(plan, reports, RunReason.STOPPED)
        if working:
            return None
        if failed and (plan.enough is None or plan.places - len(failed) < plan.enough):
            why = "failed, had no held-out examples, or did not finish within the round's deadline"
            return Conclusion(RunReason.EVALUATORS_FAILED, f"{listed(failed)} {why}", complete=False)
        if self.awaited(plan) or len(self.present) - len(failed) < (plan.enough or 0):
            self._enough_since = None
            return None
        if self._enough_since is None:
            self._enough_since = now
        if len(self.present) < plan.places and now - self._enough_since < plan.grace:
            return None
        return self._conclusion(plan, reports, RunReason.MODEL_EVALUATED)

    def _conclusion(self, plan: Validating, reports: Mapping[str, EvaluationReport], reason: RunReason) -> Conclusion:
        counted = {name: report for name, report in reports.items() if _has_examples(report)}
        if not combined_metrics(counted.values()):
            failure = reason if reason is RunReason.STOPPED else RunReason.EVALUATORS_FAILED
            return Conclusion(failure, "no evaluator has sent a metric", complete=False)
        examples = plural(sum(report.examples for report in counted.values()), "example")
        message = f"{plural(len(counted), 'evaluator')} evaluated the model on {examples}"
        there = Counter(map(group_of, counted))
        lacking = [group for group, size in plan.sizes.items() if there[group] < size]
        if lacking:
            message += f"; evaluators of {listed(lacking)} are missing"
        return Conclusion(reason, message)


def _has_examples(report: EvaluationReport | None) -> bool:
    return report is not None and report.examples > 0
