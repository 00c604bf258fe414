"""Adds up the masked metrics of a version, on the learners' Tasks streams and while they go on training.

The learners have evaluated the version by then, so the state machine has done the waiting for their work. The sum
itself is like those of analyses. `rounds.evaluation.masked` decides what is in it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from dataclasses import replace

import numpy as np

from metisfl.api.warnings import WarningReason
from metisfl.metrics import calibration
from metisfl.metrics.pooled import CALIBRATION, POOLED_METRICS
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.text import listed, shortened
from metisfl.wire.limits import MAX_ERROR_CHARACTERS
from metisfl.wire.masked_metrics import Measured, MetricsQuestion
from metisfl_controller.conductor.background import Background
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.tables.sums.attempt import MaskedAttempt
from metisfl_controller.conductor.tables.sums.streams import SumStream, SumStreams
from metisfl_controller.conductor.tables.table_work import TableWork
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.progress import Progress
from metisfl_controller.rounds.evaluation.masked import TotalChoice, choose_total
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.phases import Phase
from metisfl_controller.rounds.training.masked.key_exchange import STEP_SECONDS
from metisfl_controller.rounds.values.evaluation import EvaluationReport, HeldMetrics

_MAX_ATTEMPTS = 3
_POLL_SECONDS = 0.25
_LAST_VERSIONS_UNJUDGED = (
    "the last versions have no metrics because it was absent, so they may be better than the result; continue the run "
    "when it is back, or start a new federation without it"
)


class _TaskStreams(SumStreams):
    """Sends the steps of a sum as tasks. They say nothing about the progress of the learners' training."""

    def __init__(self, connections: Connections) -> None:
        super().__init__(Progress(), connections.clock)
        self._connections = connections

    def _send(self, stream: SumStream, task: pb.SumTask) -> None:
        if self.is_open(stream):
            self._connections.send(stream.learner, pb.Task(task_id=task.task_id, kind=pb.TASK_KIND_SUM, sum=task))


class MaskedMetrics:
    """Executes the command SumMetrics."""

    def __init__(self, machine: Machine, connections: Connections, tables: TableWork, background: Background) -> None:
        self._machine = machine
        self._connections = connections
        self._tables = tables
        self._background = background
        self._warnings = connections.committed.warnings
        self._streams = _TaskStreams(connections)
        self._summing: asyncio.Task[None] | None = None

    def observe(self, event: m.Event) -> None:
        """Note which learners are connected. It gets every event of the machine."""
        match event:
            case m.LearnerReady(learner) if self._machine.plan.masks_metrics:
                self._streams.add(learner)
            case m.LearnerDisconnected(learner) | m.LearnerLost(learner) if learner in self._streams.open:
                self._streams.remove(self._streams.open[learner])

    def receive(self, learner: str, message: pb.SumMessage) -> None:
        if message.failure:
            message.failure = message.failure[:MAX_ERROR_CHARACTERS]
        if stream := self._streams.open.get(learner):
            self._streams.receive(stream, message)

    def begin(self, command: m.SumMetrics) -> None:
        """Begin a total in the background, in place of an unfinished one."""
        if self._summing is not None:
            self._summing.cancel()
        self._summing = self._background.start_cancellable(self._sum(command))

    async def _sum(self, command: m.SumMetrics) -> None:
        reports = command.reports
        held = {site: report.held for site, report in reports.items() if report.held and report.examples}
        total = EvaluationReport(sum(report.examples for report in reports.values()), {}, only_for_means=True)
        if held:
            choice, metrics = await self._open_total(command.version, held)
            self._warn_about_result(choice)
            for site, gap in choice.gaps.items():
                self._warnings.add(WarningReason.POOLED_METRICS_INCOMPLETE, gap, learner=site, round=command.version)
            if choice.question is not None:
                sites = {site: reports[site].examples for site in sorted(choice.sites)}
                min_count = max(self._tables.min_count, *(held[site].min_count for site in sites))
                total = self._report(choice.question, metrics, sites, min_count)
        self._connections.handle(m.MetricsSummed(total))

    def _warn_about_result(self, choice: TotalChoice) -> None:
        """Name the sites because of which the final version cannot be compared with the best one."""
        for site in choice.sites:
            self._warnings.withdraw(WarningReason.BEST_VERSION_MISSING, site)
        if self._machine.phase is Phase.EVALUATING and self._connections.committed.best is not None:
            for site in sorted(choice.absent):
                self._warnings.add(WarningReason.BEST_VERSION_MISSING, _LAST_VERSIONS_UNJUDGED, learner=site)

    async def _open_total(
        self, version: int, held: Mapping[str, HeldMetrics]
    ) -> tuple[TotalChoice, dict[str, Measured]]:
        """Choose a total, and return it with its metrics. The choice has no question if no total was opened."""
        plan = self._machine.plan
        least = plan.min_contributors
        assert least is not None
        refusing: set[str] = set()
        problem = ""
        for _ in range(_MAX_ATTEMPTS):
            await self._wait_for_connections(held.keys() - refusing)
            present = {site: held[site] for site in held.keys() - refusing if site in self._streams.open}
            choice = choose_total(version, present, plan.names_by_alias, least=least, needed=plan.criteria.values())
            if (question := choice.question) is None:
                break

            attempt = MaskedAttempt(
                self._streams, choice.sites, question.to_json(), question.shape, STEP_SECONDS, least
            )
            try:
                return choice, question.read(await attempt.total_of_all())
            except ValueError as error:
                causes = [f"{site}: {cause}" for site, cause in attempt.problems.items()]
                problem = "; ".join(shortened(causes, 3)) or str(error)
                self._connections.log.warning("the metrics of version %d were not added up: %s", version, problem)
                if not attempt.lost_a_connection:
                    refusing |= attempt.problems.keys()

        if problem and (refusing or not choice.absent):  # An absence has its own warning.
            choice.gaps[""] = f"the masked metrics of version {version} could not be added up: {problem}"
        return replace(choice, question=None), {}

    async def _wait_for_connections(self, sites: Collection[str]) -> None:
        """Wait for the sites that have lost their connection, for as long as they keep their place in the round."""
        while any(site in self._machine.ready and site not in self._streams.open for site in sites):  # noqa: ASYNC110
            await asyncio.sleep(_POLL_SECONDS)

    def _report(
        self, question: MetricsQuestion, metrics: Mapping[str, Measured], sites: Mapping[str, int], min_count: int
    ) -> EvaluationReport:
        """Return a total as a report, without the small counts that a single site would hide."""

        def warn(reason: WarningReason, message: str) -> None:
            self._warnings.add(reason, message, round=question.version)

        means = {name: value for name, (value, _) in metrics.items() if isinstance(value, float)}
        exact_sums = {name: value for name, (value, _) in metrics.items() if isinstance(value, np.ndarray)}
        sums = {}
        for name, exact in exact_sums.items():
            hide = POOLED_METRICS[name].without_small_counts
            shown = exact if hide is None else hide(exact, min_count)
            if shown is None:
                warn(WarningReason.METRICS_WITHHELD, f"{name} is left out: it would show a count below table.minCount")
                continue
            sums[name] = shown
            if name == CALIBRATION and calibration.hides_error(exact, shown):
                means[calibration.AT_MOST] = calibration.upper_bound(exact)

        if undefined := tuple(name for name in question.sizes if name not in metrics):
            warn(WarningReason.METRIC_LEFT_OUT, f"there is no total of {listed(undefined)}: NaN or infinite at a site")
        return EvaluationReport(
            examples=sum(sites.values()),
            metrics=means,
            only_for_means=True,
            metric_examples={name: measured.examples for name, measured in metrics.items()},
            sums=sums,
            undefined=undefined,
            sites=sites,
        )
