"""Finds missing values in columns that the training rows always had. Pure.

A model has not learnt what such a value means, and predicts as if it were the column's mean.
"""

from collections import Counter
from collections.abc import Collection, Iterable

import numpy as np

from metisfl.api.statistics import StatisticsDocument
from metisfl.tables.preparation import Columns, is_missing
from metisfl.text import listed, plural


def complete_columns(statistics: StatisticsDocument | None) -> list[str]:
    """Return the columns whose statistics cover all learners and show no missing values.

    A small count that is withheld is treated like none, or the warning would reveal it. Private statistics show no
    column as complete, because their noise hides even large counts.
    """
    if statistics is None or statistics.count_error is not None:
        return []
    return [each.name for each in statistics.columns if each.learners == statistics.learners and not each.missing]


class MissingInputs:
    """Counts the missing values of some columns, over all pieces of a table."""

    def __init__(self, names: Iterable[str]) -> None:
        self._names = list(names)
        self._counts: Counter[str] = Counter()
        self._first_rows: dict[str, int] = {}

    def add(self, columns: Columns, row_numbers: np.typing.NDArray[np.intp]) -> None:
        for name in self._names:
            if (missing := is_missing(columns[name])).any():
                self._counts[name] += int(missing.sum())
                self._first_rows.setdefault(name, int(row_numbers[missing.argmax()]))

    def findings(self, reported: Collection[str]) -> list[str]:
        """Return one sentence on all columns with missing values except the `reported` ones, if there are any."""
        places = [
            f"'{name}' ({plural(count, 'row')}, first in row {self._first_rows[name]})"
            for name, count in self._counts.items()
            if name not in reported
        ]
        if not places:
            return []
        return [
            f"values are missing in {listed(places)}, where the training data lacked none, or too few to show; "
            "these predictions are unreliable"
        ]
