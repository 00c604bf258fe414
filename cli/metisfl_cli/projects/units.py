"""Compares the numeric columns between the files of a new project."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.tables.rescaled import unit_may_explain
from metisfl.tables.units import LEAST_VALUES, Spread, has_other_unit
from metisfl_cli.projects.notes import Notes
from metisfl_reader.draft import Note
from metisfl_reader.reading import TableRows

_QUANTILES = (0.05, 0.25, 0.5, 0.75, 0.95)
_SAME_SHAPE = 0.3
"""The distance, in standard deviations, by which the quantiles of one quantity may differ beyond chance."""

_CLEAR_FACTOR = 7
_DIFFERING_SHARE = 0.1
"""A site has other cases if more than this share of its other columns show that."""

_TEXT = (
    "may have another unit than in the other files, or the site may just be larger or smaller, or have other cases. "
    "Only for another unit, add table.factor.COLUMN and table.offset.COLUMN to the site's parameters in federation.yaml"
)


class _Pair(NamedTuple):
    """A column's values in one file and in the typical file, without the missing ones."""

    own: NDArray[np.float64]
    usual: NDArray[np.float64]
    typical: Path
    spread: Spread
    """The spread of `usual`, with its median."""

    @property
    def may_have_other_unit(self) -> bool:
        return has_other_unit(self.own, self.spread) and _have_same_shape(self.own, self.usual)

    @property
    def is_clear(self) -> bool:
        """Whether a factor explains the difference, and is so large that other cases hardly do."""
        own = Spread.of(self.own)
        smaller, larger = sorted((abs(own.mean), abs(self.spread.mean)))
        return larger >= _CLEAR_FACTOR * smaller and unit_may_explain(own, self.spread)

    @property
    def shows_other_cases(self) -> bool:
        """Whether the values differ in a way that no usual unit explains."""
        own, usual = Spread.of(self.own), self.spread
        is_apart = abs(own.mean - usual.mean) > min(own.deviation, usual.deviation)
        return is_apart and not unit_may_explain(own, usual)


def note_other_units(table: Mapping[str, Any], files: Mapping[Path, TableRows], notes: Notes) -> None:
    """Add a note for each file and numeric column whose values lie far from those of the typical file.

    A site with another species or region differs in further columns too, and only gets a note for a clear difference.
    """
    names = [column["name"] for column in table["columns"] if column["type"] == "Number"]
    suspects: dict[Path, dict[str, _Pair]] = {}
    for name in names:
        for file, pair in _pairs(name, files).items():
            if pair.may_have_other_unit:
                suspects.setdefault(file, {})[name] = pair
    if not suspects:
        return

    differing: dict[Path, set[str]] = {file: set() for file in files}
    for name in names:
        for file, pair in _pairs(name, files).items():
            if pair.shows_other_cases:
                differing[file].add(name)
    for file, pairs in suspects.items():
        for name, pair in pairs.items():
            has_other_cases = len(differing[file] - {name}) > _DIFFERING_SHARE * (len(names) - 1)
            if pair.is_clear or not has_other_cases:
                detail = f"it is {Spread.of(pair.own)} in {file}, and {pair.spread} in {pair.typical}"
                notes.add(Note(_TEXT, name, detail, names_files=True), file)


def _pairs(name: str, files: Mapping[Path, TableRows]) -> dict[Path, _Pair]:
    """Pair a column of each file with that of the typical file, as far as they have enough values.

    The typical file has the middle mean, or of two such files the one with more values, or else the earlier one.
    """
    present = {file: rows.columns[name][~np.isnan(rows.columns[name])] for file, rows in files.items()}
    values = {file: each for file, each in present.items() if len(each) >= LEAST_VALUES and np.ptp(each)}
    if len(values) < 2:
        return {}
    by_mean = sorted(values, key=lambda file: values[file].mean())
    middle = by_mean[(len(by_mean) - 1) // 2 : len(by_mean) // 2 + 1]
    typical = max((file for file in values if file in middle), key=lambda file: len(values[file]))
    spread = Spread.of(values[typical])._replace(median=float(np.median(values[typical])))
    return {file: _Pair(own, values[typical], typical, spread) for file, own in values.items() if file != typical}


def _have_same_shape(one: NDArray[np.float64], other: NDArray[np.float64]) -> bool:
    """Return whether a factor and an offset can turn one distribution into the other, as they do for another unit."""
    first, second = ((np.quantile(values, _QUANTILES) - values.mean()) / values.std() for values in (one, other))
    chance = 3 * np.sqrt(1 / len(one) + 1 / len(other))
    return bool(np.abs(first - second).max() <= _SAME_SHAPE + chance)
