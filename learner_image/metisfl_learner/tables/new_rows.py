"""Rows for which a trained model makes predictions."""

import os
from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path
from typing import Any

import numpy as np

from metisfl import logs
from metisfl.host.files import write_text
from metisfl.tables.csv_writing import csv_text
from metisfl.tables.preparation import Preparation
from metisfl_reader.cells import Cells
from metisfl_reader.reading import TableRows

_LARGEST_EXACT = 2**53


class NewRows:
    """The rows of a table, prepared for a trained model. `read_new_rows` creates this object. `features`, `classes`
    and `target_scale` are those that `Table` had in training, so one function can build the model from either."""

    def __init__(self, rows: TableRows, preparation: Preparation) -> None:
        self._rows = rows
        self._preparation = preparation
        self.x = rows.inputs(preparation, np.arange(len(rows.numbers)))
        """The model's inputs, as float32 of shape (rows, features), or with texts a list as in `Examples.x`."""
        self.numbers = rows.numbers
        """The number of each row in the file, as a spreadsheet program shows it."""
        self.features = preparation.features
        """The names of the columns of `x`."""
        self.classes = preparation.classes
        """The names of the classes. The list is empty unless the target is categorical."""
        self.buckets = preparation.buckets
        """The value that `Table.buckets` had in training."""
        self.frozen_encoder = preparation.frozen_encoder
        """The value that `Table.frozen_encoder` had in training."""

    @property
    def target_scale(self) -> tuple[float, float]:
        """The value that `Table.target_scale` had in training. Raises ValueError if the model's file lacks it."""
        return self._preparation.target_scale()

    def write_csv(self, file: str | os.PathLike[str], predictions: Mapping[str, Iterable[Any]]) -> None:
        """Write a CSV file with a line for each row. It has the row's number, all columns of the table that the model
        does not read, such as identifiers, and `predictions`, which maps further headings to a value for each row.
        Text that a spreadsheet program would run as a formula gets a leading apostrophe.

        Raises ValueError if `file` is the table itself, and OSError if it cannot be written.
        """
        path = Path(file)
        if path.resolve() == Path(self._rows.name).resolve():
            raise ValueError(f"{file} is the table itself; write the predictions to another file")
        columns = identifying_columns(self._rows, predictions, logs.logger(__name__).warning)
        for heading, values in predictions.items():
            columns[heading] = list(values)
        lines = [dict(zip(columns, line, strict=True)) for line in zip(*columns.values(), strict=True)]
        write_text(path, csv_text(lines))


def identifying_columns(rows: TableRows, taken: Collection[str], log: Callable[[str], None]) -> dict[str, list[Any]]:
    """Return the rows' numbers and the columns that the model does not read, under headings that are not `taken`."""
    columns: dict[str, list[Any]] = {"row": rows.numbers.tolist()}
    for heading, cells in rows.unused:
        if _has_lost_digits(cells):
            log(f"column '{heading}' is not copied: its numbers have too many digits")
            continue
        while heading in columns or heading in taken:
            heading += " (table)"
        columns[heading] = cells.all_texts()
    return columns


def _has_lost_digits(cells: Cells) -> bool:
    """Return whether a column has numbers that float64 cannot hold exactly. Stored numbers are read as float64, which
    would turn a 64-bit identifier into another one."""
    return cells.numbers is not None and bool((np.abs(cells.numbers) >= _LARGEST_EXACT).any())
