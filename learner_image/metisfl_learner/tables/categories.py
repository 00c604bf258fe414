"""Converts cells to the declared values of a category."""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable, Sequence

import numpy as np
import pyarrow.compute as pc
from numpy.typing import NDArray

from metisfl.spec.table import comparable
from metisfl_learner.tables.cells import Cells
from metisfl_learner.tables.errors import CellError, shown
from metisfl_learner.tables.numbers import MISSING
from metisfl_learner.tables.options import PREFIX

_ABSENT, _UNKNOWN = -1, -2
_SHOWN_VALUES = 10
_WHOLE_NUMBER = re.compile(r"([-+]?[0-9]{1,18})([.,]00?)?")


def to_indices(cells: Cells, values: Sequence[str], missing: Sequence[str]) -> NDArray[np.int32]:
    """Indices into `values`, and -1 for missing values. `missing`: the site's own markers. Raises CellError."""
    index_of = _matcher(values, missing)
    distinct = pc.unique(cells.texts)
    indices: NDArray[np.int32] = np.array([index_of(text) for text in distinct.to_pylist()], np.int32)
    indices = indices[np.asarray(pc.index_in(cells.texts, distinct))]
    if cells.numbers is not None:
        stored = ~np.isnan(cells.numbers)
        numbers, positions = np.unique(cells.numbers[stored], return_inverse=True)
        indices[stored] = np.array([index_of(as_text(number)) for number in numbers], np.int32)[positions]
    if (unknown := indices == _UNKNOWN).any():
        at = int(unknown.argmax())
        text = cells.texts[at].as_py() or (as_text(cells.numbers[at]) if cells.numbers is not None else "")
        declared = ", ".join(map(shown, values[:_SHOWN_VALUES])) + (", …" if values[_SHOWN_VALUES:] else "")
        problem = f"{shown(text)} is none of the values {declared}; correct it, or add it to parameter {PREFIX}missing"
        raise CellError(at, problem, int(unknown.sum()))
    return indices


def as_text(number: float) -> str:
    """A stored number as the value of a category."""
    return repr(float(number)).removesuffix(".0")


def _matcher(values: Sequence[str], missing: Sequence[str]) -> Callable[[str], int]:
    """Declared values win over markers of missing values, so NA can be a country."""
    lookups = [(key, _unique_keys(values, key)) for key in (str.strip, comparable, _whole_number)]
    markers = {*MISSING, *map(comparable, missing)}

    def index_of(text: str) -> int:
        for key, indices in lookups:
            if (found := indices.get(key(text))) is not None:
                return found
        return _ABSENT if comparable(text) in markers else _UNKNOWN

    return index_of


def _unique_keys(values: Sequence[str], key: Callable[[str], Hashable]) -> dict[Hashable, int]:
    keys = list(map(key, values))
    return {each: index for index, each in enumerate(keys) if each is not None and keys.count(each) == 1}


def _whole_number(text: str) -> int | None:
    """Spreadsheet programs turn the code 01 into 1, and pandas turns 1 into 1.0."""
    found = _WHOLE_NUMBER.fullmatch(text.strip())
    return int(found[1]) if found else None
