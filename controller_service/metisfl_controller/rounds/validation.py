"""The state machine of a federation of evaluators alone: they evaluate the given model, and it ends.

    gathering → initialising → between (until the evaluators have reported) → ended

Here the evaluators' metrics are the result, so a missing evaluator is never left out silently. The federation waits for
every evaluator that has a pod, and for one of each external group, or else for `selection.minLearners` of them.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from metisfl.api.reasons import RunReason
from metisfl.text import listed, plural
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.termination import Termination
from metisfl_controller.rounds.evaluation.evaluators import Evaluators
from metisfl_controller.rounds.phases import Phase
from metisfl_controller.rounds.policies.parameters import Validating
from metisfl_controller.rounds.policies.termination.conclusion import STOPPED_WITHOUT_MODEL, Conclusion
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.evaluation import EvaluationReport, combined_metrics
from metisfl_controller.rounds.values.names import by_number, group_of


@dataclass
class Validation:
    """Decides the transitions of a validation. `Evaluators` gives out the tasks."""

    evaluators: Evaluators
    termination: Termination
    emit: Callable[[m.Command], None]
    _deadlines: dict[str, Deadline] = field(default_factory=dict)
    _enough_since: float | None = None

    def step(
        self, plan: Validating, phase: Phase, version: int | None, now: float, *, stopped: bool
    ) -> Phase | Conclusion:
        """Return the next phase, or why the federation ends. Call this after every event and every transition.

        `stopped` says that a user has stopped the run, which then ends with the reports that have arrived.
        """
        if conclusion := self.termination.by_ready_learners(self.present, now):
            return conclusion
        match phase:
            case Phase.GATHERING if stopped:
                return STOPPED_WITHOUT_MODEL
            case Phase.GATHERING if self.present:
                self.emit(m.AdoptGivenModel(self.present[0]))
                return Phase.INITIALISING
            case Phase.BETWEEN if version is not None:
                return self._judge(plan, version, now, stopped=stopped) or phase
            case _:
                return phase

    @property
    def present(self) -> list[str]:
        """Evaluators that are connected, or have already reported."""
        return by_number(
            name
            for name, evaluator in self.evaluators.present.items()
            if evaluator.ready or evaluator.reported is not None
        )

    def awaited(self, plan: Validating) -> str:
        """Return a text that says which evaluators still have to connect. It is empty if there are enough."""
        if plan.enough is not None:
            missing_count = plan.enough - len(self.present)
            return plural(missing_count, "more evaluator") if missing_count > 0 else ""
        present_by_group = Counter(map(group_of, self.present))
        incomplete_groups = [group for group, count in plan.awaited.items() if present_by_group[group] < count]
        return f"the evaluators of {listed(incomplete_groups)}" if incomplete_groups else ""

    def _judge(self, plan: Validating, version: int, now: float, *, stopped: bool) -> Conclusion | None:
        """Return a conclusion if the evaluation is over, or else None."""
        # An evaluator has failed if it has no usable report, and is not working within its deadline.
        reports = self.evaluators.reports(version)
        expected = self.evaluators.still_expected(version)
        self._deadlines = {
            name: self._deadlines.get(name) or Deadline(now + plan.deadline, plan.waits_for_work) for name in expected
        }
        working = [name for name in expected if not self._is_overdue(name, plan, now)]
        failed = [name for name in self.present if name not in working and not _has_examples(reports.get(name))]
        if stopped:
            return self._conclusion(plan, reports, RunReason.STOPPED)
        if working:
            return None

        cannot_spare_failed = plan.enough is None or plan.places - len(failed) < plan.enough
        if failed and cannot_spare_failed:
            why = "failed, had no held-out examples, or did not finish in time (roundDeadlineSeconds)"
            return Conclusion(RunReason.EVALUATORS_FAILED, f"{listed(failed)} {why}", complete=False)

        successful_count = len(self.present) - len(failed)
        if self.awaited(plan) or successful_count < (plan.enough or 0):
            self._enough_since = None
            return None

        # There are enough reports, but further evaluators get some time to connect.
        if self._enough_since is None:
            self._enough_since = now
        if len(self.present) < plan.places and now - self._enough_since < plan.grace:
            return None
        return self._conclusion(plan, reports, RunReason.MODEL_EVALUATED)

    def _is_overdue(self, name: str, plan: Validating, now: float) -> bool:
        progress = self.evaluators.progress
        can_be_spared = plan.enough is not None and len(self.present) > plan.enough
        is_awaited = progress.is_working if can_be_spared else progress.may_finish
        return self._deadlines[name].has_passed(now, lambda: is_awaited(name, now))

    def _conclusion(self, plan: Validating, reports: Mapping[str, EvaluationReport], reason: RunReason) -> Conclusion:
        """Return a conclusion that says how many evaluators have reported, or a failure if there are no metrics."""
        usable_reports = {name: report for name, report in reports.items() if _has_examples(report)}
        if not combined_metrics(usable_reports.values()):
            failure = reason if reason is RunReason.STOPPED else RunReason.EVALUATORS_FAILED
            return Conclusion(failure, "no evaluator has sent a metric", complete=False)

        examples = plural(sum(report.examples for report in usable_reports.values()), "example")
        message = f"{plural(len(usable_reports), 'evaluator')} evaluated the model on {examples}"
        reports_by_group = Counter(map(group_of, usable_reports))
        incomplete_groups = [group for group, size in plan.sizes.items() if reports_by_group[group] < size]
        if incomplete_groups:
            message += f"; evaluators of {listed(incomplete_groups)} are missing"
        return Conclusion(reason, message)


def _has_examples(report: EvaluationReport | None) -> bool:
    return report is not None and report.examples > 0
