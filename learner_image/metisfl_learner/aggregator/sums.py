"""Passes the parent's questions for statistics and analyses to an aggregator's group, and returns its sums."""

from collections.abc import Callable

from metisfl.disclosure import sites
from metisfl.spec.derived import read_table, recipe_of
from metisfl.spec.studies import read_analyses
from metisfl.spec.table import TableSpec
from metisfl.tables.private_statistics import PrivateSize
from metisfl.tables.questions import Moments, Presence, Question, ValuePresence, read_question
from metisfl.wire.sums import Shape, Summands
from metisfl_analyses.sums import Census, CensusOf, Sizes, read_asked
from metisfl_learner.aggregator.group import Group, GroupError
from metisfl_learner.aggregator.warnings import forward_warnings
from metisfl_learner.tables.contribution import StatisticsNeeded


def pass_statistics(group: Group) -> None:
    """Pass the federation's table statistics on to the group, if they are known.

    Raises StatisticsNeeded if they must be collected first, and GroupError if the group fails.
    """
    tables = group.context.tables
    tables.is_used = True
    if tables.statistics:
        group.call(lambda: group.controller.replace_statistics(tables.statistics))
    elif tables.declaration and (table := read_table(tables.declaration)).has_statistics:
        raise StatisticsNeeded(GroupStatistics(group, table))


class _GroupSums:
    """The base class for an aggregator's `Contribution`, which answers with the sum of its group's answers."""

    rows: None = None

    def __init__(self, group: Group, request_sum: Callable[[str], bytes]) -> None:
        """Set up the requests to the group.

        `request_sum` waits a while for the group's answer to a question, and returns empty bytes if there is none yet.
        """
        self._group = group
        self._request_sum = request_sum

    def federation_ended(self, reason: str, statistics: str) -> None:
        controller = self._group.controller
        if statistics:
            self._group.call(lambda: controller.replace_statistics(statistics))
        self._group.end(reason)

    def _total(self, question: str, shape: Shape) -> Summands:
        """Ask the group a question until it has answered, and return the sum of its learners' answers."""
        total = b""
        while not total:
            total = self._call(lambda: self._request_sum(question))
        return Summands.from_bytes(total, shape)

    def _forward_warnings(self) -> None:
        forward_warnings(self._call(self._group.controller.federation).warnings, self._group.context.warnings)

    def _call[T](self, request: Callable[[], T]) -> T:
        """Send a request to the group. A GroupError is raised as ValueError, whose message is sent to the parent."""
        try:
            return self._group.call(request)
        except GroupError as error:
            raise ValueError(str(error)) from error


class GroupStatistics(_GroupSums):
    """Answers the parent's questions about table statistics with the sums of an aggregator's group."""

    def __init__(self, group: Group, table: TableSpec) -> None:
        super().__init__(group, group.controller.sum)
        self._table = table

    def count_rows(self) -> int:
        if self._table.is_private:
            return self._sum(PrivateSize()).wide[0]
        return Moments().totals(self._table, self._sum(Moments())).rows

    def answer(self, question: str) -> Summands:
        """Return the group's answer to a question about the statistics.

        The group's controller keeps its sum of the moments, so several answers can be derived from it. When the parent
        counts the sites that have a column, the whole group counts as one site.
        """
        asked = read_question(question)
        match asked:
            case Presence():
                columns = Moments().totals(self._table, self._sum(Moments())).columns
                counts = [column.count for column in columns.values()]
                if recipe_of(self._table).texts:  # The moments lack them.
                    counts += self._sum(Presence()).counts[len(counts) :].tolist()
                return asked.of(counts)
            case ValuePresence():
                return asked.of(self._table, Moments().totals(self._table, self._sum(Moments())))
            case Moments():
                return asked.part_of(self._table, self._sum(Moments()))
        return self._sum(asked)

    def _sum(self, question: Question) -> Summands:
        """Return the sum of the group's answers to a question, and pass the group's warnings on."""
        total = self._total(question.to_json(), question.shape(self._table))
        self._forward_warnings()
        return total


class GroupAnalyses(_GroupSums):
    """Answers the parent's questions for analyses with the sums of an aggregator's group."""

    def __init__(self, group: Group) -> None:
        super().__init__(group, group.controller.sum_of_analysis)
        tables = group.context.tables
        self._census = CensusOf(read_analyses(tables.analyses), read_table(tables.declaration))
        self._census_total: Summands | None = None

    def count_rows(self) -> int:
        return Sizes.of(self._group_census()).rows

    def answer(self, question: str) -> Summands:
        asked = read_asked(question)
        if isinstance(asked, Census):
            return self._census.as_one_site(self._group_census())
        total = self._total(question, asked.shape)
        self._forward_warnings()
        return asked.with_sites(total, sites.as_one_site)

    def _group_census(self) -> Summands:
        """Return the sum of the group's answers to the census. The group is asked only once."""
        if self._census_total is None:
            self._census_total = self._total(Census().to_json(), self._census.shape)
            self._forward_warnings()
        return self._census_total
