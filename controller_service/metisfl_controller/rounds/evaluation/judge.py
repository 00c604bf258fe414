"""Records the metrics of each version, and determines whether they end the federation."""

from collections.abc import Callable
from typing import NamedTuple

from metisfl.api.warnings import WarningReason
from metisfl.faults import Fault
from metisfl.metrics.private import NOISY_COUNTS
from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.termination import Observed, Termination
from metisfl_controller.rounds.evaluation.evaluators import Evaluators
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion
from metisfl_controller.rounds.values.evaluation import Evaluation, undefined_metrics


class Verdict(NamedTuple):
    """The metrics of `version` end the federation."""

    conclusion: Conclusion
    version: int


class EvaluationJudge:
    """Records the learners' metrics, and judges them and those that `evaluators` has recorded."""

    def __init__(self, termination: Termination, evaluators: Evaluators, emit: Callable[[m.Command], None]) -> None:
        self._termination = termination
        self._evaluators = evaluators
        self._emit = emit
        self._newest_recorded_version: int | None = None
        self._last_warning = ""

    def knows(self, version: int | None) -> bool:
        """Return whether `version` is the newest version for which this controller has recorded learners' metrics."""
        return version is not None and self._newest_recorded_version == version

    def record(self, evaluation: Evaluation, conclusive: bool) -> Conclusion | None:
        """Record a version's final metrics, and return the conclusion if they end the federation.

        Metrics that are not `conclusive` are only shown, and cannot end it.
        """
        evaluation.settled = True
        if evaluation.reports:
            self._newest_recorded_version = max(evaluation.version, self._newest_recorded_version or 0)

        # Private metrics are recorded even if the noise hides all of their means.
        means = evaluation.means()
        if not means and not any(NOISY_COUNTS in report.sums for report in evaluation.reports.values()):
            if failure := self._termination.by_lack_of_metrics(evaluation.reports.values()):
                return failure
            if message := self._termination.without_metrics(evaluation.reports.values()):
                self._emit(m.Warn(WarningReason.NO_METRICS, message))
            return self._termination.by_votes()
        reports = dict(evaluation.reports)
        panel = self._termination.panel_of(reports)
        self._emit(m.RecordMetrics(evaluation.version, means, MetricSource.LEARNERS, conclusive, reports, panel))

        values = {name: mean.value for name, mean in means.items()}
        undefined = undefined_metrics(reports.values())
        observed = Observed(MetricSource.LEARNERS, evaluation.version, values, panel, undefined)
        conclusion = self._termination.observe(observed) if conclusive else None
        self._warn_of_missing_metric()
        return conclusion or self._termination.by_votes()

    def by_evaluators(self) -> Verdict | None:
        """Judge the evaluators' new metrics, up to the first version that ends the federation."""
        while observed := self._evaluators.next_conclusive():
            conclusion = self._termination.observe(observed)
            if observed.values:
                self._warn_of_missing_metric()
            if conclusion is not None:
                return Verdict(conclusion, observed.version)
        return None

    def _warn_of_missing_metric(self) -> None:
        """Add or withdraw the warning about a required metric that is missing, if the spec accepts that fault."""
        if (problem := self._termination.accepted_missing_metric) != self._last_warning:
            self._last_warning = problem
            self._emit(m.Warn(Fault.TERMINATION_METRIC_MISSING, problem))
