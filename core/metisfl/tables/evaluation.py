"""Computes the expressions of `metisfl.spec.expressions` for all rows of a table. Pure.

All values are float64, and NaN where they are missing. As in SQL and R, `a and b` is false if one is false, `a or b` is
true if one is true, and anything else that depends on a missing value is missing. Numbers that differ only by
rounding are equal, so 1.2 - 0.9 >= 0.3 holds as it does on paper.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import reduce
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.spec.derived import Recipe
from metisfl.spec.expressions import Node, ValueKind
from metisfl.spec.table import DatePart
from metisfl.tables.date_parts import part_of
from metisfl.tables.preparation import Columns

type Floats = NDArray[np.float64]
type Mask = NDArray[np.bool_]

_LARGEST = 1e24
"""The largest magnitude of a derived number, which is the same as for the numbers in a file."""

_ROUNDING = 1e-12
_MOST_ROUNDING = 1e-6
"""A difference is due to rounding if it is at most the share _ROUNDING of a number, and at most _MOST_ROUNDING."""

_FEW = 10
_NEARLY_ALL = 0.95
"""The thresholds at which a computed number singles out a few persons.

It does so if at most one person in `_FEW` accounts for the share `_NEARLY_ALL` of its spread. These persons must also
number at most `_FEW`, or fewer than `minCount`.
"""

_EXTREME = "extreme values"

_NUMERIC: Mapping[str, Callable[..., Any]] = {
    "+": np.add,
    "-": np.subtract,
    "*": np.multiply,
    "/": np.divide,
    "**": np.power,
    "negative": np.negative,
    "abs": np.abs,
    "exp": np.exp,
    "log": np.log,
    "sqrt": np.sqrt,
}
_COMPARISONS: Mapping[str, Callable[..., Any]] = {
    "==": np.equal,
    "!=": np.not_equal,
    "<": np.less,
    "<=": np.less_equal,
    ">": np.greater,
    ">=": np.greater_equal,
}


class NodePart(NamedTuple):
    """Identifies a condition or a fault. `part` tells the sets of rows of one node apart."""

    node: Node
    part: str


@dataclass
class Trace:
    """Records the invalid values and the conditions that computing an expression has met, with the rows of each.

    It includes those of the derived columns that the expression reads.
    """

    faults: dict[NodePart, Mask] = field(default_factory=dict)
    """The rows in which a value is invalid, such as the logarithm of 0.

    The `part` of each key says why. Such values become missing, and matter only if no criterion excludes their rows.
    """

    conditions: dict[NodePart, Mask] = field(default_factory=dict)
    """Each set of rows that the expression treats differently from the others."""

    persons: NDArray[np.intp] | None = None
    """The index of each row's person.

    It is only set if `conditions` should also get the sets of `DerivedColumns.extremes`.
    """

    def include(self, other: Trace, rows: Mask) -> None:
        """Add the faults and conditions of another trace, limited to `rows`."""
        for own_masks, other_masks in ((self.faults, other.faults), (self.conditions, other.conditions)):
            for place, mask in other_masks.items():
                _add_rows(own_masks, place, mask & rows)


class SelectedRows(NamedTuple):
    """The rows that a list of criteria keeps, and those that it excludes."""

    kept: Mask
    excluded: list[Mask]
    """For each criterion, the rows for which it is the first that is false. Last, the rows for which none is false,
    but one is missing. Empty without criteria."""

    trace: Trace


class DerivedColumns:
    """A table's derived columns, each computed when it is first needed. `columns`: as they were read, with `size` rows.

    `clips`: derived numbers beyond their bounds are moved to these, and do not become missing.
    """

    def __init__(self, recipe: Recipe, columns: Columns, size: int, *, clips: bool = False) -> None:
        self.recipe = recipe
        self.size = size
        self._read_columns = columns
        self._clips = clips
        self._derived: dict[str, tuple[Floats, Trace]] = {}

    def column(self, name: str) -> NDArray[Any]:
        """Return a column that was read or is derived, in the form of `Columns`."""
        if name in self._read_columns:
            return self._read_columns[name]
        values = self._floats(name)
        if self.recipe.columns[name].values is None:
            return values
        return np.nan_to_num(values, nan=-1).astype(np.int32)

    def trace(self, names: Iterable[str], rows: Mask) -> Trace:
        """Return the trace of these columns in these rows."""
        trace = Trace()
        for name in names:
            if name in self.recipe.formulas:
                self._floats(name)
                trace.include(self._derived[name][1], rows)
        return trace

    def extremes(self, names: Iterable[str], rows: Mask, persons: NDArray[Any] | None = None) -> Trace:
        """Return the `trace` of these columns, with added conditions for the few persons that arithmetic singles out.

        For example, exp(age) singles out the oldest. Each operation is checked separately, because adding another
        column could hide the effect. Without `persons`, each row is one person.
        """
        names = list(names)
        needed = self.recipe.behind(names) & self.recipe.formulas.keys()
        trace = Trace()
        if needed:
            trace.persons = np.arange(self.size) if persons is None else np.unique(persons, return_inverse=True)[1]
        for name, formula in self.recipe.formulas.items():
            if name in needed:
                self._compute(formula, rows, trace)

        result = self.trace(names, rows)
        result.conditions |= {place: mask for place, mask in trace.conditions.items() if place.part == _EXTREME}
        return result

    def select(self, criteria: Sequence[Node], among: Mask | None = None) -> SelectedRows:
        """Apply the criteria in their order to the rows `among`, by default all.

        `excluded` has the rows that each criterion rejects, followed by those that are left but undecided because of a
        missing value. It is empty without criteria.
        """
        remaining = np.ones(self.size, np.bool_) if among is None else among
        trace = Trace()
        excluded = []
        undecided = np.zeros(self.size, np.bool_)
        for criterion in criteria:
            values = self._compute(criterion, remaining, trace)
            excluded.append(remaining & (values == 0))
            remaining = remaining & ~excluded[-1]
            undecided |= np.isnan(values)

        # Faults in rows that a criterion has rejected do not matter.
        trace.faults = {place: rows & remaining for place, rows in trace.faults.items()}
        if criteria:
            excluded.append(remaining & undecided)
        return SelectedRows(kept=remaining & ~undecided, excluded=excluded, trace=trace)

    def _floats(self, name: str) -> Floats:
        """Return a column as floats, with NaN for missing values. A derived column is computed once, and cached."""
        if name in self._read_columns:
            values = self._read_columns[name]
            return values if values.dtype.kind == "f" else np.where(values < 0, np.nan, values)

        if name not in self._derived:
            # In their order, so that a long chain of columns needs no deep recursion.
            needed = self.recipe.behind([name]) - self._derived.keys()
            for formula_name in self.recipe.formulas:
                if formula_name in needed:
                    self._derived[formula_name] = self._derive(formula_name)
        return self._derived[name][0]

    def _derive(self, name: str) -> tuple[Floats, Trace]:
        """Compute a derived column for all rows, and return its values and its trace.

        Values beyond its bounds are recorded as faults, and are clipped or become missing.
        """
        formula = self.recipe.formulas[name]
        declared = self.recipe.columns[name]
        trace = Trace()
        values = self._compute(formula, np.ones(self.size, np.bool_), trace)

        low = float(declared.min or -_LARGEST)
        high = float(declared.max or _LARGEST)
        values = _snapped_to_any(values, (low, high))
        for rows, problem in (
            (values < low, f"is below its min of {low:g}"),
            (values > high, f"is above its max of {high:g}"),
        ):
            within_bound = _invalidate(values, rows, NodePart(formula, problem), rows, trace)
            if not self._clips:
                values = within_bound
        if self._clips:
            values = values.clip(low, high)
        return values, trace

    def _compute(self, node: Node, rows: Mask, trace: Trace) -> Floats:
        """Compute an expression for `rows`. The values in other rows are not used, and leave no trace."""
        with np.errstate(all="ignore"):
            values = self._operate(node, rows, trace)
        if node.type.kind is ValueKind.CONDITION and node.operation not in ("column", "same", "not", "truth"):
            _record_conditions(trace, node, rows, true=values == 1, false=values == 0)
        elif trace.persons is not None and _reshapes(node):
            extreme_rows = _extreme_rows(values, rows, trace.persons, max(_FEW, self.recipe.table.min_count - 1))
            if extreme_rows.any():
                _add_rows(trace.conditions, NodePart(node, _EXTREME), extreme_rows)
        return values

    def _operate(self, node: Node, rows: Mask, trace: Trace) -> Floats:
        """Compute one operation for `rows`.

        The arguments of `if`, `and` and `or` are only traced in the rows that they decide.
        """
        match node.operation:
            case "constant":
                return np.full(self.size, node.constants[0], np.float64)
            case "column":
                trace.include(self.trace([node.text], rows), rows)
                is_date_of_file = node.type.kind is ValueKind.DATE and node.text in self._read_columns
                # Expressions count whole days, also if the hours were read for a part.
                return np.floor(self._floats(node.text)) if is_date_of_file else self._floats(node.text)
            case DatePart() as part:
                return part_of(self._floats(node.arguments[0].text), part, self.recipe.table.time)
            case "if":
                test = self._compute(node.arguments[0], rows, trace)
                branches = zip(node.arguments[1:], (test == 1, test == 0), strict=True)
                if_true, if_false = (self._compute(branch, rows & taken, trace) for branch, taken in branches)
                return _unless_missing(np.where(test == 1, if_true, if_false), test)
            case "missing":
                # A value that is not valid stays undecided. Otherwise, a criterion would exclude its row unnoticed.
                argument_trace = Trace(persons=trace.persons)
                absent = np.isnan(self._compute(node.arguments[0], rows, argument_trace))
                trace.include(argument_trace, rows)
                has_fault = np.any(list(argument_trace.faults.values()), axis=0)
                return np.where(absent & has_fault, np.nan, absent)
            case "and" | "or":
                # One true argument decides `or`, and one false argument decides `and`. The opposite changes nothing.
                decisive = float(node.operation == "or")
                result = np.full(self.size, float(node.operation == "and"))
                for argument in node.arguments:
                    values = self._compute(argument, rows & (result != decisive), trace)
                    is_unchanged = (result == decisive) | (values == 1 - decisive)
                    result = np.where(is_unchanged, result, values)
                return result
        return _apply(node, [self._compute(argument, rows, trace) for argument in node.arguments], rows, trace)


def _apply(node: Node, arguments: list[Floats], rows: Mask, trace: Trace) -> Floats:
    """Apply one of the operations that compute all of their arguments for the same rows."""
    first = arguments[0]
    match node.operation:
        case "same":
            return first
        case "not":
            return 1 - first
        case "in":
            return _unless_missing(np.isin(_snapped_to_any(first, node.constants), node.constants), first)
        case "recode":
            return _unless_missing(np.take(node.constants, np.nan_to_num(first).astype(np.intp)), first)
        case "truth":
            _record_conditions(trace, node, rows, true=first == 1, false=first == 0)
            not_binary = (first != 0) & (first != 1) & ~np.isnan(first)
            fault = NodePart(node, "is used as a condition, and is neither 0 nor 1")
            return _invalidate(first, not_binary, fault, rows, trace)
        case "cut":
            groups = _unless_missing(np.searchsorted(node.constants, _snapped_to_any(first, node.constants)), first)
            rows_by_group = {f"group {index + 1}": groups == index for index in range(len(node.constants) + 1)}
            _record_conditions(trace, node, rows, **rows_by_group)
            return groups
        case "min" | "max":
            chosen: Floats = reduce(np.minimum if node.operation == "min" else np.maximum, arguments)
            not_chosen = {
                f"not argument {index + 1}": np.abs(argument - chosen) > 0 for index, argument in enumerate(arguments)
            }
            _record_conditions(trace, node, rows, **not_chosen)
            return chosen
        case comparison if comparison in _COMPARISONS:
            return _unless_missing(_COMPARISONS[comparison](_snapped(*arguments), arguments[1]), *arguments)
        case "+" | "-":
            # Terms that cancel give exactly 0, next to which no rounding would be small.
            second = arguments[1]
            cancelling = second if node.operation == "-" else -second
            arguments = [_snapped(first, cancelling), second]

    values = _unless_missing(_NUMERIC[node.operation](*arguments), *arguments)  # NaN ** 0 would be 1.
    if node.operation == "abs":
        _record_conditions(trace, node, rows, negative=first < 0, positive=first > 0)
    elif node.operation == "*" and any(part.type.kind is ValueKind.CONDITION for part in node.walk()):
        _record_conditions(trace, node, rows, true=np.abs(values) > 0)  # A product of conditions is their conjunction.
    invalid = ~np.isfinite(values) & ~_any_missing(arguments)
    return _invalidate(values, invalid, NodePart(node, "is not a finite number"), rows, trace)


def _reshapes(node: Node) -> bool:
    """Return whether the operation does more to a number than shifting or scaling it by a constant."""
    varying_arguments = [argument for argument in node.arguments if argument.columns]
    if node.operation in ("+", "-", "*", "negative", "same"):
        return len(varying_arguments) > 1
    if node.type.kind is not ValueKind.NUMBER:
        return False
    if node.operation == "/":
        return bool(node.arguments[1].columns)
    return bool(varying_arguments)


def _extreme_rows(values: Floats, rows: Mask, persons: NDArray[np.intp], most: int) -> Mask:
    """Return a mask of the rows of the few persons who account for nearly all of the distance from the median.

    Only `rows` are considered, and at most `most` persons. The mask is empty if there are no such persons.
    """
    rows = rows & ~np.isnan(values)
    if not rows.any():
        return rows
    values = values[rows]
    owners = persons[rows]
    rows_per_person = np.bincount(owners, minlength=len(persons))

    # Each person counts once, so that one with most of the rows cannot become the median.
    has_rows = rows_per_person > 0
    means = np.bincount(owners, values, len(persons))[has_rows] / rows_per_person[has_rows]
    distances = np.bincount(owners, np.abs(values - np.median(means)), len(persons))

    # Find the fewest of the most distant persons whose distances add up to nearly the total.
    max_persons = max(1, min(most, len(means) // _FEW))
    largest = np.sort(np.partition(distances, -max_persons)[-max_persons:])[::-1]
    is_nearly_all = largest.cumsum() >= _NEARLY_ALL * distances.sum()
    if largest[0] and is_nearly_all.any():
        is_extreme_person = distances >= largest[is_nearly_all.argmax()]
        return np.asarray(rows & is_extreme_person[persons])
    return np.zeros_like(rows)


def _snapped(values: Floats, targets: Floats) -> Floats:
    """Replace each value that differs from its row's target only by a rounding error with that target."""
    tolerances = np.minimum(_ROUNDING * np.abs(targets), _MOST_ROUNDING)
    return np.where(np.abs(values - targets) <= tolerances, targets, values)


def _snapped_to_any(values: Floats, constants: Sequence[float]) -> Floats:
    """Replace each value that differs from one of the constants only by a rounding error with that constant."""
    if not constants:
        return values
    ordered = np.sort(constants)
    midpoints = (ordered[1:] + ordered[:-1]) / 2
    nearest = ordered[np.searchsorted(midpoints, values)]
    return _snapped(values, nearest)


def _any_missing(arguments: Iterable[Floats]) -> Mask:
    """Return a mask of the rows in which at least one of the arguments is missing."""
    return np.asarray(reduce(np.logical_or, map(np.isnan, arguments)))


def _unless_missing(values: NDArray[Any], *arguments: Floats) -> Floats:
    """Return the values as floats, with NaN in the rows in which one of the `arguments` is missing."""
    missing = _any_missing(arguments)
    return np.where(missing, np.nan, values) if missing.any() else values.astype(np.float64, copy=False)


def _invalidate(values: Floats, wrong: Mask, place: NodePart, rows: Mask, trace: Trace) -> Floats:
    """Return the values with NaN where they are `wrong`, and record those among `rows` as a fault at `place`."""
    if not wrong.any():
        return values
    _add_rows(trace.faults, place, wrong & rows)
    return np.where(wrong, np.nan, values)


def _record_conditions(trace: Trace, node: Node, rows: Mask, **parts: Mask) -> None:
    """Record in the trace each named set of rows that the node treats differently, limited to `rows`."""
    for part, mask in parts.items():
        _add_rows(trace.conditions, NodePart(node, part), mask & rows)


def _add_rows(sets: dict[NodePart, Mask], place: NodePart, rows: Mask) -> None:
    """Add `rows` to the mask that `sets` has for `place`."""
    sets[place] = sets[place] | rows if place in sets else rows
