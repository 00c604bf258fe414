"""Collects the statistics of `spec.table` before version 0. Learners only become ready once they have them."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from itertools import compress

from metisfl.api.reasons import RunReason
from metisfl.api.statistics import StatisticsDocument
from metisfl.api.warnings import WarningReason
from metisfl.disclosure.persons import least_rows
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec.derived import recipe_of
from metisfl.spec.table import MAX_COLUMNS, StatisticsMode, TableSpec
from metisfl.tables.batches import by_batch, columns_of, in_batches, joined
from metisfl.tables.kept_scaling import with_scaling_of
from metisfl.tables.preparation import Preparation
from metisfl.tables.private_statistics import PrivateQuestion
from metisfl.tables.quantiles import QuantileSearch
from metisfl.tables.questions import (
    BucketCounts,
    Excluded,
    Histograms,
    Moments,
    Presence,
    Question,
    Ranges,
    RowsOfPersons,
    ValuePresence,
)
from metisfl.tables.rarities import rarities_of
from metisfl.tables.statistics import cells_of, statistics_of
from metisfl.text import listed, plural
from metisfl.wire.sums import MAX_COUNT, SumError, Summands
from metisfl_controller.conductor.learners.task_messages import stop_message
from metisfl_controller.conductor.tables.private_statistics import PrivateStatistics
from metisfl_controller.conductor.tables.splits import Splits
from metisfl_controller.conductor.tables.sums.host import Services, SumsHost
from metisfl_controller.conductor.tables.sums.rounds import NO_QUORUM, Quorum
from metisfl_controller.rounds import messages as m
from metisfl_controller.state.statistics import StoredSum

_CONTENTS = {"Moments": "statistics", "Histograms": "histograms and quantiles", "PrivateMeans": "statistics"}
"""What the statistics lack of a learner that is absent from the sum of each of these questions."""


class Statistics(SumsHost[Question]):
    """Collects and stores the statistics of a federation's table.

    In a group, the aggregator asks for the sums, and passes on the statistics of the parent federation.
    """

    _keeps_requested = True  # The aggregator asks for the moments before each answer.

    def __init__(self, table: TableSpec, services: Services, private: PrivateStatistics | None) -> None:
        super().__init__(services)
        self._checkpoints = services.checkpoints
        self._private = private
        self.table = table
        self.document: StatisticsDocument | None = None
        self.splits = Splits(services.store_thread, services.warnings)
        self._json = ""
        self._trained: Preparation | None = None
        # Exact statistics of an earlier federation must not pass for private ones.
        self._declaration = table.model_dump_json(
            include={
                "columns",
                "recipe",
                "target",
                "person",
                "missing_indicators",
                "statistics" if private else "min_count",
            },
            exclude_none=True,
        )

    @property
    def pending(self) -> bool:
        return self.table.has_statistics and self.document is None

    @property
    def for_join(self) -> str:
        """The value of JoinResponse.statistics, as JSON.

        It is empty in a federation without training, whose learners get the statistics when it ends.
        """
        return "" if self.table.statistics is StatisticsMode.ONLY else self._json

    @property
    def progress(self) -> str:
        return f"collecting statistics: {self._attendance}"

    def last_task(self) -> pb.SumTask | None:
        if (outcome := self._results.outcome) is not None:
            return pb.SumTask(end=pb.SumsEnd(statistics=self._json, stop=stop_message(outcome).reason))
        if self.for_join or not self.table.has_statistics:
            return pb.SumTask(end=pb.SumsEnd())
        return None

    async def start(self) -> None:
        """Load the statistics of an earlier controller, or begin to collect them. Raises StateError."""
        await self.splits.start(self.table.person, has_ended=self._results.outcome is not None)
        stored_json = await self._store_thread.run(lambda store: store.statistics.statistics(self._declaration))
        self.rounds.sums = await self._store_thread.run(lambda store: store.statistics.sums(self._declaration))

        document = None
        if stored_json and self.table.has_statistics:
            document = StatisticsDocument.model_validate_json(stored_json)
        self._use(document)

        if self.pending:
            self._begin(self._collect)
        else:
            self._conclude()

    async def _group_total(self, question: Question) -> Summands | None:
        try:
            return await self._total(question)
        except SumError as error:
            self._fail(error)
            return None

    async def _collect(self) -> None:
        """Ask the learners all questions about their tables. Then commit the statistics, or fail the run."""
        table = self.table
        try:
            if self._private is not None:
                await self.commit(await self._private.collect(self._total))
                return

            # Learners can only drop out of later sums, so the first one has the persons of all of them.
            table = table.model_copy(update={"min_count": await self._least_rows()})

            # Each question depends on the answers to the earlier ones: moments, histograms, and then quantiles.
            totals = Moments().totals(table, await self._total(Moments()))
            # A site may have restarted with another table since the columns were counted.
            totals = totals.with_at_least(self._plan().min_contributors or 0)
            rare_values, missing_at_few_sites = await self._values_of_few_sites()

            columns_by_batch = {name: totals.columns[name] for name in by_batch(table)}
            histograms = Histograms.after(replace(totals, columns=columns_by_batch))
            cells = histograms.totals(await self._batched_total(histograms)) if histograms.grids else {}

            search = QuantileSearch.after(histograms, cells, table.min_count)
            while (ranges := search.question) is not None:
                search.add(ranges, await self._batched_total(ranges))

            narrower = search.narrower(histograms)
            narrow_cells = cells_of(narrower, await self._batched_total(narrower)) if narrower.grids else {}
            excluded = Excluded().totals(self.table, await self._total(Excluded())) if recipe_of(table).where else []
            rarities = None
            if table.counts_buckets:
                rarities = rarities_of(await self._total(BucketCounts()), self.table.min_count)
        except SumError as error:
            self._fail(error)
        else:
            # This takes seconds for a wide table, during which the learners' calls must still be answered.
            document = await asyncio.to_thread(
                statistics_of, table, totals, histograms, cells, search.shared, rare_values, narrow_cells
            )
            document = document.with_indicators(document.indicated - missing_at_few_sites)
            await self.commit(document.model_copy(update={"excluded": excluded, "rarities": rarities}))

    async def _least_rows(self) -> int:
        """Return the smallest number of rows that is certain to cover `minCount` persons. Raises SumError."""
        min_count = self.table.min_count
        if self.table.person is None or min_count == 1:
            return min_count
        total = await self._total(RowsOfPersons())
        return least_rows(total.counts, min_count)

    async def _values_of_few_sites(self) -> tuple[dict[str, list[bool]], set[str]]:
        """Return, for each column, which of its values too few sites have, and the numbers that too few sites miss.

        The statistics merge or round these values, so that they do not reveal one site's sums. The results are empty
        without masks. Raises SumError.
        """
        minimum = self._plan().min_contributors
        if not minimum:
            return {}, set()
        question = ValuePresence()
        total = await self._total(question)
        rare_values = question.of_few_sites(self.table, total, minimum)
        if names := _columns_to_warn_of(self.table, rare_values):
            effect = "merge these with others"
            if any(column.values is None and column.name in names for column in self.table.columns):
                effect += ", or have only the magnitude of a numeric column, so that training scales it coarsely"
            self._warnings.add(
                WarningReason.VALUES_MERGED,
                f"fewer than minContributors ({minimum}) sites have some values of "
                f"{listed([repr(name) for name in names])}, so the statistics {effect}; these sites "
                "can consent with showOwnSums in their policies",
            )
        return rare_values, question.missing_at_few_sites(self.table, total, minimum)

    async def _batched_total(self, question: Histograms | Ranges) -> Summands:
        """Return the sum of the learners' answers, asking for one batch of columns at a time. Raises SumError."""
        return joined([await self._total(batch) for batch in in_batches(question, self.table)])

    async def _total(self, question: Question) -> Summands:
        """Return the sum of the learners' answers. With masks, columns that too few learners have are left out. Raises
        SumError."""
        async with self._summing:
            question, quorum = await self._without_rare_columns(question)
            total = await self._sum(question, quorum)

        reason = WarningReason.STATISTICS_INCOMPLETE
        content_in_words = _CONTENTS.get(question.kind)
        if content_in_words and self._warnings.get(reason, "") is None:
            self._warn_of_absent(reason, content_in_words, self.rounds.sums[question.to_json()].contributors)
        await self._warnings.save()
        return total

    async def _without_rare_columns(self, question: Question) -> tuple[Question, Quorum]:
        """Restrict a question to the columns that enough learners have, and return it with the quorum for its sum.

        The question stays as it is without masks, or with noise.
        """
        minimum = self._plan().min_contributors
        # With noise, every learner adds to every column, and whether it has values would be an exact answer.
        if isinstance(question, PrivateQuestion) or not minimum:
            return question, NO_QUORUM

        presence = Presence()
        learners_per_column = presence.totals(self.table, await self._sum(presence))
        common_columns = {name: count for name, count in learners_per_column.items() if count >= minimum}
        restricted = question.among(common_columns)
        if len(common_columns) > MAX_COLUMNS and (batch := columns_of(question)):
            # Sites record each question, which must not repeat all columns of a wide table.
            restricted = restricted.among({name: common_columns[name] for name in batch if name in common_columns})

        if next(iter(self.rounds.sums)) != presence.to_json():
            # A run with release 0.2 has stored sums whose columns were not counted. They are taken again, and the
            # difference would reveal a learner that is lost.
            everyone = {learner for stored in self.rounds.sums.values() for learner in stored.contributors}
            return restricted, Quorum(everyone, len(everyone))

        # Each learner that is lost may be one of the few that have a column.
        may_be_lost = min(common_columns.values(), default=MAX_COUNT) - minimum
        counted_learners = self.rounds.sums[presence.to_json()].contributors
        return restricted, Quorum(counted_learners, len(counted_learners) - may_be_lost)

    async def _sum(self, question: Question, quorum: Quorum = NO_QUORUM) -> Summands:
        """Return the total of a question, and log who has answered a new one. Raises SumError."""
        question_json = question.to_json()
        is_new = question_json not in self.rounds.sums
        total = await self.rounds.total(question_json, question.shape(self.table), quorum)
        if is_new:
            contributors = self.rounds.sums[question_json].contributors
            self._log.info("query for %s answered by %s", question.kind, plural(len(contributors), "learner"))
        return total

    def _fail(self, error: Exception) -> None:
        self._connections.handle(m.Concluded(False, RunReason.STATISTICS_FAILED, f"no statistics: {error}"))

    async def commit(self, document: StatisticsDocument) -> None:
        """Store the statistics, and use them from now on. Raises StateError."""
        if document == self.document:
            return
        ignored: list[str] = []
        if self.table.statistics is not StatisticsMode.ONLY:
            try:
                ignored = Preparation.of(self.table, document).ignored
            except ValueError as error:
                self._fail(error)
                return

        # The sums that an aggregator has requested are no longer needed.
        while self._requested:
            _, pending_request = self._requested.popitem()
            pending_request.cancel()

        self._warn_of_left_out(document, ignored)
        await self._warnings.save()
        await self._store_thread.run(lambda store: store.statistics.commit(self._declaration, document.for_learners()))

        replaces_earlier_statistics = self.document is not None
        self._use(document)
        self.rounds.sums = {}
        self._log.info("statistics are known", extra={"learners": document.learners, "rows": document.rows})
        if replaces_earlier_statistics:
            self._connections.renew_all("the statistics have changed")
        self._conclude()

    def keep_scaling(self, model_preparation: str) -> None:
        """Scale the table as the model's file says, where that fits. Call this before learners join."""
        with suppress(ValueError):  # The model may have no preparation.
            self._trained = Preparation.model_validate_json(model_preparation)
        self._use(self.document)

    def _use(self, document: StatisticsDocument | None) -> None:
        """Make these the current statistics, and derive the table's preparation if the federation trains."""
        self.document = document
        if document is not None and self._trained is not None:
            document = with_scaling_of(self._trained, self.table, document)
        self._json = "" if document is None else document.for_learners()
        if not self.pending and self.table.statistics is not StatisticsMode.ONLY:
            self._checkpoints.take_preparation(Preparation.of(self.table, document).to_json())

    def _conclude(self) -> None:
        """End a federation that only collects statistics. In any other, end the learners' Sums calls."""
        if self.table.statistics is StatisticsMode.ONLY:
            assert self.document is not None
            message = (
                f"statistics of {plural(self.document.rows, 'row')} of {plural(self.document.learners, 'learner')}"
            )
            self._connections.handle(m.Concluded(True, RunReason.STATISTICS_COLLECTED, message))
        else:
            self._end_calls()

    def _warn_of_left_out(self, document: StatisticsDocument, ignored: list[str]) -> None:
        """Warn of the columns whose statistics do not include all learners. The model cannot use the `ignored` ones."""
        names = [column.name for column in document.columns if column.learners < document.learners]
        incomplete_columns = [f"'{name}'" for name in dict.fromkeys([*names, *ignored])]
        if incomplete_columns and not self._plan().on_request:
            minimum = self._plan().min_contributors
            rule = (
                f"; a column has no statistics unless minContributors ({minimum}) learners have it" if minimum else ""
            )
            if ignored:
                rule += f"; the model ignores {listed(map(repr, ignored))}, which cannot be scaled without statistics"
            self._warnings.add(
                WarningReason.VALUES_WITHHELD,
                f"some learners have fewer than table.minCount ({self.table.min_count}) values in a column, and are "
                f"not in its statistics: {listed(incomplete_columns)}{rule}",
            )

    async def _save(self, question: str, stored: StoredSum) -> None:
        await self._store_thread.run(lambda store: store.statistics.write_sum(self._declaration, question, stored))


def _columns_to_warn_of(table: TableSpec, rare_values: dict[str, list[bool]]) -> list[str]:
    """Return the columns in which a value apart from `other` is rare.

    `other` is meant for values that few sites have, and a warning about it would say that some site has one.
    """
    return [
        column.name
        for column in table.columns
        if column.name in rare_values
        and (column.values is None or list(compress(column.values, rare_values[column.name])) != [column.other])
    ]
