"""The interface of an analysis: the controller asks, each site answers with sums, and the controller takes a step."""

from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import AnalysisResult
from metisfl.disclosure.counts import is_small
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.table import TableSpec

type Arrays = Mapping[str, NDArray[Any]]
"""Totals by name: int64 for counts, float64 for other numbers."""

type Result = AnalysisResult | dict[str, Any]
"""A user's analysis returns a dictionary of numbers, texts, lists and arrays."""


class AnalysisError(ValueError):
    """Raised if a site cannot answer. The message may be sent to the controller, so it must not contain values or
    counts from the site's rows."""


class Question(Mapping[str, NDArray[Any]]):
    """A question is the set of named numeric arrays that the controller sends to the sites in one step of an analysis,
    such as `Question(beta=np.zeros(3), step=1)`.

    A question must hold the whole state of an analysis, because a restarted controller continues from the question
    alone. All sites see the question, so it must not contain small counts, which could identify persons. The
    constructor stores a read-only copy of each array that you pass, with the same dtype.
    """

    def __init__(self, /, **arrays: ArrayLike) -> None:
        self._arrays = {name: np.array(value) for name, value in arrays.items()}
        for name, array in self._arrays.items():
            if array.dtype.kind not in "biuf":
                raise TypeError(f"a question holds arrays of numbers, and '{name}' has the type {array.dtype}")
            array.flags.writeable = False

    def __getitem__(self, name: str) -> NDArray[Any]:
        return self._arrays[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._arrays)

    def __len__(self) -> int:
        return len(self._arrays)

    def replace(self, /, **arrays: ArrayLike) -> Question:
        """Return a copy of the question in which the given arrays are added or replaced."""
        return Question(**{**self._arrays, **arrays})

    def checked(self, name: str, shape: tuple[int, ...], low: float = -1e100, high: float = 1e100) -> NDArray[Any]:
        """Validate the question's array `name` and return it. Use this method at a site to check what the controller
        has sent. Raises AnalysisError if the array's shape differs from `shape`, or if a value is not between `low` and
        `high`."""
        array = self._arrays.get(name)
        if (
            array is None
            or array.shape != shape
            or (array.size and not low <= float(array.min()) <= float(array.max()) <= high)
        ):
            raise AnalysisError(f"the question needs '{name}' with shape {shape} and values from {low:g} to {high:g}")
        return array


@dataclass(frozen=True, eq=False)
class Rows:
    """Holds the rows of a site's table. `rows[name]` returns one of the columns in `Analysis.columns`, as a float64
    array of shape (len(rows),) with NaN for missing values. In a categorical column, each value is represented by its
    index in the column's declared `values`."""

    columns: Mapping[str, NDArray[np.float64]]
    held_out: NDArray[np.bool_]
    """A mask of shape (len(rows),) that marks the held-out rows, on which a predictor must not be trained."""

    persons: NDArray[Any] | None = None
    """An array of shape (len(rows),) that identifies the person of each row, if `spec.table.person` names a column of
    person IDs."""

    cache: dict[str, Any] = field(default_factory=dict, repr=False)
    """Use this dictionary for values that would be expensive to compute again in each step of an analysis. It is empty
    after a restart."""

    incomplete: int = field(default=0, kw_only=True)
    """The number of rows that `table.analysedRows: Complete` has removed because they lack a value."""

    incomplete_persons: int = field(default=0, kw_only=True)
    """The number of persons to whom the removed rows belong, if `spec.table.person` names a column of person IDs."""

    weights: NDArray[np.float64] | None = field(default=None, kw_only=True)
    """The weight of each row that the analysis uses. It is set only for a built-in analysis whose entry in
    `spec.analyses` has `weights`."""

    def __getitem__(self, name: str) -> NDArray[np.float64]:
        return self.columns[name]

    def __len__(self) -> int:
        return len(self.held_out)

    def complete(self, *names: str) -> NDArray[np.bool_]:
        """Return a boolean mask of shape (len(rows),) that is True for each row that has no missing value in the
        columns `names`, as in `rows.complete("age", "weight")`."""
        missing = np.zeros(len(self), np.bool_)
        for name in names:
            missing |= np.isnan(self[name])
        return ~missing

    @classmethod
    def empty(cls, names: list[str]) -> Rows:
        """Return a `Rows` object that has the columns `names` and no rows. The controller, which has no data, passes
        this object to `Analysis.contribute` to find the shapes of the arrays in a site's answer."""
        return cls({name: np.zeros(0) for name in names}, np.zeros(0, np.bool_))


class Analysis(ABC):
    """Subclass this class to write an analysis, which computes statistics over the tables of all sites. The controller
    calls `first` and `step`, and each site calls `contribute`.

    The controller and each site have their own instance of your class. A restarted process creates a new instance and
    loses any attributes that you have set, so keep all state in the `Question` that `first` or `step` returns.
    """

    def __init__(self, spec: AnalysisSpec, table: TableSpec, masked: bool) -> None:
        self.spec = spec
        """The entry of `spec.analyses` that configures this analysis."""

        self.table = table
        """`spec.table`, with the declared columns and `min_count`."""

        self.masked = masked
        """Whether secure aggregation with masks hides each site's answer, so that the controller sees only totals."""

        self.parameters: Mapping[str, str] = spec.parameters or {}
        """The `parameters` of this analysis in `spec.analyses`."""

        self.columns = spec.reads(table)
        """The names of the columns that `contribute` gets."""

    @abstractmethod
    def first(self) -> Question:
        """Return the first question that the controller sends to the sites."""

    @abstractmethod
    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        """Return a site's answer to a question: the arrays that are added up over all sites.

        The names, shapes and types of the returned arrays may depend on `question`, but not on `rows`, which may be
        empty. Integer values are treated as counts: each count, and its total over all sites, must be at least 0 and
        below 2³⁰. Floats must be finite and below 10⁶⁰ in magnitude. Floats are represented as whole multiples of
        2⁻¹⁸⁰, so that adding them causes no rounding error. The size of an answer is limited to a million integers.
        Each float counts as 20 integers towards this limit. Raise AnalysisError if the question or the rows are not
        valid.
        """

    @abstractmethod
    def step(self, question: Question, totals: Arrays) -> Question | Result:
        """Return the next question, or the result if the analysis is finished. `totals` has the sums of all sites'
        answers to `question`."""

    def used(self, rows: Rows) -> NDArray[np.bool_]:
        """Return a boolean array of shape (len(rows),) that is True for each row that `contribute` uses to compute the
        site's answer. A site's policy may require a minimum number of such rows."""
        return np.ones(len(rows), np.bool_)

    def check(self, rows: Rows, min_count: int) -> None:
        """Raise AnalysisError if the site must not answer. A site calls this once, before its first answer.

        The default implementation counts the persons whose rows the analysis would use, and raises the error if that
        number is between 1 and `min_count` - 1. This check is skipped if secure aggregation with masks hides the site's
        answer.
        """
        used = self.used(rows)
        count = int(used.sum()) if rows.persons is None else len(np.unique(rows.persons[used]))
        if not self.masked:
            refuse_small(count, min_count, "rows that it can use")


def refuse_small(counts: ArrayLike, min_count: int, what: str) -> None:
    """Raise AnalysisError if a count is between 1 and `min_count` - 1.

    A site without masks calls this before it answers.
    """
    if is_small(counts, min_count).any():
        raise AnalysisError(
            f"the site has fewer than {min_count} {what}, and without masks the controller would see their sums; "
            "use privacy.secureAggregation, with which minCount applies to the totals of all sites"
        )
