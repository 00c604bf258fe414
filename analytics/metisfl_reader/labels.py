"""Decides whether a column of Stata or SPSS is read by its value labels or by its codes.

Stata's `encode` and R's factors store the grades 0, 1 and 2 as the codes 1, 2 and 3. Both readings can fit a
declaration, so the codes are only read if no label contradicts them.

A column that is read by its labels, and also has codes without one, is refused until `table.labels.COLUMN` is set.
"""

import re
from collections.abc import Iterable, Mapping

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from metisfl_reader.cells import Cells, as_text
from metisfl_reader.errors import CellError, shown
from metisfl_reader.options import ColumnOptions

_NUMBER = re.compile(r"[-+]?(?:\d+(?:[.,]\d+)*|[.,]\d+)(?:[eE][-+]?\d+)?")


def labels_of(cells: Cells, own: ColumnOptions) -> dict[str, str]:
    """Return the labels that may be read, by their codes as text."""
    if own.labels == "ignore":
        return {}
    stored_type = float if cells.numbers is None else cells.numbers.dtype.type
    labels = {}
    for code, label in cells.labels.items():
        text = code if isinstance(code, str) else as_text(stored_type(code))
        labels[text] = label
    return labels


def contradict_codes(labels: Mapping[str, str]) -> bool:
    """Return whether a label is another number than its code, or all labels with a number count from another start, as
    'ECOG 0' and 'ECOG 1' do for the codes 1 and 2."""
    offsets = []
    for code, label in labels.items():
        label = label.strip()
        numbers_in_label = _NUMBER.findall(label)
        if len(numbers_in_label) == 1 and _NUMBER.fullmatch(code):
            offsets.append(_number(numbers_in_label[0]) - _number(code))
            if numbers_in_label[0] == label and offsets[-1] != 0:
                return True

    have_same_offset = len(offsets) > 1 and len(set(offsets)) == 1
    return have_same_offset and offsets[0] != 0


def by_labels(cells: Cells, own: ColumnOptions, missing: Iterable[str]) -> Cells:
    """Return the column as text, as the package shows it. Raises CellError if labels and codes could be confused."""
    labels = labels_of(cells, own)
    codes, positions = distinct_codes(cells)
    # A marker of missing values names a code, unless it is also a label.
    markers = set(missing).difference(map(str.strip, labels.values()))

    code_lacks_label = [bool(code.strip()) and code not in labels and code not in markers for code in codes]
    lacks_label = np.array(code_lacks_label)[positions]
    if lacks_label.any() and own.labels is None and contradict_codes(labels):
        first_row = int(lacks_label.argmax())
        problem = (
            f"{shown(codes[positions[first_row]])} has no value label, and the labels of other codes look like other "
            f"numbers. To read the labels, set {own.parameter('labels', 'use')}"
        )
        raise CellError(first_row, problem, int(lacks_label.sum()))

    texts = pa.array([code if code in markers else labels.get(code, code) for code in codes], pa.string())
    return Cells(texts.take(positions))


def distinct_codes(cells: Cells) -> tuple[list[str], NDArray[np.int32]]:
    """Return the distinct cells as text, and the position of each cell among them."""
    distinct, positions = cells.encoded
    texts = distinct.to_pylist()
    if cells.numbers is not None and (has_number := ~np.isnan(cells.numbers)).any():
        numbers, inverse = np.unique(cells.numbers[has_number], return_inverse=True)
        positions = positions.copy()
        positions[has_number] = inverse + len(texts)
        texts += map(as_text, numbers)
    return texts, positions


def _number(text: str) -> float:
    """Parse a number with either decimal mark. A number with several marks is no code, and gives NaN."""
    try:
        return float(text.replace(",", "."))
    except ValueError:
        return np.nan
