"""Adds up the masked metrics of a version, on the learners' Tasks streams and while they go on training.

The learners have evaluated the version by then, so the state machine has done the waiting for their work. The sum
itself is like those of analyses. `rounds.evaluation.masked` decides what is in it, and `ballots` when the sites vote.

If metrics are not masked, there is a total of the result's details (`state.metric_details`) after the run, and one of
each version's losses if a site has few events (`rounds.evaluation.masked_losses`).
"""

import asyncio
from collections.abc import Collection, Iterator, Mapping, Set
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Protocol

import numpy as np

from metisfl.api.warnings import WarningReason
from metisfl.metrics import calibration
from metisfl.metrics.pooled import CALIBRATION, POOLED_METRICS
from metisfl.metrics.tokens import UNKNOWN
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.result import is_untrained
from metisfl.secure_aggregation.roster import alias_of
from metisfl.spec import FederationSpec
from metisfl.spec.termination import MetricSource
from metisfl.text import listed, shortened
from metisfl.wire.limits import MAX_ERROR_CHARACTERS
from metisfl.wire.masked_metrics import KEEPS_TO_EARLIER_SITES, TOTALLED_BEFORE, Measured, MetricsQuestion
from metisfl.wire.sums import Shape, Summands
from metisfl.wire.votes import VoteQuestion
from metisfl_controller.conductor.background import Background
from metisfl_controller.conductor.ballots import Ballots
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.tables.sums.attempt import MaskedAttempt
from metisfl_controller.conductor.tables.sums.streams import SumStream, SumStreams
from metisfl_controller.conductor.tables.table_work import TableWork
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.progress import Progress
from metisfl_controller.rounds.evaluation import masked_losses
from metisfl_controller.rounds.evaluation.masked import (
    REMOVED_SITE,
    TotalChoice,
    candidates_for_earlier_sites,
    choose_total,
    choose_voters,
)
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.phases import Phase
from metisfl_controller.rounds.training.masked.key_exchange import STEP_SECONDS
from metisfl_controller.rounds.values.evaluation import EvaluationReport, OfferedMetrics
from metisfl_controller.rounds.values.validation import ValidationOffer, combined_offer
from metisfl_controller.rounds.values.votes import Vote
from metisfl_controller.state.parts.evaluations import Evaluations
from metisfl_controller.state.parts.results import Results
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.warnings import WarningList

_MAX_ATTEMPTS = 3
_POLL_SECONDS = 0.25
_NO_TOTAL = "versions that it did not evaluate have no metrics, because the others' total would show its own"
_NO_TOTAL_EVER = (
    "no further version has metrics, because a site of the first total is not in this federation, and the others' "
    "total would show its own; that also holds for a study that starts from this one's model"
)
_TOTALLED_BEFORE = (
    "version {} has no metrics, because an earlier study has a total of this model over other sites, and the "
    "difference would show a site's own"
)
_NEEDS_EARLIER_SITES = (
    "versions have no metrics unless all sites of the study that has trained the initial model take part, because "
    "the difference from its totals would show a site's own; invite those sites, or start from another model"
)
_TOO_FEW_LOSSES = (
    "its loss is in no mean: it would give a small number of events, and too few sites can add theirs to a masked "
    "total; check that all sites have release 0.12.0 or later, and that their policies allow the loss"
)
_OTHER_SITES = "an earlier study has a total of this model or its initial one over other sites"
_VOTES = "the sites that are present vote on the best version instead"
_NO_VOTES = (
    "such versions cannot become the best one, or end the run by a metric, unless the policies of {} sites allow "
    "maskedVotes"
)
_LAST_VERSIONS_UNJUDGED = "the last versions have no metrics because it {}, so they may be better than the result; {}"
_ALLOW_VOTES = "ask the other sites to allow maskedVotes, and continue the run"


class NoTotalError(Exception):
    """The result has no masked total. The message says why."""


class _Question[Answer](Protocol):
    """A question for a total, or for a vote."""

    @property
    def shape(self) -> Shape: ...

    def to_json(self) -> str: ...

    def read(self, total: Summands) -> Answer: ...


@dataclass
class _Failures:
    """What has gone wrong in the attempts at one sum."""

    refusing: set[str] = field(default_factory=set)
    problem: str = ""
    earlier_studies: dict[str, str] = field(default_factory=dict)
    """The sites that have refused the last attempt because of an earlier study, each with its refusal."""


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

    def __init__(
        self,
        *,
        machine: Machine,
        connections: Connections,
        tables: TableWork,
        store_thread: StoreThread,
        evaluations: Evaluations,
        results: Results,
        warnings: WarningList,
        background: Background,
    ) -> None:
        self._machine = machine
        self._connections = connections
        self._tables = tables
        self._background = background
        self._store_thread = store_thread
        self._results = results
        self._warnings = warnings
        self._streams = _TaskStreams(connections)
        self._ballots = Ballots(machine, store_thread, evaluations, results)
        self._summing: asyncio.Task[None] | None = None

    def observe(self, event: m.Event) -> None:
        """Note which learners are connected. It gets every event of the machine."""
        match event:
            case m.LearnerReady(learner) if self._machine.plan.min_contributors:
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
        add_up = self._sum if self._machine.plan.masks_metrics else self._sum_losses
        self._summing = self._background.start_cancellable(add_up(command))

    async def complete_details(self, version: int, spec: FederationSpec) -> None:
        """Store the masked total of the counts that sites have kept back from the result `version`, or why there is
        none. This waits for no absent site."""
        details = await self._store_thread.read(lambda history: history.details(version, MetricSource.LEARNERS))
        if details is None or details.is_complete:
            return
        sites = details.sites
        question = MetricsQuestion(version, sorted(map(alias_of, sites)), details.sizes)
        try:
            metrics = await self.total_of_result(version, spec, sites.keys(), question)
        except NoTotalError as error:
            completed = replace(details, problem=str(error))
        else:
            min_count = max(self._tables.min_count, details.min_count)
            completed = details.with_total(self._report(question, metrics, sites, min_count))
            if spec.table is not None:
                completed = completed.without_small_counts(version, max(spec.table.min_count, min_count))
        await self._store_thread.run(lambda store: store.record_details(version, completed))

    async def total_of_result[Answer](
        self, version: int, spec: FederationSpec, sites: Set[str], question: _Question[Answer]
    ) -> Answer:
        """Try a total after the run, without waiting for an absent site. Raises NoTotalError."""
        if not spec.scheme.facts.masked:
            raise NoTotalError("this study has no masks")
        if len(sites) < self.least_sites:
            raise NoTotalError(
                f"that needs {self.least_sites} such sites, but the result was evaluated at {len(sites)}"
            )
        if absent := sorted(sites - self._streams.open.keys()):
            raise NoTotalError(f"the run ended without {listed(absent, 3)}")
        if not question.shape.words:
            raise NoTotalError("not all sites allow and report them alike")
        failures = _Failures()
        if (total := await self._add_up(version, sites, question, failures)) is None:
            raise NoTotalError(_OTHER_SITES if failures.earlier_studies else f"that has failed ({failures.problem})")
        return total

    async def _sum(self, command: m.SumMetrics) -> None:
        reports = command.reports
        offered = {site: report.offered for site, report in reports.items() if report.offered and report.examples}
        total = EvaluationReport(sum(report.examples for report in reports.values()), {}, only_for_means=True)
        lead = None
        if offered:
            choice, metrics = await self._open_total(command.version, offered)
            if choice.question is not None:
                sites = {site: reports[site].examples for site in sorted(choice.sites)}
                min_count = max(self._tables.min_count, *(offered[site].min_count for site in sites))
                total = self._report(choice.question, metrics, sites, min_count)
                over_tokens = {name for site in sites for name in offered[site].has_tokens} & metrics.keys()
                total = replace(total, tokens={name: metrics[name].tokens or UNKNOWN for name in over_tokens})
                if any(reports[site].validation for site in sites):
                    offers = [reports[site].validation or ValidationOffer() for site in sites]
                    total = replace(total, validation=combined_offer(offers))
            lead = await self._ballots.compare(command.version, choice, partial(self._vote, offered))
            self._warn_of_gaps(command.version, choice, has_vote=lead is not None)
        self._connections.handle(m.MetricsSummed(total, lead))

    async def _sum_losses(self, command: m.SumMetrics) -> None:
        version, reports = command.version, command.reports
        sites = masked_losses.holders(reports).keys()
        is_possible = self._machine.loss_masking.is_possible(self._machine.plan)
        total = None
        if is_possible and (question := masked_losses.question_for(version, reports, self.least_sites)):
            total = await self._add_up_losses(sites, question)
        elif not is_possible:
            for site in sorted(sites):
                self._warnings.add(WarningReason.METRICS_WITHHELD, _TOO_FEW_LOSSES, learner=site, round=version)

        if total:
            means = {name: float(measured.value) for name, measured in total.items()}
            self._connections.handle(m.LossesSummed(masked_losses.with_total(reports, means)))
        else:
            self._connections.handle(m.LossesSummed(masked_losses.without_total(reports, is_possible=is_possible)))

    async def _add_up_losses(self, sites: Set[str], question: MetricsQuestion) -> dict[str, Measured] | None:
        """Return the total of all `sites`, or None if one of them refuses or is lost."""
        failures = _Failures()
        for _ in range(_MAX_ATTEMPTS):
            await self._wait_for_connections(sites)
            if failures.refusing or not sites <= self._streams.open.keys():
                break
            if (total := await self._add_up(question.version, sites, question, failures)) is not None:
                return total
        return None

    def _warn_of_gaps(self, version: int, choice: TotalChoice, *, has_vote: bool) -> None:
        """Name the sites that the metrics lack, and those because of which the last version cannot be compared."""
        if version != self._machine.version and self._machine.phase is Phase.EVALUATING:
            return  # An earlier version was evaluated again, and the later ones say what is missing.

        effect = _VOTES if has_vote else _NO_VOTES.format(self.least_sites)
        gaps = dict(choice.gaps)
        for site in choice.absent:
            cause = _NO_TOTAL_EVER if site == REMOVED_SITE else _NO_TOTAL
            gaps[site] = f"{cause}; {effect}" if self._machine.plan.voted_on else cause
        for site, gap in gaps.items():
            self._warnings.add(WarningReason.POOLED_METRICS_INCOMPLETE, gap, learner=site, round=version)

        for site in (*choice.sites, *choice.absent):
            self._warnings.withdraw(WarningReason.BEST_VERSION_MISSING, site)
        if self._machine.phase is Phase.EVALUATING and self._results.best is not None and not has_vote:
            for site in sorted(choice.absent):
                if site != REMOVED_SITE and self._machine.plan.may_return(site):
                    message = _LAST_VERSIONS_UNJUDGED.format("was absent", f"wait until it is back, or {_ALLOW_VOTES}")
                else:
                    message = _LAST_VERSIONS_UNJUDGED.format("has left", _ALLOW_VOTES)
                self._warnings.add(WarningReason.BEST_VERSION_MISSING, message, learner=site)

    @property
    def least_sites(self) -> int:
        assert self._machine.plan.min_contributors is not None
        return self._machine.plan.min_contributors

    async def _open_total(
        self, version: int, offered: Mapping[str, OfferedMetrics]
    ) -> tuple[TotalChoice, dict[str, Measured]]:
        """Choose a total, and return it with its metrics. The choice has no question if no total was opened."""
        plan = self._machine.plan
        failures = _Failures()
        earlier_sites: Set[str] = frozenset()
        candidates: Iterator[Set[str]] | None = None
        attempts = 0
        while attempts < _MAX_ATTEMPTS:
            present = await self._present(offered, failures)
            choice = choose_total(
                version,
                present,
                plan.names_by_alias,
                least=self.least_sites,
                needed=plan.criteria.values(),
                earlier_sites=earlier_sites,
            )
            if choice.question is None:
                break
            if (metrics := await self._add_up(version, choice.sites, choice.question, failures)) is not None:
                return choice, metrics
            if refusals := failures.earlier_studies:
                refusing = {site for site in refusals if refusals[site] == KEEPS_TO_EARLIER_SITES}
                candidates = candidates or candidates_for_earlier_sites(refusing, choice.sites, least=self.least_sites)
                if earlier_sites := next(candidates, frozenset()):
                    continue
                if refusing:
                    choice.gaps = {"": _NEEDS_EARLIER_SITES}
                elif not is_untrained(version, initial_model_is_given=plan.initial_model_is_given):
                    choice.gaps[""] = _TOTALLED_BEFORE.format(version)
                return replace(choice, question=None), {}
            attempts += 1

        if failures.problem and (failures.refusing or not choice.absent):  # An absence has its own warning.
            choice.gaps[""] = f"the masked metrics of version {version} could not be added up: {failures.problem}"
        return replace(choice, question=None), {}

    async def _vote(self, offered: Mapping[str, OfferedMetrics], vote: Vote) -> Vote:
        """Return `vote` with the sites' answers, or as it is if too few of them can vote."""
        failures = _Failures()
        for _ in range(_MAX_ATTEMPTS):
            present = await self._present(offered, failures)
            voters = choose_voters(vote.version, vote.rival, vote.criterion.metric, present, least=self.least_sites)
            if not voters or vote.rival is None:
                return replace(vote, voters=len(voters))
            question = VoteQuestion(vote.version, vote.rival, sorted(map(alias_of, voters)), *vote.criterion)
            if (counts := await self._add_up(vote.version, voters, question, failures)) is not None:
                return replace(vote, voters=len(voters), better=counts[0], worse=counts[1])
        return vote

    async def _present(self, offered: Mapping[str, OfferedMetrics], failures: _Failures) -> dict[str, OfferedMetrics]:
        """Return what the sites hold that are connected, and have not refused."""
        sites = offered.keys() - failures.refusing
        await self._wait_for_connections(sites)
        return {site: offered[site] for site in sites if site in self._streams.open}

    async def _add_up[Answer](
        self, version: int, sites: Set[str], question: _Question[Answer], failures: _Failures
    ) -> Answer | None:
        """Try a sum once. If it fails, add the cause to `failures`, and return None."""
        attempt = MaskedAttempt(
            self._streams, sites, question.to_json(), question.shape, STEP_SECONDS, self.least_sites
        )
        try:
            return question.read(await attempt.total_of_all())
        except ValueError as error:
            earlier = (KEEPS_TO_EARLIER_SITES, TOTALLED_BEFORE)
            failures.earlier_studies = {site: cause for site, cause in attempt.problems.items() if cause in earlier}
            if failures.earlier_studies:
                return None
            causes = [f"{site}: {cause}" for site, cause in attempt.problems.items()]
            failures.problem = "; ".join(shortened(causes, 3)) or str(error)
            self._connections.log.warning("the metrics of version %d were not added up: %s", version, failures.problem)
            if not attempt.lost_a_connection:
                failures.refusing |= attempt.problems.keys()
            return None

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

        means = {name: value for name, (value, *_) in metrics.items() if isinstance(value, float)}
        exact_sums = {name: value for name, (value, *_) in metrics.items() if isinstance(value, np.ndarray)}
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
