"""The questions of analyses as they travel, and their answers as exact sums (`metisfl.wire.sums`).

The wide numbers of every answer begin with three of its own:

1. The sum of all its counts. Counts wrap around at 2³², and this does not, so an overflow is noticed.
2. The number of the site's rows. Its total must stay the same in all steps.
3. The number of rows that the analysis uses, which the gate of a site compares with its policy. In the census, it is
   the number of all rows.
"""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from itertools import combinations, islice
from typing import Annotated, Any, Literal, NamedTuple, Self

import numpy as np
from numpy.typing import ArrayLike, NDArray
from pydantic import BaseModel, ConfigDict, Field, TypeAdapter

from metisfl.api.flow import Exclusion
from metisfl.disclosure.sites import KEYS, OWN_ESTIMATES, OWN_PREFIX, PREFIX, own_slot
from metisfl.extensions.analysis import AnalysisError, Arrays, Question
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.derived import recipe_of
from metisfl.spec.fields import ObjectName
from metisfl.spec.table import ColumnSpec, TableSpec
from metisfl.tables import flow
from metisfl.wire.limits import MAX_MESSAGE_BYTES
from metisfl.wire.sums import MAX_COUNT, Shape, SumError, Summands
from metisfl_analyses.built_in import COUNTS_CELLS, MIN_SITES
from metisfl_analyses.coverage import Coverage

MAX_STEPS = 10_000
"""The most steps that one analysis can take."""

_HEADER = 3
_FRACTION_BITS = 180
_LARGEST = 1e60
"""The bound on the magnitude of a float, so that the total of 1,000 sites still fits into a wide number."""

_MAX_BYTES = MAX_MESSAGE_BYTES - 4096
"""The largest size of a question or an answer. The rest of a message is for its other fields."""

_Dimensions = Annotated[tuple[Annotated[int, Field(ge=0, le=_MAX_BYTES)], ...], Field(max_length=8)]


class Sizes(NamedTuple):
    """The rows behind an answer or a total."""

    rows: int
    used: int

    @classmethod
    def of(cls, summands: Summands) -> Sizes:
        return cls(*summands.wide[1:_HEADER])


def _summands(sizes: Sizes, wide: Iterable[int], counts: NDArray[np.int64]) -> Summands:
    """Return an answer or a total whose wide numbers begin with the header: the sum of the counts, and the sizes."""
    return Summands((int(counts.sum()), *sizes, *wide), counts)


def _check_total(total: Summands) -> None:
    """Raise SumError if a count of the total has overflowed."""
    if total.wide[0] != total.counts.sum():
        raise SumError(f"a total of counts has reached {MAX_COUNT}; send such numbers as floats")


class _Model(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid", ser_json_bytes="base64", val_json_bytes="base64")

    def to_json(self) -> str:
        return self.model_dump_json(exclude_none=True)


class Census(_Model):
    """The first question, whose contributors are those of all steps. It counts sites, because masks do not hide the
    values of a site to which the others add zeros.

    Its counts are flags: for each analysis, whether the site has rows for it; for each column that an analysis reads,
    whether the site has values, and with masks the value if the site has only one. A number is 0 or something else.
    The flags of columns are repeated for the rows of each `where` of an analysis. For each pair of these, a flag says
    whether the site's rows differ. The last counts are those of excluded rows (`metisfl.tables.flow`).
    """

    kind: Literal["Census"] = "Census"

    objecting: bool | None = None
    """Asks only the sites that have not consented to their own sums being shown, while the others add zeros. It is
    asked later, and only if an analysis has too few sites. The answers are those of `CensusOf.only_presence`."""

    @staticmethod
    def abstention(answer: Summands) -> Summands:
        """Return the answer with which a consenting site takes part in the census of objecting sites."""
        return _summands(Sizes.of(answer), (), np.zeros_like(answer.counts))


class _Flags(NamedTuple):
    has_values: int
    only_value: NDArray[np.int64]


class CensusOf:
    """Builds and reads the census of a study: its first query, which counts the sites that have rows and values."""

    def __init__(self, analyses: list[AnalysisSpec], table: TableSpec) -> None:
        columns_read = {(entry.where, name) for entry in analyses for name in entry.reads(table)}
        self._names = [entry.name for entry in analyses]
        self._table = table
        recipe = recipe_of(table)
        self.wheres = list(dict.fromkeys(entry.where for entry in analyses))
        """The different criteria of the analyses, with None for those that have none."""
        self._columns = [
            (where, column) for where in self.wheres for column in table.columns if (where, column.name) in columns_read
        ]
        self._pairs = list(combinations(self.wheres, 2))
        self._criteria = {None: recipe.criteria} | {
            where: recipe.criteria_of(where) for where in filter(None, self.wheres)
        }

        # The positions among the counts at which the flags of the pairs and the counts of excluded rows begin.
        self._pairs_at = len(analyses) + sum(1 + _width(column) for _, column in self._columns)
        self._flow_at = self._pairs_at + len(self._pairs)
        self.shape = Shape(_HEADER, self._flow_at + sum(map(flow.size, self._criteria.values())))

    def answer(
        self,
        columns: Mapping[str, NDArray[np.float64]],
        has_rows: list[bool],
        *,
        masked: bool,
        selected: Mapping[str, NDArray[np.bool_]] | None = None,
        excluded: Sequence[int] = (),
    ) -> Summands:
        """Return a site's answer.

        `columns` is as in `Rows`. `has_rows` has a flag for each analysis. `selected` has the rows of `columns` that
        meet each of `wheres`. `excluded` has `flow.counts` for `spec.where`, and then for each of `wheres`.
        """
        flags = list(has_rows)
        rows = len(next(iter(columns.values())))
        rows_by_where = {}
        for where in self.wheres:
            rows_by_where[where] = np.ones(rows, np.bool_) if where is None else (selected or {})[where]

        for where, column in self._columns:
            values = columns[column.name][rows_by_where[where] & ~np.isnan(columns[column.name])]
            only_value = None
            if masked and len(values) > 0 and values.min() == values.max():
                only_value = int(values[0] != 0 if column.is_number else values[0])
            flags.append(len(values) > 0)
            flags.extend(index == only_value for index in range(_width(column)))

        if masked:
            flags += [not np.array_equal(rows_by_where[one], rows_by_where[other]) for one, other in self._pairs]
        else:
            # No policy allows these flags without masks, so they only repeat what the counts of excluded rows say.
            sizes = {where: counts[::2].sum() for where, counts in self._by_criteria(excluded).items()} | {None: 0}
            flags += [sizes[one] != sizes[other] for one, other in self._pairs]
        return _summands(Sizes(rows, rows), (), np.array([*flags, *excluded], np.int64))

    def only_presence(self, answer: Summands) -> Summands:
        """Return an answer without its columns' only values and its excluded rows, for a census that few sites may
        answer."""
        counts = answer.counts.copy()
        position = len(self._names)
        for _, column in self._columns:
            counts[position + 1 : position + 1 + _width(column)] = 0
            position += 1 + _width(column)
        counts[self._flow_at :] = 0
        return _summands(Sizes.of(answer), (), counts)

    def as_one_site(self, total: Summands) -> Summands:
        """Convert the total of a group into the answer of its aggregator, in which the whole group counts as one
        site.
        """
        flags = (total.counts[: len(self._names)] > 0).tolist()
        for with_values, by_only_value in self._flags(total).values():
            is_only_value_of_group = (by_only_value == with_values) & (by_only_value > 0)
            flags += [with_values > 0, *is_only_value_of_group]
        flags += [*(total.counts[self._pairs_at : self._flow_at] > 0), *total.counts[self._flow_at :]]
        return _summands(Sizes.of(total), (), np.array(flags, np.int64))

    def contributors(self, total: Summands, entry: AnalysisSpec, minimum: int, *, judged: bool = False) -> int | None:
        """Return the smallest number of sites behind any of the analysis's sums, or None if no site has values.

        Raises SumError if masks, which need `minimum` sites, would not hide a site's sums. `judged`: the analysis
        counts the sites behind each value itself.
        """
        flags = self._flags(total)
        sites_with = {"rows for it": self.has_rows(total, entry)}
        for name in entry.reads(self._table):
            with_values, sites_by_only_value = flags[entry.where, name]
            sites_with[f"values in column '{name}'"] = with_values
            all_have_one_value = sites_by_only_value.sum() == with_values
            value_identifies_sites = all_have_one_value and (sites_by_only_value > 0).sum() > 1
            if value_identifies_sites and not judged and sites_by_only_value[sites_by_only_value > 0].min() < minimum:
                raise SumError(
                    f"column '{name}' has one value at each site, so the totals would reveal the sums of single sites "
                    "despite their masks; leave it out"
                )

        for what, count in sites_with.items():
            if 0 < count < minimum:
                raise SumError(
                    f"fewer than minContributors ({minimum}) sites have {what}, so masks would not hide them"
                )

        for (earlier, later), count in zip(self._pairs, total.counts[self._pairs_at : self._flow_at], strict=True):
            if later == entry.where and 0 < count < minimum:
                other = "without where" if earlier is None else f"with where {earlier!r}"
                raise SumError(
                    f"its rows differ from those of the analysis {other} at fewer than minContributors ({minimum}) "
                    "sites, so the difference of their totals would reveal these sites' sums despite their masks"
                )
        return min(filter(None, sites_with.values()), default=None)

    def excluded(self, total: Summands, entry: AnalysisSpec) -> list[Exclusion]:
        """Return how many rows each criterion has excluded from an analysis.

        Small counts of the study's criteria are merged separately from those of the analysis's own, so that all results
        agree on them.
        """
        exclusions = []
        for where, counts in self._by_criteria(total.counts[self._flow_at :]).items():
            if where in (None, entry.where):
                exclusions += flow.exclusions(self._criteria[where], counts, self._table.min_count)
        return exclusions

    def _by_criteria(self, excluded: ArrayLike) -> dict[str | None, NDArray[np.int64]]:
        """Split the counts of excluded rows into those of each `where`. The key None has those of `spec.where`."""
        ends = np.cumsum([flow.size(criteria) for criteria in self._criteria.values()])
        return dict(zip(self._criteria, np.split(np.asarray(excluded, np.int64), ends[:-1]), strict=True))

    def has_rows(self, total: Summands, entry: AnalysisSpec) -> int:
        """How many of the sites behind a total, or behind one answer, have rows for the analysis."""
        return int(total.counts[self._names.index(entry.name)])

    def coverage(self, total: Summands, entry: AnalysisSpec, contributors: int) -> Coverage:
        """Return how many sites have rows for an analysis, and which of its columns are missing or constant at some."""
        flags = self._flags(total)
        sites = self.has_rows(total, entry)
        lacking = [name for name in entry.reads(self._table) if flags[entry.where, name].has_values < contributors]
        # A site without complete or selected rows reports no value in any column, which tells nothing about the cause.
        if self._table.has_complete_rows or entry.where or self._criteria[None]:
            lacking = []
        constant = [name for name in entry.reads(self._table) if flags[entry.where, name].only_value.any()]
        if self._selects_sites(total, entry, contributors - sites):
            contributors = sites
        elif entry.where is not None and self._divides_sites(total, entry.where, contributors):
            contributors = self._selected_sites(total, entry.where)
        return Coverage(contributors, sites, lacking, constant if entry.entrypoint else [])

    def _selects_sites(self, total: Summands, entry: AnalysisSpec, unused: int) -> bool:
        """Return whether the analysis's `where` leaves out the `unused` sites on purpose, as `centre != 'a'` does.

        It must read only categories, because a limit on a number may exclude a site that uses another unit. It must
        also keep all rows of the other sites.
        """
        if entry.where is None:
            return False
        categories = {column.name for column in self._table.columns if column.values}
        read = {name for criterion in self._criteria[entry.where] for name in criterion.columns}
        flags = self._flags(total)
        with_values = max((flags[entry.where, name].has_values for name in entry.reads(self._table)), default=0)
        return (
            read <= categories
            and self._differing_sites(total, None, entry.where) == unused
            and with_values == self.has_rows(total, entry)
            and not any(exclusion.undecided for exclusion in self.excluded(total, entry))
        )

    def _divides_sites(self, total: Summands, where: str, contributors: int) -> bool:
        """Return whether `where` and those of other analyses each select their own sites, and together all of them.

        This is how a study is split into development and validation sites.
        """
        parts = {where: self._selected_sites(total, where)}
        for other in filter(None, self.wheres):
            sites = self._selected_sites(total, other)
            # Two criteria have no site in common if their rows differ at as many sites as both have together.
            if all(self._differing_sites(total, part, other) == count + sites for part, count in parts.items()):
                parts[other] = sites
        return parts[where] > 0 and sum(parts.values()) == contributors

    def _selected_sites(self, total: Summands, where: str) -> int:
        """Return the number of sites that have values in the rows which `where` selects."""
        return max((flags.has_values for (its, _), flags in self._flags(total).items() if its == where), default=0)

    def _differing_sites(self, total: Summands, one: str | None, other: str) -> int | None:
        """Return the number of sites at which two of `wheres` select different rows, or None if they are no pair."""
        counts = total.counts[self._pairs_at : self._flow_at].tolist()
        return dict(zip(map(frozenset, self._pairs), counts, strict=True)).get(frozenset((one, other)))

    def _flags(self, total: Summands) -> dict[tuple[str | None, str], _Flags]:
        """Return the flags of each column in a total, by the `where` of the rows and the column's name."""
        counts = iter(total.counts[len(self._names) :].tolist())
        return {
            (where, column.name): _Flags(next(counts), np.fromiter(counts, np.int64, _width(column)))
            for where, column in self._columns
        }


def _width(column: ColumnSpec) -> int:
    """Return the number of values that the census tells apart. A numeric column has two: 0, and anything else."""
    return len(column.values or "01")


class _Array(_Model):
    dtype: Annotated[str, Field(pattern=r"^(\|b1|\|[iu]1|<[iuf][248])$")]
    shape: _Dimensions
    data: bytes

    @classmethod
    def of(cls, array: NDArray[Any]) -> Self:
        array = array.astype(array.dtype.newbyteorder("<"), copy=False)
        return cls(dtype=array.dtype.str, shape=array.shape, data=array.tobytes())


class _Part(_Model):
    """An array of the answer."""

    counts: bool
    shape: _Dimensions

    @classmethod
    def of(cls, name: str, array: NDArray[Any]) -> Self:
        if array.dtype.kind not in "biuf":
            raise AnalysisError(f"an answer holds arrays of numbers, and '{name}' has the type {array.dtype}")
        return cls(counts=array.dtype.kind != "f", shape=array.shape)

    @property
    def size(self) -> int:
        return math.prod(self.shape)


class Step(_Model):
    """A question of an analysis. It describes the answer, so aggregators need no code of the analysis."""

    kind: Literal["Step"] = "Step"
    analysis: ObjectName
    step: Annotated[int, Field(ge=1, le=MAX_STEPS)]
    contributors: int | None = None
    """With masks: see `CensusOf.contributors`."""

    parts: dict[str, _Part]
    arrays: dict[str, _Array]

    @classmethod
    def of(cls, analysis: str, step: int, question: Question, empty: Mapping[str, ArrayLike]) -> Self:
        """Build a step. `empty` is the answer of a site without rows. Raises ValueError past a limit."""
        if step > MAX_STEPS:
            raise AnalysisError(f"there is no result after {MAX_STEPS} steps")
        parts = {name: _Part.of(name, np.asarray(values)) for name, values in sorted(empty.items())}
        arrays = {name: _Array.of(array) for name, array in question.items()}
        new_step = cls(analysis=analysis, step=step, parts=parts, arrays=arrays)
        for what, size in (("question", len(new_step.to_json().encode())), ("answer", 4 * new_step.shape.words)):
            if size > _MAX_BYTES:
                raise AnalysisError(f"the {what} of step {step} has {size} bytes, and a message holds {_MAX_BYTES}")
        return new_step

    @property
    def question(self) -> Question:
        """The question that this step carries. Raises ValueError."""
        arrays = self.arrays.items()
        return Question(**{name: np.frombuffer(array.data, array.dtype).reshape(array.shape) for name, array in arrays})

    @property
    def counts_cells(self) -> bool:
        """Whether the question has the key COUNTS_CELLS."""
        return COUNTS_CELLS in self.arrays

    def lacks_rules(self, entry: AnalysisSpec) -> bool:
        """Return whether this step of `entry` is that of a built-in analysis, but lacks the key MIN_SITES."""
        return entry.entrypoint is None and MIN_SITES not in self.arrays

    @property
    def shape(self) -> Shape:
        floats = sum(part.size for part in self.parts.values() if not part.counts)
        counts = sum(part.size for part in self.parts.values() if part.counts)
        return Shape(_HEADER + floats, counts)

    def answer(self, contribution: Mapping[str, ArrayLike], sizes: Sizes) -> Summands:
        """Encode a site's arrays. Raises AnalysisError unless they are those that the controller expects."""
        if contribution.keys() != self.parts.keys():
            raise AnalysisError("the arrays of the answer have other names than the controller expects")
        floats = list[float]()
        counts = [np.zeros(0, np.int64)]
        for name, part in self.parts.items():
            values = np.asarray(contribution[name])
            actual = _Part.of(name, values)
            if actual.shape != part.shape or (part.counts and not actual.counts):
                raise AnalysisError(f"'{name}' has another shape or type than without rows, or than at the controller")
            if part.counts:
                if not 0 <= values.min(initial=0) <= int(values.max(initial=0)) < MAX_COUNT:
                    raise AnalysisError(f"'{name}' has integers that are not from 0 to below 2³⁰; send them as floats")
                counts.append(values.astype(np.int64, copy=False).ravel())
            else:
                values = values.astype(np.float64)
                if not (np.abs(values) < _LARGEST).all():
                    raise AnalysisError(f"'{name}' has a value that is not finite, or beyond ±{_LARGEST:g}")
                floats += values.ravel().tolist()
        wide = (round(math.ldexp(number, _FRACTION_BITS)) for number in floats)
        return _summands(sizes, wide, np.concatenate(counts))

    def with_sites(self, answer: Summands, change: Callable[[NDArray[Any]], NDArray[Any]]) -> Summands:
        """Return the answer with `change` applied to each array that counts sites (`metisfl.disclosure.sites`)."""
        names = [name for name, part in self.parts.items() if name.startswith(PREFIX) and part.shape[:1] == (2,)]
        if MIN_SITES not in self.arrays or not names:
            return answer
        arrays = self.totals(answer)
        return self.answer({**arrays, **{name: change(arrays[name]) for name in names}}, Sizes.of(answer))

    def with_own_slot(self, answer: Summands, consenting_learner: str | None) -> Summands:
        """Return the answer with `own_slot` applied to each array that has figures of a single site."""
        names = [name for name in self.parts if name.startswith(OWN_PREFIX)]
        if KEYS not in self.arrays or not names:
            return answer
        arrays = self.totals(answer)
        keys = self.question[KEYS]
        released = {name: own_slot(arrays[name], keys, consenting_learner) for name in names}
        return self.answer({**arrays, **released}, Sizes.of(answer))

    def own_estimates(self, answer: Summands) -> int:
        """Return the number of terms for which an answer has the site's own estimate."""
        if OWN_ESTIMATES not in self.parts:
            return 0
        return len(set(np.atleast_1d(self.totals(answer)[OWN_ESTIMATES]).nonzero()[-1]))

    def totals(self, total: Summands) -> Arrays:
        """Decode a total. Floats are rounded once, so the order of the sites does not matter. Raises SumError."""
        _check_total(total)
        floats = (number / (1 << _FRACTION_BITS) for number in islice(total.wide, _HEADER, None))
        arrays = dict[str, NDArray[Any]]()
        start = 0
        for name, part in self.parts.items():
            if part.counts:
                arrays[name] = total.counts[start : start + part.size].reshape(part.shape)
                start += part.size
            else:
                arrays[name] = np.fromiter(floats, np.float64, part.size).reshape(part.shape)
        return arrays


Asked = Annotated[Census | Step, Field(discriminator="kind")]

_ASKED: TypeAdapter[Asked] = TypeAdapter(Asked)


@lru_cache(maxsize=1)
def read_asked(text: str | bytes) -> Asked:
    """Parse a census or a step from JSON.

    Raises ValueError.

    The last result is cached, because a site reads the same query before, while and after it answers.
    """
    return _ASKED.validate_json(text)
