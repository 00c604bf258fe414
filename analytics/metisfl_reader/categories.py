"""Converts cells to the declared values of a category."""

import re
from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

from metisfl.spec.table import comparable
from metisfl.text import listed
from metisfl_reader.cells import Cells
from metisfl_reader.errors import CellError, TableError, shown
from metisfl_reader.labels import contradict_codes, distinct_codes, labels_of
from metisfl_reader.numbers import MISSING, Notation
from metisfl_reader.options import ARROW, PREFIX, ColumnOptions, FileOptions

ABSENT = -1
UNKNOWN = -2
_SHOWN_VALUES = 10
_KEPT_FINDERS = 1024
"""A model that predicts one row at a time would otherwise index the declared values for each row."""

_WHOLE_NUMBER = re.compile(r"([-+]?[0-9]{1,18})([.,]00?)?")


def to_indices(cells: Cells, values: Sequence[str], notation: Notation, *, strict: bool = True) -> NDArray[np.int32]:
    """Return the index of each cell in `values`, and ABSENT for missing values. Other values become UNKNOWN, or raise
    CellError if `strict` is set. Raises TableError for a wrong mapping."""
    index_of = matcher(values, notation)
    texts, positions = distinct_codes(cells)
    indices: NDArray[np.int32] = np.array([index_of(text) for text in texts], np.int32)[positions]
    if strict and (unknown := indices == UNKNOWN).any():
        first_unknown = int(unknown.argmax())
        found_values = [text.strip() for text in texts if index_of(text) != ABSENT]
        problem = _why_unknown(texts[positions[first_unknown]].strip(), values, found_values, notation.own)
        raise CellError(first_unknown, problem, int(unknown.sum()))
    return indices


def declares_labels(cells: Cells, values: Sequence[str], notation: Notation) -> bool:
    """Return whether `values` stand for the column's labels instead of its codes. That is one choice for the whole
    column, because a label can look like another value's code."""
    index_of = matcher(values, notation)
    options = notation.own
    labels = labels_of(cells, options)

    # The labels win if a label and its code match different declared values.
    for code, label in labels.items():
        by_label = index_of(label)
        by_code = index_of(code)
        if by_label >= 0 and by_code >= 0 and by_label != by_code:
            return True

    # The site has said what the codes that it maps mean.
    if contradict_codes({code: label for code, label in labels.items() if code not in options.values}):
        return True

    # Otherwise, the reading that leaves fewer values unknown wins. In a tie, the labels do.
    codes = [code for code in distinct_codes(cells)[0] if code in labels and code not in options.missing]
    unknown_labels = sum(index_of(labels[code]) == UNKNOWN for code in codes)
    return unknown_labels <= sum(index_of(code) == UNKNOWN for code in codes)


def _why_unknown(text: str, values: Sequence[str], found: Sequence[str], own: ColumnOptions) -> str:
    """Explain a value that is not declared. The message lists all values of the column: with the codes 1 and 2 for 0
    and 1, mapping only the 2 would merge both."""
    mapping = "|".join(f"{spelling}{ARROW}{value}" for spelling, value in {**own.values, text: "VALUE"}.items())
    return (
        f"{shown(text)} is none of the values {_listed(values)}; the column has {_listed(sorted(set(found)))}. If it "
        "is a further category, add it to the column's values in spec.table. Otherwise, correct it, or map each "
        f"spelling that means another declared value, as in {own.parameter('values', mapping[:1000])}"
        f"{own.missing_advice(text)}"
    )


def _listed(values: Sequence[str]) -> str:
    return listed(map(shown, values), _SHOWN_VALUES)


def finder(texts: Sequence[str]) -> Callable[[str], int | None]:
    """Return a function that finds a cell among `texts`. It ignores case and the like, unless they tell two texts
    apart."""
    return _finder(tuple(texts))


@lru_cache(_KEPT_FINDERS)
def _finder(texts: Sequence[str]) -> Callable[[str], int | None]:
    lookups = [(key, _unique_keys(texts, key)) for key in (str.strip, comparable, _whole_number, without_midnight)]

    def find(text: str) -> int | None:
        for key, known in lookups:
            index = known.get(key(text))
            if index is not None:
                return index
        return None

    return find


def mapped_values(values: Sequence[str], options: FileOptions, name: str) -> list[str]:
    """Return what these values of a file mean in the column `name`, without those that the options call missing."""
    own = options.of(name)
    meanings = dict.fromkeys([*options.missing, *own.missing], "") | dict(own.values)
    find, meant = finder(list(meanings)), list(meanings.values())
    mapped = (value if (index := find(value)) is None else meant[index] for value in values)
    return list(dict.fromkeys(filter(None, mapped)))


def without_midnight(text: str) -> str:
    """Remove the time from a date, which workbooks store as its first second."""
    return text.strip().removesuffix(" 00:00:00")


def matcher(values: Sequence[str], notation: Notation) -> Callable[[str], int]:
    """Return a function that gives a cell's index in `values`, ABSENT or UNKNOWN. The column's own options win over
    declared values, and these win over other markers, so NA can be a country."""
    options = notation.own
    find_declared = finder(values)

    # The spellings that the column's options declare as missing, or map to a value.
    index_by_option = dict.fromkeys(options.missing, ABSENT)
    for spelling, value in options.values.items():
        index = find_declared(value)
        if index is None:
            problem = (
                f"{PREFIX}values.{options.name} maps to {shown(value)}, which is none of the values {_listed(values)}"
            )
            raise TableError(problem, options.name)
        index_by_option[spelling] = index

    # Declared values are searched with the site's, so that a mapping of 'aa' leaves a declared 'AA' as it is.
    index_by_spelling = {value.strip(): index for index, value in enumerate(values)} | index_by_option
    find_known = finder(list(index_by_spelling))
    known_indices = list(index_by_spelling.values())
    find_in_options = finder(list(index_by_option))
    markers = {*MISSING, *map(comparable, notation.shared)}
    option_indices = list(index_by_option.values())

    def index_of(text: str) -> int:
        if (position := find_known(text)) is not None:
            return known_indices[position]
        if (position := find_in_options(text)) is not None and option_indices[position] == find_declared(text):
            return option_indices[position]
        return ABSENT if comparable(text) in markers else UNKNOWN

    return index_of


def _unique_keys(values: Sequence[str], key: Callable[[str], Hashable]) -> dict[Hashable, int]:
    """Map the key of each value to the value's index, leaving out None and keys that several values share."""
    keys = list(map(key, values))
    counts = Counter(keys)
    return {
        value_key: index for index, value_key in enumerate(keys) if value_key is not None and counts[value_key] == 1
    }


def _whole_number(text: str) -> int | None:
    """Return the whole number that a text spells, if any. Spreadsheet programs turn the code 01 into 1, and pandas
    turns 1 into 1.0."""
    match = _WHOLE_NUMBER.fullmatch(text.strip())
    return int(match[1]) if match else None
