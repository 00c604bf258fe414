"""Finds the rows of a sheet that are not examples: notes, units, repeated headings and summaries."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from metisfl.spec.table import comparable
from metisfl_reader import summaries
from metisfl_reader.cells import Cells, ReaderArguments, Sheet, plain_numbers
from metisfl_reader.errors import TableError, shown
from metisfl_reader.headings import HEAD_ROWS, is_number, width
from metisfl_reader.numbers import LIMIT_SIGN, MISSING_NUMBERS
from metisfl_reader.options import PREFIX, FileOptions

_MEASURED = re.compile(rf"({LIMIT_SIGN})?\d")
"""The beginning of a cell such as 12 cm or <3, which is a measurement and not a word."""

_MAX_LABEL = 60
_SENTENCE_WORDS = 4


def without_notes(sheet: Sheet, values: Sequence[str], request: ReaderArguments) -> Sheet:
    """Return the sheet without the notes below the table.

    A note is the only cell of its row, has several words, and is none of the declared `values`. In a column of
    free text, it must also follow an empty row.
    """
    # Go up from the last row. The rows from `end` on look like notes, and those from `notes_start` on count as notes.
    end = notes_start = len(sheet.rows)
    declared = set(map(comparable, values))
    texts = request.text_positions(sheet.headings)
    while end > max(1, len(sheet.rows) - HEAD_ROWS) and len(sheet.columns) > 2:
        row = sheet.row(end - 1)
        words = "".join(row).split()
        is_sentence = len(words) >= _SENTENCE_WORDS
        is_name = len(words) < 2 or (not is_sentence and is_number(words[-1]))  # such as 'Patient 51'
        if width(row) > 1 or is_name or comparable(" ".join(words)) in declared:
            break

        end -= 1
        follows_empty_row = sheet.rows[end] > sheet.rows[end - 1] + 1
        has_only_notes_below = notes_start == end + 1
        is_text = any(row[position] for position in texts)
        if follows_empty_row or (has_only_notes_below and is_sentence and not is_text):
            notes_start = end

    if notes_start == len(sheet.rows):
        return sheet
    request.log(f"the notes below the table, from row {sheet.rows[notes_start]}, are not read")
    columns = [cells.slice(0, notes_start) for cells in sheet.columns]
    return replace(sheet, columns=columns, rows=sheet.rows[:notes_start])


def refuse_dashes(sheet: Sheet, values: Sequence[str]) -> None:
    """Refuse a first row that has only dashes and empty cells, by raising TableError.

    It is accepted if a dash is one of the declared `values`.
    """
    texts = {cell.strip() for cell in sheet.row(0)} - {""}
    has_only_dashes = bool(texts) and not "".join(texts).strip("-–—=:")
    if len(sheet.columns) > 2 and has_only_dashes and texts.isdisjoint(values):
        raise TableError(f"row {sheet.rows[0]} has only dashes, as a line or a row of units has; remove it")


def refuse_words(sheet: Sheet, index: int, numbers: Sequence[int], options: FileOptions) -> None:
    """Refuse row `index` if it holds headings or units instead of data, by raising TableError.

    That is assumed if it repeats the headings, or if it is the first row and has words in the numeric columns, whose
    positions are `numbers`.
    """
    row = sheet.row(index)
    repeated_headings = sum(
        bool(text) and comparable(text) == comparable(heading)
        for text, heading in zip(row, sheet.headings, strict=True)
    )
    if 2 * repeated_headings > width(sheet.headings):
        raise TableError(f"row {sheet.rows[index]} repeats the headings; remove it")
    if index == 0 and all(row):
        refuse_dashes(sheet, ())

    numeric_cells = [row[position] for position in numbers]
    markers = {*MISSING_NUMBERS, *map(str.lower, options.missing)}
    words = [cell for cell in numeric_cells if cell.lower() not in markers and not _MEASURED.match(cell)]
    if index == 0 and len(words) > 1 and not any(map(is_number, numeric_cells)):
        advice = f"remove parameter {PREFIX}names" if options.names else "remove the row"
        raise TableError(
            f"row {sheet.rows[0]} has words such as {shown(words[0])} in place of numbers. If they are units or "
            f"headings, {advice}. If they mean missing values, empty the cells"
        )


def refuse_summaries(
    sheet: Sheet, searched: Mapping[int, Sequence[str]], numbers: summaries.Numbers, options: FileOptions
) -> None:
    """Raise TableError if a row seems to be a total or another summary of other rows.

    `searched` has the positions of the columns that could hold a label such as Total. It maps each to the column's
    declared values, which do not count as labels.
    """
    if options.summaries == "none":
        return

    # For each suspect row, keep the first reason to suspect it.
    evidence: dict[int, str] = {}
    for position, values in searched.items():
        labels = _labels(sheet.columns[position], values, is_first=position == 0)
        row = _first_plainly_labelled_row(sheet, position, labels)
        if row is not None:
            evidence.setdefault(row, f"begins with {shown(labels[row])}")
        row = summaries.labelled_summary(labels, numbers)
        if row is not None:
            evidence.setdefault(row, f"has {shown(labels[row])}")

    # A summary without a label is recognised by its numbers. Its first cell is often empty.
    unnamed_rows = np.flatnonzero(sheet.columns[0].are_empty()).tolist() if 0 in searched else []
    subtotals = dict.fromkeys(unnamed_rows, "total") if 2 * len(unnamed_rows) < len(sheet.rows) else {}
    for row in (summaries.unlabelled_total(numbers), summaries.labelled_summary(subtotals, numbers, exact=True)):
        if row is not None:
            evidence.setdefault(row, "has the sums of other rows")
    if unnamed_rows == [len(sheet.rows) - 1] and summaries.is_mean_of_others(unnamed_rows[0], numbers):
        evidence.setdefault(unnamed_rows[0], "has the means of the other rows")

    if evidence:
        first_row = min(evidence)
        raise TableError(
            f"row {sheet.rows[first_row]} {evidence[first_row]}, and seems to be a summary; remove it and all other "
            f"summaries. If the file has none, set parameter {PREFIX}summaries=none"
        )


def _labels(cells: Cells, values: Sequence[str], *, is_first: bool) -> dict[int, str]:
    """Return the cells of a column that look like labels of summaries, such as Total, by their row."""
    # The search is slow. It is needless if no cell begins with a letter, but a first cell can also be '(total)'.
    if pc.max(cells.texts).as_py() < "A" and (not is_first or _are_numbers(cells)):
        return {}
    distinct = pc.unique(cells.texts)
    distinct = distinct.filter(pc.less_equal(pc.utf8_length(distinct), _MAX_LABEL))
    declared = set(map(comparable, values))
    if not is_first:
        declared.add("n")  # N mostly means no.
    matching = distinct.filter(pc.match_substring_regex(distinct, summaries.LABEL, ignore_case=True))
    labels = [text for text in matching.to_pylist() if comparable(text) not in declared]
    if not labels:
        return {}
    rows = np.flatnonzero(np.asarray(pc.is_in(cells.texts, pa.array(labels, distinct.type))))
    return dict(zip(rows.tolist(), map(str.strip, cells.texts.take(rows).to_pylist()), strict=True))


def _are_numbers(cells: Cells) -> bool:
    try:
        plain_numbers(cells.texts, [""])
    except pa.ArrowInvalid:
        return False
    return True


def _first_plainly_labelled_row(sheet: Sheet, position: int, labels: Mapping[int, str]) -> int | None:
    """Return the first row that begins with a word such as Total, unless that is an ordinary value of the column."""
    plain = {text for text in set(labels.values()) if summaries.is_plain_label(text)}
    rows = [row for row, text in labels.items() if text in plain]
    if not rows:
        return None
    # The value of a category is suspect only if it occurs nowhere but below all other rows.
    are_last = 0 < min(labels) == len(sheet.rows) - len(labels)
    if not are_last and _is_category(sheet.columns[position], list(labels)):
        return None
    return next((row for row in rows[:HEAD_ROWS] if not any(sheet.row(row)[:position])), None)


def _is_category(cells: Cells, labelled: Sequence[int]) -> bool:
    """Return whether the column looks like a category: apart from the `labelled` rows, it has words that repeat.

    A column with only labels counts as one if they fill most rows.
    """
    others = cells.take(np.setdiff1d(np.flatnonzero(~cells.are_empty()), labelled))
    if not len(others.texts):
        return 2 * len(labelled) > len(cells.texts)
    return not is_number(others.text(0)) and 2 * len(pc.unique(others.texts)) <= len(others.texts)
