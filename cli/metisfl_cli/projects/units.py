"""Compares the numeric columns between the files of a new project."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.tables.units import LEAST_VALUES, Spread, has_other_unit
from metisfl_cli.projects.notes import Notes
from metisfl_reader.draft import Note
from metisfl_reader.reading import TableRows

_QUANTILES = (0.05, 0.25, 0.5, 0.75, 0.95)
_SAME_SHAPE = 0.3
"""The distance, in standard deviations, by which the quantiles of one quantity may differ beyond chance."""

_TEXT = (
    "may have another unit than in the other files, or the site may just be larger or smaller, or have other cases. "
    "Only for another unit, add table.factor.COLUMN and table.offset.COLUMN to the site's parameters in federation.yaml"
)


def note_other_units(table: Mapping[str, Any], files: Mapping[Path, TableRows], notes: Notes) -> None:
    """Add a note for each file and numeric column whose values lie far from those of the typical file.

    The typical file has the middle mean, or of two such files the one with more values, or else the earlier one.
    """
    for name in (column["name"] for column in table["columns"] if column["type"] == "Number"):
        present = {file: rows.columns[name][~np.isnan(rows.columns[name])] for file, rows in files.items()}
        values = {file: each for file, each in present.items() if len(each) >= LEAST_VALUES and np.ptp(each)}
        if len(values) < 2:
            continue
        by_mean = sorted(values, key=lambda file: values[file].mean())
        middle = by_mean[(len(by_mean) - 1) // 2 : len(by_mean) // 2 + 1]
        typical = max((file for file in values if file in middle), key=lambda file: len(values[file]))
        usual = Spread.of(values[typical])._replace(median=float(np.median(values[typical])))
        for file, own in values.items():
            if file != typical and has_other_unit(own, usual) and _have_same_shape(own, values[typical]):
                detail = f"it is {Spread.of(own)} in {file}, and {usual} in {typical}"
                notes.add(Note(_TEXT, name, detail, names_files=True), file)


def _have_same_shape(one: NDArray[np.float64], other: NDArray[np.float64]) -> bool:
    """Return whether a factor and an offset can turn one distribution into the other, as they do for another unit."""
    first, second = ((np.quantile(values, _QUANTILES) - values.mean()) / values.std() for values in (one, other))
    chance = 3 * np.sqrt(1 / len(one) + 1 / len(other))
    return bool(np.abs(first - second).max() <= _SAME_SHAPE + chance)
