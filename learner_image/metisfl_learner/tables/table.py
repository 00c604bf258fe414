"""A site's table as a model needs it."""

from collections.abc import Callable, Collection
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np
import pandas as pd
from numpy.typing import NDArray

from metisfl.faults import Warn
from metisfl.spec.derived import input_columns, recipe_of
from metisfl.spec.table import TableSpec
from metisfl.tables.preparation import Preparation, is_missing
from metisfl.text import listed
from metisfl_learner.tables.split import TableSplit, required_columns
from metisfl_reader.errors import TableError
from metisfl_reader.texts import kept_terms
from metisfl_reader.words import Hashes


class Examples(NamedTuple):
    """A pair `(x, y)` of inputs and targets. You can pass it as `train` or `test` to an adapter such as
    `TorchLearner`."""

    x: NDArray[np.float32]
    """The model's inputs, with the shape (examples, features). If the table has columns of type Text, they are a
    list with a `HashedText` or a `RawText` for each example."""

    y: NDArray[Any]
    """The targets, with the shape (examples,). They are int64 indices into `Table.classes`, or float32 if the target is
    numeric. If the table has no target, `y` is the same array as `x`. With `table.event`, `y` is float32 of shape
    (examples, 2): the time, and 1 for an event or 0 for censoring."""


def report_missing(
    split: TableSplit, table: TableSpec, log: Callable[[str], None], warn: Warn, unreported: Collection[str] = ()
) -> None:
    """Log the numbers of dropped rows and missing values, and warn of mostly empty columns. Counts stay in the site's
    log. No warning names a column in `unreported`."""
    file = split.rows.name
    rows = len(split.rows.numbers)
    if dropped := rows - len(split.train) - len(split.test) - split.unused:
        required = "' or '".join(required_columns(table))
        log(f"{file}: {dropped} of {rows} rows have no value in column '{required}', and are not used")
    if split.unused:
        log(f"{file}: {split.unused} of {rows} rows are on the wrong side of the date in table.time, and stay unused")
    counts = {name: np.count_nonzero(is_missing(split.rows.columns[name])) for name in input_columns(table)}
    missing = [f"{count} in '{name}'" for name, count in counts.items() if count]
    if missing:
        log(f"{file}: missing values in {rows} rows: {listed(missing, 500)}")
    counts |= {name: np.count_nonzero(is_missing(split.rows.columns[name])) for name in required_columns(table)}
    # The study expects gaps in an optional column. One with hardly any values may have another heading here.
    declared = recipe_of(table).columns
    optional = [column.name for column in table.inputs if declared[column.name].optional]
    quiet = {*unreported, *(name for name in optional if rows - counts[name] >= table.min_count)}
    sparse = [f"'{name}'" for name, count in counts.items() if 2 * count > rows and name not in quiet]
    if sparse:
        warn("ValuesMissing", f"more than half of the values are missing in these columns: {listed(sparse, 30)}")


class Table:
    """A site's rows, prepared for a model. `LearnerContext.table` creates this object. Raises TableError if the rows
    have invalid values."""

    def __init__(self, split: TableSplit, preparation: Preparation) -> None:
        self._rows = split.rows
        self._preparation = preparation
        self._table = preparation.table
        self.features = preparation.features
        """The names of the columns of `x`, such as "age" and "stage=II"."""
        self.classes = preparation.classes
        """The class names that `spec.table` declares for the target column, if that column is categorical."""
        self.buckets = preparation.buckets
        """The number of buckets into which texts are hashed; 0 without hashed texts."""
        self.frozen_encoder = preparation.frozen_encoder
        """Whether `table.text.frozenEncoder` is set, so that only a linear head may be trained."""
        has_persons = self._table.person is not None
        kept = kept_terms(self._table, split.rows.columns, split.counted, split.names if has_persons else None)
        self.train = self._examples(preparation, split.train, kept)
        """The `Examples` to train on."""
        self.test = self._examples(preparation, split.test)
        """The held-out `Examples`."""
        self.train_persons = split.names[split.train] if has_persons else None
        """With `table.person`: for each row of `train`, a uint64 that is equal for the rows of one person."""
        self.test_persons = split.names[split.test] if has_persons else None
        """Identifies the person of each row of `test`, as `train_persons` does for `train`."""
        self.test_subgroups = self._subgroups(split.test) if self._table.subgroups else None
        """With `table.subgroups`: whether each row of `test` has each value of these columns, or lacks a value."""

    @property
    def target_scale(self) -> tuple[float, float]:
        """The mean and the standard deviation of a numeric target over the training rows of all sites. Without such
        statistics, they are the middle of the target's `min` and `max`, and half their distance. Use them to scale the
        model's outputs. Raises ValueError if neither is known."""
        return self._preparation.target_scale()

    def _examples(self, preparation: Preparation, rows: NDArray[np.intp], kept: Hashes | None = None) -> Examples:
        x = self._rows.inputs(preparation, rows, kept)
        if self._table.target is None:
            return Examples(x, x)
        if self._table.event is not None:
            return Examples(x, self._survival_targets(self._table.target, self._table.event, rows))
        targets = self._rows.columns[self._table.target][rows]
        return Examples(x, targets.astype(np.int64 if self.classes else np.float32))

    def _subgroups(self, rows: NDArray[np.intp]) -> NDArray[np.bool_]:
        declared = recipe_of(self._table).columns
        codes = {name: [*range(len(declared[name].values or ())), -1] for name in self._table.subgroups or ()}
        return np.hstack([self._rows.columns[name][rows, None] == codes[name] for name in codes])

    def _survival_targets(self, time: str, event: str, rows: NDArray[np.intp]) -> NDArray[np.float32]:
        """Return the time and the event of these rows, with the shape (rows, 2). Raises TableError if invalid."""
        times, events = (self._rows.columns[name][rows] for name in (time, event))
        for name, is_wrong, rule in (
            (time, times < 0, "a survival time must not be negative"),
            (event, (events != 0) & (events != 1), "it must be 1 for an event, and 0 if the row was censored"),
        ):
            if is_wrong.any():
                row = self._rows.numbers[rows[is_wrong]].min()
                raise TableError(f"{self._rows.name}: row {row}, column '{name}': {rule}", name)
        return np.column_stack([times, events]).astype(np.float32)

    @cached_property
    def frame(self) -> Any:
        """All rows as a pandas DataFrame, before missing values are filled in and columns are scaled. The DataFrame's
        index gives each row's number in the file."""
        columns = {}
        for column in self._table.columns:
            values = self._rows.columns[column.name]
            columns[column.name] = pd.Categorical.from_codes(values, column.values) if column.values else values
        columns |= {name: self._rows.columns[name] for name in recipe_of(self._table).texts}
        return pd.DataFrame(columns, index=pd.Index(self._rows.numbers, name="row"))
