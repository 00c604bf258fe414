"""A study in which a site has few events, so that losses leave the sites only in masked totals. Pure.

Other metrics remain those of single sites. Unlike `masked`, a total covers whichever sites have evaluated the version,
as the masked sum of a round does, so that an absence does not stop the choice of the best version.
"""

from collections.abc import Mapping
from dataclasses import replace

from metisfl.metrics.events import is_loss
from metisfl.result import is_untrained
from metisfl.secure_aggregation.roster import alias_of
from metisfl.wire.masked_metrics import MEAN, LossQuestion
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.evaluation import EvaluationReport

type Reports = Mapping[str, EvaluationReport]


class LossMasking:
    """Decides whether all learners must keep their losses back. After a restart, they go on doing so by themselves."""

    def __init__(self) -> None:
        self._offering: set[str] = set()
        self._has_few_events = False

    def note(self, learner: str, report: EvaluationReport) -> None:
        if report.losses is not None:
            self._offering.add(learner)
            self._has_few_events |= report.losses.few_events

    def is_possible(self, plan: Plan) -> bool:
        """Return whether enough learners can add their losses to a total."""
        return plan.min_contributors is not None and len(self._offering) >= plan.min_contributors

    def covers(self, version: int, plan: Plan) -> bool:
        """Return whether the learners must keep back the losses of a version.

        Version 0 is evaluated before any site has said whether it has few events. If it can be the result, it needs a
        loss in either case.
        """
        if version == 0 and not is_untrained(version, initial_model_is_given=plan.initial_model_is_given):
            return plan.min_contributors is not None and plan.has_sites
        return self._has_few_events and self.is_possible(plan)


def holders(reports: Reports) -> dict[str, frozenset[str]]:
    """Return the learners that have kept losses back, each with their names."""
    return {name: report.losses.names for name, report in reports.items() if report.losses and report.losses.kept}


def question_for(version: int, reports: Reports, least: int) -> LossQuestion | None:
    """Return the question for the losses that were kept back, or None if they cannot be added up safely."""
    kept = holders(reports)
    can_be_subtracted = any(report.losses and not report.losses.kept for report in reports.values())
    if can_be_subtracted or len(kept) < least or not (names := frozenset.intersection(*kept.values())):
        return None
    return LossQuestion(version, sorted(map(alias_of, kept)), dict.fromkeys(sorted(names), MEAN))


def with_total(reports: Reports, means: Mapping[str, float]) -> dict[str, EvaluationReport]:
    """Return the reports with the `means` of the losses that were kept back."""
    return {
        name: _answered(replace(report, masked_losses=means)) if report.awaits_total else report
        for name, report in reports.items()
    }


def without_total(reports: Reports, *, is_possible: bool) -> dict[str, EvaluationReport]:
    """Return the reports of a version that has no total.

    If other versions can have one, this version gets no loss at all: a mean over some sites would compete with theirs.
    """
    if not is_possible:
        return {name: replace(report, losses=None) for name, report in reports.items()}
    return {name: _answered(_without_losses(report)) for name, report in reports.items()}


def _answered(report: EvaluationReport) -> EvaluationReport:
    return replace(report, losses=report.losses and replace(report.losses, kept=False))


def _without_losses(report: EvaluationReport) -> EvaluationReport:
    return replace(report, metrics={name: value for name, value in report.metrics.items() if not is_loss(name)})
