"""Evaluators: learners of groups with role Evaluator, which evaluate committed versions and do nothing else.

No round waits for them. If an evaluator is busy when newer versions are committed, it gets the newest one afterwards,
and the versions that it has missed are reported. The metrics of a version are weighted means over the
evaluators that have reported so far. They are conclusive when no evaluator is working on it any more.
"""

from collections.abc import Callable, Collection, Mapping, Set
from dataclasses import dataclass

from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import Learners
from metisfl_controller.rounds.bookkeeping.termination import Observed
from metisfl_controller.rounds.values.evaluation import (
    EvaluationReport,
    combined_metrics,
    in_order_of_names,
    undefined_metrics,
)
from metisfl_controller.rounds.values.names import by_number
from metisfl_controller.rounds.values.panels import Panel
from metisfl_controller.rounds.values.tasks import Kind, TaskId


@dataclass
class Evaluator:
    """The state of one evaluator since this controller started."""

    ready: bool = True
    task: TaskId | None = None
    """The task that it is working on."""

    asked: int | None = None
    """The newest version that it was asked to evaluate since it appeared."""

    reported: int | None = None
    """The newest version that it has reported."""


class Evaluators:
    """Gives tasks to the evaluators, and combines their reports. `newest` is the version that an earlier controller
    left, if any."""

    def __init__(self, learners: Learners, emit: Callable[[m.Command], None], newest: int | None) -> None:
        self.present: dict[str, Evaluator] = {}
        self.criteria: Mapping[str, str] = {}
        """The evaluators' metrics by which versions are compared, by the path of the criterion."""
        self.progress = learners.progress
        self._learners = learners
        self._emit = emit
        self._first_version = self._newest = newest
        self._reports: dict[int, dict[str, EvaluationReport]] = {}
        """Reports of the newest version, and of those that evaluators are working on."""
        self._conclusive: list[Observed] = []
        self._result: m.ResultFound | None = None
        """The result of a run that is ending. Evaluators then get this version instead of the newest."""

    def handle(self, event: m.Event) -> None:
        """Process an event of the state machine. Events that do not concern evaluators are ignored."""
        match event:
            case m.EvaluatorReady(name, running):
                self._appeared(name, running)
            case m.EvaluatorLost(name) if name in self.present:
                self.present[name].ready = False
                self._end_task(name)
            case m.EvaluatorReported(name, version, report) if name in self.present:
                self._reported(name, version, report)
            case m.TaskFailed(task) if task.learner in self.present and self.present[task.learner].task == task:
                self._end_task(task.learner)
                self._offer_version(task.learner)
            case m.Committed(version):
                self._committed(version)
            case _:
                pass

    def next_conclusive(self) -> Observed | None:
        """Return the metrics of the next version that has become conclusive, and forget them."""
        return self._conclusive.pop(0) if self._conclusive else None

    @property
    def versions(self) -> Set[int]:
        """Versions that evaluators are working on."""
        return {evaluator.task.base_version for evaluator in self.present.values() if evaluator.task is not None}

    @property
    def connected(self) -> Set[str]:
        return {name for name, evaluator in self.present.items() if evaluator.ready}

    def evaluate_result(self, result: m.ResultFound) -> None:
        """Give the run's result to each evaluator whose report of it is not at hand, after its current task."""
        self._result = result
        for name in by_number(self.present):
            evaluator = self.present[name]
            if evaluator.task is None and evaluator.asked == evaluator.reported:
                evaluator.asked = None
            self._offer_version(name)

    @property
    def _wanted(self) -> int | None:
        return self._newest if self._result is None else self._result.version

    def reports(self, version: int) -> Mapping[str, EvaluationReport]:
        """The reports so far of this version, which must be the newest."""
        return self._reports.get(version, {})

    def still_expected(self, version: int) -> list[str]:
        """Connected evaluators that may still report this version, which must be the newest or the result."""
        return [name for name, evaluator in self.present.items() if evaluator.ready and self._may_report(name, version)]

    def not_reported(self, version: int, expected: Collection[str]) -> list[str]:
        """Return the `expected` or connected evaluators that have not reported this version, in natural order."""
        expected_or_connected = {*expected, *self.connected}
        have_reported = {name for name, evaluator in self.present.items() if evaluator.reported == version}
        return by_number(expected_or_connected - have_reported)

    # ---- events

    def _appeared(self, name: str, running: str) -> None:
        """Let an evaluator that has connected continue its `running` task, or give it a new one, or tell it to wait."""
        evaluator = self.present.setdefault(name, Evaluator())
        self._end_task(name)
        evaluator.ready = True
        evaluator.asked = None

        task = self._still_wanted(name, running)
        if task is not None:
            evaluator.task = task
            evaluator.asked = task.base_version
        elif not self._offer_version(name):
            self._emit(m.Wait(name, "waiting for a version to evaluate"))

    def _still_wanted(self, name: str, running: str) -> TaskId | None:
        """Return the `running` task of a reconnected evaluator if its result is still of use, or else None.

        It must be an evaluation of a known version of this federation. An earlier controller may have sent it.
        """
        try:
            task = TaskId.parse(running)
        except ValueError:
            return None

        is_known_version = self._newest is not None and task.base_version <= self._newest
        expected = self._learners.task(Kind.EVALUATE, task.base_version, name, 1)
        is_own_evaluation = (
            task.federation == expected.federation and task.kind == expected.kind and task.learner == expected.learner
        )
        return task if is_known_version and is_own_evaluation else None

    def _committed(self, version: int) -> None:
        if self._first_version is None:
            self._first_version = version
        self._newest = version
        self._forget_reports()
        for name in by_number(self.present):
            self._offer_version(name)

    def _reported(self, name: str, version: int, report: EvaluationReport) -> None:
        """Record an evaluator's report. Evaluations are sent again after an interrupted connection, so reports that
        were neither requested nor new are ignored."""
        evaluator = self.present[name]
        was_requested = evaluator.task is not None and evaluator.task.base_version == version
        if version != self._wanted and not was_requested:
            return

        if evaluator.reported is None or version > evaluator.reported:
            self._note_version(name, evaluator, version)
        self._reports.setdefault(version, {})[name] = report
        if was_requested:
            evaluator.task = None
        self._publish_metrics(version)
        self._offer_version(name)

    def _note_version(self, name: str, evaluator: Evaluator, version: int) -> None:
        """Note a newly reported version, and report those that the evaluator has missed before it."""
        assert self._first_version is not None
        first_unreported = self._first_version if evaluator.reported is None else evaluator.reported + 1
        if first_unreported < version:
            self._emit(m.VersionsMissed(name, first_unreported, version - 1))
        evaluator.reported = version

    def _end_task(self, name: str) -> None:
        """End the task of an evaluator that has stopped working without a result."""
        evaluator = self.present[name]
        if evaluator.task is not None:
            version = evaluator.task.base_version
            evaluator.task = None
            if self._reports.get(version):
                self._publish_metrics(version)

    # ---- work and metrics

    def _offer_version(self, name: str) -> bool:
        """Give the newest version or the result to an idle evaluator, once. Returns whether it got a task."""
        evaluator = self.present[name]
        version = self._wanted
        is_idle = evaluator.ready and evaluator.task is None
        if version is None or not is_idle or not self._may_report(name, version):
            return False
        evaluator.task = self._learners.task(Kind.EVALUATE, version, name, 1)
        evaluator.asked = version
        self._emit(m.Dispatch(evaluator.task, version, evaluate=True, may_be_final=True))
        return True

    def _may_report(self, name: str, version: int) -> bool:
        """Return whether an evaluator is still working, or has neither reported this version nor been asked for it."""
        evaluator = self.present[name]
        return evaluator.task is not None or (name not in self.reports(version) and version != evaluator.asked)

    def _publish_metrics(self, version: int) -> None:
        """Emit a version's metrics so far. If no evaluator is working on it any more, keep them to be judged."""
        reports = self._reports[version]
        if self._result is not None and version == self._result.version and self._result.evaluated_by - reports.keys():
            return  # These metrics would replace stored ones of other evaluators.
        conclusive = version not in self.versions
        means = combined_metrics(in_order_of_names(reports))
        panel = Panel.of(reports, criteria=self.criteria.values())
        if means:
            self._emit(m.RecordMetrics(version, means, MetricSource.EVALUATORS, conclusive, dict(reports), panel))
        if conclusive:
            values = {name: mean.value for name, mean in means.items()}
            undefined = undefined_metrics(reports.values())
            self._conclusive.append(Observed(MetricSource.EVALUATORS, version, values, panel, undefined))
        self._forget_reports()

    def _forget_reports(self) -> None:
        """Forget the reports of older versions that no evaluator is working on."""
        for version in self._reports.keys() - self.versions - {self._newest, self._wanted}:
            del self._reports[version]
