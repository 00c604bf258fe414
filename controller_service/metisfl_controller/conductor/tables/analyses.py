"""Runs `spec.analyses` one after the other, on the rounds of exact sums. The federation ends with them."""

import asyncio
import json
from collections.abc import Set
from functools import partial
from time import monotonic

from metisfl.api.analyses import (
    AnalysesDocument,
    AnalysisResult,
    Problem,
    ProblemReason,
    RegressionResult,
    SurvivalResult,
)
from metisfl.api.reasons import RunReason
from metisfl.api.warnings import WarningReason
from metisfl.extensions.analysis import AnalysisError
from metisfl.faults import Fault, check
from metisfl.federation.terms import table_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec import FederationSpec
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.studies import analyses_json
from metisfl.text import listed, plural, shortened, site_names
from metisfl.wire.rpc import AGGREGATOR
from metisfl.wire.sums import SumError, Summands
from metisfl_analyses.runner import AnalysisRunner, covering_curves, small_differences, with_site_names
from metisfl_analyses.sums import Asked, Census, CensusOf, Sizes, Step
from metisfl_controller.conductor.learners import task_messages
from metisfl_controller.conductor.tables.sums.host import Services, SumsHost
from metisfl_controller.conductor.tables.sums.rounds import Quorum
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.values.names import by_number
from metisfl_controller.state.registry import Learner
from metisfl_controller.state.statistics import StoredSum
from metisfl_controller.state.store import Store

_CENSUS = Census().to_json()
_OBJECTING = Census(objecting=True).to_json()
_OF_ALL_RESULTS = (
    ProblemReason.ANALYSES_INCOMPLETE,
    ProblemReason.ROWS_REPEATED,
    ProblemReason.TABLE_NOT_COMPARED,
    ProblemReason.UNITS_DIFFER,
)
"""Warnings of the federation that each result repeats, because results are passed on without the federation."""

_EARLIER_SUMMARY = "AnalysisProblem"
"""The warning in which a run that release 0.10.0 has stored lists the problems of its results."""


class Analyses(SumsHost[Asked]):
    """The analyses of one federation. In a group, the aggregator asks for each sum, and no code of an analysis runs."""

    _keeps_requested = False  # There may be thousands of steps, and the parent repeats one that has failed.

    def __init__(self, spec: FederationSpec, services: Services) -> None:
        assert spec.analyses is not None
        table = spec.derived_table
        assert table is not None
        super().__init__(services)
        self.rounds.looks_ahead = True
        self.document = AnalysesDocument({})
        """The results so far. It is replaced when there is another one."""
        self._entries = {entry.name: entry for entry in spec.analyses}
        self._table = table
        self._accept = spec.accept
        self._labels = spec.group_labels
        self._census = CensusOf(spec.analyses, table)
        self._masked = spec.has_secure_aggregation
        self._declaration = table_of(spec) + analyses_json(spec.analyses)
        self._sharing = self._connections.registry.sources.sharing_data()
        self._step: Step | None = None
        self._own_census: dict[str, Summands] = {}
        """Each learner's part of the census. It is empty with masks, and after a restart."""

    @property
    def has_begun(self) -> bool:
        """Whether the census, the first sum of the analyses, has been taken.

        It fixes the contributors of all later sums.
        """
        return _CENSUS in self.rounds.sums

    @property
    def progress(self) -> str:
        """A status text that names the current analysis and step, and the learners that it is waiting for."""
        if not self.has_begun:
            return self._attendance
        text = "the analyses have begun"
        if (step := self._step) is not None:
            place = f"{list(self._entries).index(step.analysis) + 1} of {len(self._entries)}"
            text = f"analysis {step.analysis} ({place}), step {step.step}"
        missing = listed(by_number(self._missing_contributors))
        return f"{text}; waiting for {missing}, because all steps need the same learners" if missing else text

    def last_task(self) -> pb.SumTask | None:
        outcome = self._results.outcome
        return None if outcome is None else pb.SumTask(end=pb.SumsEnd(stop=task_messages.stop_message(outcome).reason))

    async def start(self) -> None:
        """Continue where an earlier controller has stopped, or begin. Raises StateError."""
        census = await self._store_thread.run(lambda store: store.analyses.resume(self._declaration))
        if census is not None:
            self.rounds.sums[_CENSUS] = census
        else:
            self._withdraw_earlier_warnings()
        self.document = await self._store_thread.run(lambda store: store.analyses.results())
        self._begin(self._run)

    async def _group_total(self, question: Asked) -> Summands:
        async with self._summing:
            if isinstance(question, Census):
                return await self._take_census()
            return await self._total(question)

    async def _run(self) -> None:
        """Run the analyses that have no result yet, and end the federation. An analysis that fails does not keep the
        later ones from running, unless a contributor is missing."""
        if not self.has_begun and (stop := check(Fault.ROWS_REPEATED, self._repeated_rows, self._accept)):
            self._connections.handle(m.Concluded(False, RunReason.ANALYSIS_FAILED, stop.message, stop.fault))
            return

        failures = []
        for position, entry in enumerate(self._entries.values()):
            try:
                if entry.name not in self.document.root:
                    await self._analyse(position, entry)
            except (AnalysisError, SumError) as error:
                failures.append(f"analysis {entry.name} has no result: {error}")
                self._log.error("%s", failures[-1])
                if not self.has_begun or self._missing_contributors:
                    break

        await self._warnings.save()
        if failures:
            message = "; ".join(shortened(failures, 3, " without a result"))
            self._connections.handle(m.Concluded(False, RunReason.ANALYSIS_FAILED, message))
        else:
            self._connections.handle(self._conclusion())

    async def _analyse(self, position: int, entry: AnalysisSpec) -> None:
        """Compute the result of one analysis, and store it."""
        census = await self._take_census()
        began_at = monotonic()
        min_sites = self._plan().min_contributors or 1
        study = list(self._entries.values())
        runner = await asyncio.to_thread(
            AnalysisRunner, entry, self._table, masked=self._masked, min_sites=min_sites, study=study
        )

        result, steps = await self._take_steps(position, entry, runner)
        result = self._with_sites(entry, result, census)
        result = self._with_shared_problems(result)

        result_json = self._result_json(entry, result)
        await self._store_thread.run(lambda store: store.analyses.write(position, entry.name, result=result_json))
        self.document = AnalysesDocument({**self.document.root, entry.name: result})
        seconds = monotonic() - began_at
        self._log.info("analysis %s has its result after %s in %.2f s", entry.name, plural(steps, "step"), seconds)

    async def _take_steps(
        self, position: int, entry: AnalysisSpec, runner: AnalysisRunner
    ) -> tuple[AnalysisResult, int]:
        """Ask the questions of an analysis, from the stored one on. Returns the result and the number of steps."""

        def write(question: str, store: Store) -> None:
            store.analyses.write(position, entry.name, question=question)

        stored_question = await self._store_thread.run(lambda store: store.analyses.question(entry.name))
        step = Step.model_validate_json(stored_question) if stored_question else None
        # An analysis that was stored without the rules on disclosure, as by release 0.3.0, begins again.
        if step is None or step.lacks_rules(entry):
            step = await self._first_step(runner)
        while True:
            storing = asyncio.create_task(self._store_thread.run(partial(write, step.to_json())))
            try:
                # A user's analysis may compute another question from the same total, so its question is stored before
                # it is asked. After a crash, a built-in one may repeat a step, and arrives at the same question.
                if entry.entrypoint is not None:
                    await storing
                total = await self._total(step)
                step_or_result = await asyncio.to_thread(runner.after, step, total)
            finally:
                await storing

            if not isinstance(step_or_result, Step):
                return step_or_result, step.step
            step = step_or_result

    def _with_shared_problems(self, result: AnalysisResult) -> AnalysisResult:
        """Return the result with the federation's warnings that concern all results."""
        messages_by_reason = {
            warning.reason: warning.message for warning in self._warnings if warning.reason in _OF_ALL_RESULTS
        }
        shared_problems = [
            Problem(reason=ProblemReason(reason), message=message) for reason, message in messages_by_reason.items()
        ]
        return result.model_copy(update={"problems": [*shared_problems, *result.problems]})

    async def _first_step(self, runner: AnalysisRunner) -> Step:
        """Wait until the contributors of the census are connected, and return the first step of an analysis."""
        sites = await self._sites()
        has_aggregator = _has_aggregator(sites)
        counts_cells = all(site.model_cells and (self._masked or site.unmasked_cells) for site in sites)
        return await asyncio.to_thread(
            runner.first,
            self.document.root,
            pools_curves=not has_aggregator,
            counts_cells=counts_cells and not has_aggregator,
            learners=[] if has_aggregator else by_number(site.id for site in sites),
        )

    async def _sites(self) -> list[Learner]:
        """Return the contributors of the census. A restarted controller knows them once they have joined again."""
        contributors = await self.rounds.wait_for_contributors(_CENSUS)
        return [self._connections.registry.learners[learner] for learner in contributors]

    def _result_json(self, entry: AnalysisSpec, result: AnalysisResult) -> str:
        """Return a result as JSON, for the store.

        The JSON of a result normally omits its predictor and its pooled survival curve. They are added here if another
        analysis needs them, so that they survive a restart.
        """
        text = result.model_dump_json(by_alias=True)
        study = list(self._entries.values())

        gives_weights = any(other.weights and other.weights.from_ == entry.name for other in study)
        if gives_weights and isinstance(result, RegressionResult) and result.predictor:
            return json.dumps(json.loads(text) | {"predictor": result.predictor})

        if isinstance(result, SurvivalResult):
            needed_curves = (covering_curves(other, self._table, study) for other in study)
            if entry in needed_curves:
                return json.dumps(json.loads(text) | {"pooledSurvival": result.pooled_survival})
        return text

    def _with_sites(self, entry: AnalysisSpec, result: AnalysisResult, census: Summands) -> AnalysisResult:
        """Return the result with what the census says about excluded rows, and about the sites that it covers."""
        contributors = self.rounds.sums[_CENSUS].contributors
        with_own_census = by_number(contributors & self._own_census.keys())
        without_rows = [name for name in with_own_census if not self._census.has_rows(self._own_census[name], entry)]

        names = site_names(contributors, self._labels)
        if isinstance(result, RegressionResult):
            result = with_site_names(result, names)
        result = result.model_copy(update={"excluded": self._census.excluded(census, entry)})
        coverage = self._census.coverage(census, entry, len(contributors))
        return coverage.added_to(result, [names[learner] for learner in without_rows])

    async def _take_census(self) -> Summands:
        """Return the total of the census. Only the first call asks the learners. Raises SumError."""
        return await self.rounds.total(_CENSUS, self._census.shape, on_answer=self._own_census.__setitem__)

    async def _total(self, step: Step) -> Summands:
        """Return the sum of the answers to a step, from exactly the contributors of the census.

        The later questions of an analysis are nearly equal. So a total that lacks one contributor could be compared
        with an earlier one, and would reveal that contributor's sums. Raises SumError.
        """
        if step.analysis not in self._entries:
            raise SumError(f"spec.analyses has no '{step.analysis}'")
        census = await self._take_census()
        self._step = step
        contributors = self.rounds.sums[_CENSUS].contributors

        if (min_contributors := self._plan().min_contributors) is not None:
            entry = self._entries[step.analysis]
            # An aggregator's parent counts the whole group as one site.
            is_judged = entry.entrypoint is None and not self._plan().on_request
            least_contributors = await self._least_contributors(census, entry, min_contributors, judged=is_judged)
            step = step.model_copy(update={"contributors": least_contributors or len(contributors)})

        question = step.to_json()
        try:
            total = await self.rounds.total(question, step.shape, Quorum(contributors, len(contributors)))
        finally:
            self.rounds.sums.pop(question, None)
        if Sizes.of(total).rows != Sizes.of(census).rows:
            raise SumError("a site's table has changed since the analyses began; create another federation")
        return total

    async def _least_contributors(
        self, census: Summands, entry: AnalysisSpec, minimum: int, *, judged: bool
    ) -> int | None:
        """Return `CensusOf.contributors`. Raises SumError if there are too few, unless the sites have consented."""
        try:
            return self._census.contributors(census, entry, minimum, judged=judged)
        except SumError as error:
            if not judged:
                raise
            if not await self._hides_objecting_sites(minimum):
                raise SumError(f"{error}; add sites, or ask all sites to set showOwnSums") from error
        return self._census.contributors(census, entry, 1, judged=True)

    async def _hides_objecting_sites(self, minimum: int) -> bool:
        """Return whether masks hide the sites without showOwnSums, even if the sums of all other sites are known.

        This must hold for every analysis, because those that leave out consenting sites can be subtracted from others.
        """
        if _has_aggregator(await self._sites()):
            return False
        contributors = self.rounds.sums[_CENSUS].contributors
        objecting = await self.rounds.total(_OBJECTING, self._census.shape, Quorum(contributors, len(contributors)))
        try:
            for entry in self._entries.values():
                self._census.contributors(objecting, entry, minimum, judged=True)
        except SumError:
            return False
        return True

    @property
    def _missing_contributors(self) -> Set[str]:
        """The contributors of the census that are not connected now."""
        return self.rounds.sums[_CENSUS].contributors - self.rounds.present

    async def _save(self, question: str, stored: StoredSum) -> None:
        """Store the census, with the warnings that follow from it. The totals of other questions are not stored."""
        if question == _CENSUS:
            self._warn_of_absent(WarningReason.ANALYSES_INCOMPLETE, "analyses", stored.contributors)
            if self._repeated_rows:
                self._warnings.add(Fault.ROWS_REPEATED, self._repeated_rows)
            await self._warnings.save()
            await self._store_thread.run(lambda store: store.analyses.write_census(self._declaration, stored))

    def _withdraw_earlier_warnings(self) -> None:
        """Withdraw the warnings about earlier results. After a change of the spec, all results are computed again, and
        must not repeat what applied to the old ones."""
        for warning in self._warnings:
            if warning.reason in (*_OF_ALL_RESULTS, _EARLIER_SUMMARY):
                self._warnings.withdraw(warning.reason, warning.learner)

    @property
    def _repeated_rows(self) -> str:
        """Says which learners read the same file; empty if none do. In a group, the parent has checked that."""
        if not self._sharing or self._plan().on_request:
            return ""
        return (
            f"several learners have the same parameter data (in {listed(self._sharing)}); if that is one file, its "
            "rows count several times, so intervals are too narrow and minCount hides too little; give each file to "
            "one group with one learner"
        )

    def _conclusion(self) -> m.Concluded:
        """Return the end of a federation in which each analysis has a result."""
        without_estimates = self.document.without_estimates()
        if without_estimates:
            causes = [f"{name}: {_cause(self.document.root[name])}" for name in without_estimates]
            problem = f"no estimates for {'; '.join(shortened(causes, 3))}. Correct spec.analyses, and resume"
            if stop := check(Fault.ESTIMATES_MISSING, problem, self._accept):
                return m.Concluded(False, RunReason.ANALYSIS_FAILED, stop.message, stop.fault)

        count = len(self._entries)
        noun = "analysis" if count == 1 else "analyses"
        learners = plural(len(self.rounds.sums[_CENSUS].contributors), "learner")
        message = f"{count} {noun} of the tables of {learners}"
        if without_estimates:
            message += f"; no estimates for {listed(without_estimates)}"
        with_problems = [name for name, result in self.document.root.items() if result.problems]
        if with_problems:
            message += f"; read the problems of {listed(with_problems)} in the results"
        if differences := list(small_differences(self.document.root)):
            pairs = [f"{', '.join(each.others)} and {each.analysis}" for each in differences]
            message += f"; {ProblemReason.SMALL_DIFFERENCE}: {'; '.join(shortened(pairs, 3))}"
        return m.Concluded(True, RunReason.ANALYSES_COMPLETE, message)


def _cause(result: AnalysisResult) -> str:
    """Return the reasons of a result's problems, with the remedy if the study has to choose."""
    for problem in result.problems:
        if problem.reason is ProblemReason.SITES_CONFOUND:
            return problem.message
    return ", ".join(dict.fromkeys(problem.reason for problem in result.problems))


def _has_aggregator(sites: list[Learner]) -> bool:
    """Return whether a site is an aggregator. It only passes on its group's totals, so it cannot send what needs a
    single site's rows or consent."""
    return any(site.framework == AGGREGATOR for site in sites)
