"""What the built-in analyses share: which rows they use, how they read columns, and which counts they show."""

import math
from abc import abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl import text
from metisfl.api.analyses import AnalysisResult, ColumnLabel, Problem, ProblemReason
from metisfl.disclosure import sites
from metisfl.disclosure.counts import approximate_total, is_small
from metisfl.extensions.analysis import Analysis, AnalysisError, Arrays, Question, Rows
from metisfl.spec.analyses import Errors
from metisfl.spec.table import ColumnSpec
from metisfl.tables.rescaled import Comparison

type Floats = NDArray[np.float64]
type Counts = NDArray[np.int64]

CODES = (0, 1, 2)
"""The values that are usual in a category which is declared as a number.

They are counted in the first step, so that a small count can end an analysis before any moment is summed.
`metisfl.disclosure` has the rules for arbitrary values.
"""

MIN_SITES = "min_sites"
"""The key under which a question has the minimum number of sites that must contribute to a sum.

The number is 1 without masks. A site refuses a question without the key.
"""

COUNTS_CELLS = "counts_cells"
"""The key that marks the questions of a regression if all sites have the capability ModelCells, and none is an
aggregator.

Without masks, they also need UnmaskedCells. A site with a policy has them only with `regressionDetails`, and its gate
refuses questions by this key. So without the key, a site must send no cells, deciles or Brier score, and no sums that
leave out a subgroup.
"""

LARGEST_VALUE = 1e20
"""The largest magnitude of a value, so that sums of squares fit into an answer."""


class RowReader(Analysis):
    """Reads the columns of an analysis from the rows that have a value in every `required` column.

    This is the only part of an analysis that the code for fitting needs.
    """

    also_required: Sequence[str] = ()
    """Further columns in which a row needs values: those of the propensity model, if the analysis has weights."""

    @property
    @abstractmethod
    def required(self) -> list[str]: ...

    @cached_property
    def declared(self) -> dict[str, ColumnSpec]:
        return {column.name: column for column in self.table.columns}

    @cached_property
    def variables(self) -> list[ColumnSpec]:
        """The declarations of the columns that the analysis names in `terms` or `columns`."""
        return [self.declared[name] for name in self.spec.variables(self.table)]

    @cached_property
    def groups(self) -> list[str]:
        return ["All"] if self.spec.by is None else self.declared[self.spec.by].values or []

    def used(self, rows: Rows) -> NDArray[np.bool_]:
        """Return a mask of the rows that the analysis sums over."""
        if "used" not in rows.cache:
            rows.cache["used"] = self._usable(rows)
        return np.asarray(rows.cache["used"])

    def complete(self, rows: Rows) -> NDArray[np.bool_]:
        """Return a mask of the rows that have a value in every required column."""
        return rows.complete(*self.required, *self.also_required)

    def _usable(self, rows: Rows) -> NDArray[np.bool_]:
        return self.complete(rows)

    def values(self, rows: Rows, name: str) -> Floats:
        """Return a column's values in the used rows.

        The caller must not change the array. Raises AnalysisError if a value exceeds LARGEST_VALUE.
        """
        used = self.used(rows)
        values = rows[name] if used.all() else rows[name][used]
        if (np.abs(values) > LARGEST_VALUE).any():
            raise AnalysisError(f"column '{name}' has values beyond ±{LARGEST_VALUE:g}; use a larger unit")
        return values

    def weights(self, rows: Rows) -> Floats:
        """Return the weights of the used rows, which are all 1 in an analysis without weights."""
        return np.ones(self.used(rows).sum()) if rows.weights is None else rows.weights

    def events(self, rows: Rows, name: str) -> Floats:
        """Return a binary column's values in the used rows. Raises AnalysisError if a value is neither 0 nor 1."""
        values = self.values(rows, name)
        if ((values != 0) & (values != 1)).any():
            raise AnalysisError(
                f"column '{name}' has other values than 0 and 1; recode it, or declare it as a category of two values, "
                "of which the second is the event"
            )
        return values

    def not_negative(self, rows: Rows, name: str) -> Floats:
        """Return a column's values in the used rows. Raises AnalysisError if a value is negative."""
        values = self.values(rows, name)
        if (values < 0).any():
            raise AnalysisError(f"column '{name}' has negative values; if they mean 'missing', leave these cells empty")
        return values

    def times(self, rows: Rows) -> Floats:
        """The times of the used rows, without the rounding errors of the arithmetic that has produced them.

        60.4 - 60.1 is not 0.3 in binary. It would fall into another cell of time, and not be tied with 0.3. Times keep
        ten significant digits, or all digits before the point.
        """
        times = self.not_negative(rows, named(self.spec.time))
        magnitudes = np.floor(np.log10(np.maximum(times, 1e-3)))
        factors = 10.0 ** np.maximum(9 - magnitudes, 0)
        return np.asarray(np.round(times * factors) / factors)

    def group_of(self, rows: Rows) -> NDArray[np.intp]:
        """Return the group of each used row, as an index into `groups`."""
        by = self.spec.by
        if by is None:
            return np.zeros(self.used(rows).sum(), np.intp)
        return self.values(rows, by).astype(np.intp)

    def left_out(self, rows: Rows) -> int:
        """Return the number of the site's rows that are not used because they lack a value."""
        return int((~self.complete(rows)).sum()) + rows.incomplete

    def event_values(self, name: str | None) -> dict[str, str]:
        """Return the result fields that name the event and the reference value of the binary column `name`.

        The column's second declared value is the event.
        """
        if name is None:
            return {}
        reference, event = self.declared[name].values or "01"
        return {"event_value": event, "event_reference": reference}


class BuiltIn(RowReader):
    """An analysis that applies the rules on disclosure.

    It has three parts. *Admit* decides from the first sums what may be computed, because sites see each question.
    *Fit* has the mathematics. *Result* builds the team's result, and withholds numbers. Only the first and the last
    know thresholds.
    """

    def first(self) -> Question:
        return Question()

    def group_names(self, chosen: NDArray[np.bool_]) -> list[str]:
        """Return the names of the groups that a mask of shape (groups,) chooses."""
        return [self.groups[index] for index in np.flatnonzero(chosen)]

    def first_after(self, results: Mapping[str, AnalysisResult]) -> Question:
        """Return the first question, for an analysis that may depend on the results of earlier ones."""
        return self.first()

    def comparisons(self, rows: Rows, question: Question) -> tuple[dict[str, Comparison], list[Comparison]]:
        """Compare a site's inputs and outcomes with those of all sites, if the question has their moments."""
        return {}, []

    def check(self, rows: Rows, min_count: int) -> None:
        persons = None
        if rows.persons is not None and self.spec.errors is not Errors.CLUSTERED:
            persons = rows.persons[self.used(rows)]
        if persons is not None and len(np.unique(persons)) < len(persons):
            raise AnalysisError(
                "a person has several rows, but the analysis treats rows as independent, and minCount would not "
                "count persons; keep one row for each person, or set errors to Clustered in a Glm or Cox"
            )
        super().check(rows, min_count)

    def small(self, counts: Any) -> NDArray[np.bool_]:
        return is_small(counts, self.table.min_count)

    def shown(self, count: Any) -> int | None:
        """Return the count, or None if it is too small to be shown."""
        return None if self.small(count) else int(count)

    def summary(self, rows: int | None, totals: Arrays, problems: Iterable[Problem]) -> dict[str, Any]:
        """Return the fields that every result has, such as the numbers of used and omitted rows, and the problems.

        A problem is added if rows were left out for missing values, which `totals["left_out"]` counts.
        """
        left_out = self.shown(totals["left_out"])
        all_problems = list(problems)
        if left_out != 0:
            omitted_rows = (
                f"fewer than {self.table.min_count} rows" if left_out is None else f"{left_out:,} of the rows"
            )
            if self.small(totals.get("left_out_persons", 0)):
                left_out = None
                omitted_rows = f"rows of fewer than {self.table.min_count} persons"
            required = list(dict.fromkeys([*self.required, *self.also_required]))
            where = "a column of any analysis" if self.table.has_complete_rows else listed(required, "or")
            message = f"left out {omitted_rows} for a missing value in {where}"
            all_problems.append(Problem(reason=ProblemReason.ROWS_LEFT_OUT, message=message))
        return {
            "rows": None if rows is None else self.shown(rows),
            "rows_left_out": left_out,
            "min_count": self.table.min_count,
            "labels": self._labels(),
            "problems": all_problems,
            **self.event_values(self.spec.event),
        }

    def _labels(self) -> dict[str, ColumnLabel]:
        """Return the label, the unit and the value labels of each column that declares any of them."""
        labels = {}
        for name in (*self.columns, *self.also_required):
            column = self.declared[name]
            if column.label or column.unit or column.value_labels:
                labels[name] = ColumnLabel(label=column.label, unit=column.unit, value_labels=column.value_labels or {})
        return labels

    def rounded_total(self, sizes: Counts, of_few_sites: NDArray[np.bool_]) -> int | None:
        """Return the rounded number of rows in all groups, for a result that hides the exact one because of a small
        group.

        Returns None if no group is small, if there are no rows outside of the small groups, or if a larger group is at
        too few sites.
        """
        small = self.small(sizes)
        if not small.any():
            return None
        has_other_rows = sizes[~small].any()
        if not has_other_rows or (of_few_sites & ~small).any():
            return None
        return approximate_total(int(sizes[~small].sum()), int(small.sum()), self.table.min_count)

    def of_few_sites(self, question: Question, totals: Arrays, name: str) -> NDArray[np.bool_]:
        """Return a mask of the sums to which too few sites have contributed, and which must therefore be withheld.

        `name` is the keyword that the sites have passed to `presence`. If the question did not ask them to count sites,
        the result is a single False with the shape ().
        """
        if not counts_sites(question):
            return np.zeros((), np.bool_)
        return sites.are_few(totals[sites.PREFIX + name], int(question[MIN_SITES]))

    def varies_at_few_sites(self, question: Question, totals: Arrays) -> NDArray[np.bool_]:
        """Return a mask of the numeric columns that vary at too few sites, so that their sums would reveal those sites.

        `totals` has the sums of what `variation` returns.
        """
        others = np.atleast_1d(self.of_few_sites(question, totals, "others"))
        return np.asarray(others.any(axis=-1) | self.of_few_sites(question, totals, "varies"))

    def few_sites(self, question: Question, withheld: str, what: str, names: Iterable[str] = ()) -> Problem:
        """Return the problem that too few sites have `what`. `withheld` says what the result lacks as a consequence."""
        message = (
            f"{withheld}: fewer than minContributors ({question[MIN_SITES]}) sites have {what}, so masks would not "
            "hide their sums; merge values, leave out the column, or ask these sites to set showOwnSums"
        )
        return Problem(reason=ProblemReason.FEW_SITES, message=message, terms=list(names))

    def too_few_rows(self, needed: int = 0) -> Problem:
        message = f"fewer than {max(needed, self.table.min_count)} rows can be used, so there is no result"
        return Problem(reason=ProblemReason.TOO_FEW_ROWS, message=message)


class DisclosureRules:
    """Base class for the parts of an analysis that apply disclosure thresholds such as `minCount`."""

    def __init__(self, analysis: BuiltIn) -> None:
        self.analysis = analysis
        self.spec = analysis.spec
        self.min_count = analysis.table.min_count


def without(question: Question, *names: str) -> Question:
    """Return a copy of the question without the arrays that have these names."""
    return Question(**{name: array for name, array in question.items() if name not in names})


def counts_sites(question: Question) -> bool:
    """Return whether the question asks to count the sites that contribute to each sum."""
    return int(question.checked(MIN_SITES, (), 1)) > 1


def presence(question: Question, **counts: Any) -> dict[str, Any]:
    """Return the arrays with which a site tells which of these `counts` it contributes to.

    Their totals show whether enough sites are behind each sum. The result is empty unless the question asks to count
    sites.
    """
    return {sites.PREFIX + name: sites.presence(count) for name, count in counts.items() if counts_sites(question)}


def variation(question: Question, cells: Counts, varies: Any) -> dict[str, Any]:
    """Return the arrays with which a site tells whether its numeric columns vary; see `presence`.

    `varies` has a flag for each column. `cells` has each column's histogram along the last axis, and for each cell the
    site tells whether it has values outside of that cell.
    """
    sizes = cells.sum(axis=-1, keepdims=True)
    return presence(question, varies=varies, others=(cells < sizes) | (sizes == 1))


def named(name: str | None) -> str:
    """Return the value of a field that the rules of the spec require for the type of analysis."""
    assert name is not None
    return name


def listed(names: list[str], conjunction: str = "and") -> str:
    """Quote and join names for a message. A long list is cut short."""
    quoted = [f"'{name}'" for name in names]
    if len(quoted) > 8:
        return text.listed(quoted, 7)
    if len(quoted) == 1:
        return quoted[0]
    return f"{', '.join(quoted[:-1])} {conjunction} {quoted[-1]}"


def level_count(column: ColumnSpec) -> int:
    """Return the number of a category's values, or 1 for a number."""
    return len(column.values) if column.values else 1


def none_for_nan(value: float) -> float | None:
    return None if math.isnan(value) else value


def code_counts(values: Floats) -> Counts:
    """Return how many values are equal to each of CODES."""
    return np.array([np.count_nonzero(values == code) for code in CODES], np.int64)


def power_sums(values: Floats) -> Floats:
    """Return the sum of the values and the sum of their squares."""
    return np.array([values.sum(), values @ values])


def effective_rows(sums: Floats) -> Counts:
    """Return Kish's effective sample size, (Σw)² / Σw², rounded down.

    `sums` has Σw and Σw² along its first axis. The result is 0 only if there are no rows.
    """
    sizes = sums[0] ** 2 / np.where(sums[1] > 0, sums[1], 1)
    # The margin keeps a floating-point error from lowering a whole number.
    return np.asarray(sizes + 1e-6).astype(np.int64)


def rough_scale(count: int, sums: Floats) -> tuple[float, float]:
    """Return a rounded centre and scale for standardising `count` values with these `power_sums`.

    The scale is a power of two near the standard deviation, and the centre is its multiple that is nearest to the mean.
    They are rounded because sites see them.
    """
    mean = float(sums[0]) / count
    variance = max(float(sums[1]) / count - mean**2, 0)
    # A smaller deviation is lost in the rounding of the squares.
    deviation = max(math.sqrt(variance), 1e-7 * abs(mean))
    scale = 2.0 ** round(math.log2(deviation)) if deviation > 1e-25 else 1.0
    return round(mean / scale) * scale, scale


def round_step(least: float) -> float:
    """The smallest of 1, 2 and 5 times a power of ten that is not below `least`."""
    power = math.floor(math.log10(least))
    steps = (float(f"{factor}e{power}") for factor in (1, 2, 5, 10, 20))
    return next(step for step in steps if step >= least)


def rounded(value: float, least: float) -> float:
    """Round `value` to the nearest multiple of `round_step(least)`, or return it unchanged if `least` is 0."""
    if not least:
        return value
    step = round_step(least)
    decimals = 1 - math.floor(math.log10(step))
    # The outer rounding removes the floating-point error of the product.
    return round(round(value / step) * step, decimals)


def outwards(least: float, most: float, places: int) -> tuple[float, float]:
    """Round the ends of a range outwards to `places` decimals, so that it still contains all its values."""
    factor = 10.0**places
    # The margin keeps a floating-point error from moving an end that is already round.
    lower = math.floor(least * factor + 1e-9) / factor
    upper = math.ceil(most * factor - 1e-9) / factor
    return round(lower, places), round(upper, places)


def significant(value: float, digits: int = 2) -> float:
    """Round a value to `digits` significant digits."""
    return float(f"{value:.{digits}g}")


def triangle(matrix: Floats) -> Floats:
    """Return the upper triangle of a symmetric matrix as a vector, which is all that a site needs to send."""
    return matrix[np.triu_indices(len(matrix))]


def symmetric(half: Floats) -> Floats:
    """Rebuild a symmetric matrix from the vector that `triangle` returns."""
    size = math.isqrt(2 * len(half))  # The triangle has size·(size + 1) / 2 entries.
    matrix = np.zeros((size, size))
    upper = np.triu_indices(size)
    lower = upper[::-1]  # The indices of rows and columns are swapped.
    matrix[upper] = matrix[lower] = half
    return matrix
