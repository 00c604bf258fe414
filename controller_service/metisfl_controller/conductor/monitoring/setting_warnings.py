"""Decides which of the learners' warnings about parameters the federation shows.

A learner does not know what other learners read. A site that does not share the text of its warnings names no
parameters, so its warning may concern any of them.
"""

from collections.abc import Collection, Container
from dataclasses import dataclass, replace

from metisfl.api.warnings import WarningReason
from metisfl_controller.rounds.messages import Warn
from metisfl_controller.state.registry import Registry
from metisfl_controller.state.warnings import WarningList


@dataclass(frozen=True)
class _Report:
    unread: frozenset[str]
    warning: Warn


class UnreadParameters:
    """Shows ParameterNotRead only for a parameter that no learner or evaluator reads."""

    def __init__(self, registry: Registry, warnings: WarningList) -> None:
        self._registry = registry
        self._warnings = warnings
        self._reports: dict[str, _Report] = {}

    def report(self, learner: str, names: Collection[str], warning: Warn) -> None:
        """Keep a learner's warning for the next `review`."""
        if registered_learner := self._registry.learners.get(learner):
            self._reports[learner] = _Report(frozenset(names or registered_learner.parameters), warning)

    def forget(self, learner: str) -> None:
        """Forget the warning of a learner that has now read all of its parameters."""
        self._reports.pop(learner, None)

    def review(self, trained: Container[str]) -> None:
        """Add or withdraw the federation's ParameterNotRead warnings, according to the learners' reports.

        `trained` holds the learners that have contributed, and so could have sent a report.
        """
        if not self._reports:
            return

        # A learner's warning is shown unless others read all of its unread parameters, with the same values.
        read_parameters = self._read_parameters(trained)
        warnings_by_subject = {}
        for name, report in self._reports.items():
            learner = self._registry.learners.get(name)
            if learner is None or learner.evaluator:
                continue  # An evaluator also gets the parameters for training.
            read_by_others = {
                parameter
                for parameter in report.unread
                if (parameter, learner.parameters.get(parameter)) in read_parameters
            }
            if read_by_others == report.unread:
                continue
            remark = f"; other learners may need {', '.join(sorted(read_by_others))}" if read_by_others else ""
            warnings_by_subject[report.warning.learner] = replace(
                report.warning, message=report.warning.message + remark
            )

        subjects = {report.warning.learner for report in self._reports.values()}
        for subject in subjects - warnings_by_subject.keys():
            self._warnings.withdraw(WarningReason.PARAMETER_NOT_READ, subject)
        for warning in warnings_by_subject.values():
            self._warnings.add(warning.reason, warning.message, learner=warning.learner, round=warning.round)

    def _read_parameters(self, trained: Container[str]) -> set[tuple[str, str | None]]:
        """Return the name and value of each parameter that some learner has read, or is assumed to have read.

        A learner without a report of unread parameters counts as reading all of them if it is an evaluator, or if it is
        in `trained` and so could have reported.
        """
        read: set[tuple[str, str | None]] = set()
        for learner in self._registry.learners.values():
            if report := self._reports.get(learner.id):
                read.update((name, learner.parameters[name]) for name in learner.parameters.keys() - report.unread)
            elif learner.evaluator or learner.id in trained:
                read.update(learner.parameters.items())

        # Rounds do not wait for evaluators to join.
        joined_groups = {learner.group for learner in self._registry.learners.values()}
        for group in self._registry.evaluators - joined_groups:
            if self._registry.sizes[group]:
                read.update(self._registry.sources.parameters[group].items())
        return read
