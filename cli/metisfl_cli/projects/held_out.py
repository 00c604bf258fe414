"""Finds the persons whom a new project holds out, and describes its split by time."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from metisfl.spec.table import DatePart, TableSpec, comparable
from metisfl.tables.date_parts import dates_of
from metisfl.text import plural
from metisfl_cli.projects.notes import Notes
from metisfl_cli.projects.persons import MOST_ROWS, PersonColumn, find_person
from metisfl_learner.tables.split import TableSplit
from metisfl_learner.tables.splitting import Share
from metisfl_reader.codes import names_codes
from metisfl_reader.date_drafts import LEAST_DAYS
from metisfl_reader.digests import cell_digests
from metisfl_reader.draft import Draft, Note, names_identifier
from metisfl_reader.reading import TableRows

type Json = dict[str, Any]


def unnamed_person(
    table: Json, drafts: Sequence[Draft], files: Sequence[TableRows], ruled_out: Sequence[str]
) -> PersonColumn | None:
    """Return a column whose values show that it identifies persons. It is none of those in `ruled_out`."""
    taken = no_persons(table, drafts, ruled_out)
    columns = [_with_unused(rows) for rows in files]
    declared = [column["name"] for column in table["columns"] if column["type"] not in ("Date", "Text")]
    candidates = [name for name in columns[0] if comparable(name) not in taken if all(name in each for each in columns)]
    # The draft has passed over the identifiers of wards and the like, so these count only if they decide the target.
    identifiers = [name for name in candidates if names_identifier(name)]
    others = [name for name in candidates if name not in identifiers and not names_codes(name)]
    return find_person(columns, identifiers, [table["target"]]) or find_person(columns, others, declared)


def no_persons(table: Json, drafts: Sequence[Draft], ruled_out: Sequence[str]) -> set[str]:
    """Return the `comparable` names of the columns that are known to be something else than persons."""
    return {*map(comparable, [table["target"], *ruled_out]), *(name for drafted in drafts for name in drafted.dates)}


def _with_unused(rows: TableRows) -> dict[str, Any]:
    """Return the declared columns, and the others as codes. An identifier can be a text with too many values."""
    columns = {name: values for name, values in rows.columns.items() if not values.dtype.hasobject}
    for heading, cells in rows.unused:
        digests = cell_digests(cells.slice(0, MOST_ROWS))
        # Gaps rule a column out, unless its heading names an identifier. Each of them is then a group of its own.
        gaps = len(digests) + np.arange(len(digests)) if names_identifier(heading) else -1
        columns.setdefault(heading, np.where(digests == 0, gaps, np.unique(digests, return_inverse=True)[1]))
    return columns


def describe_time_split(
    table: TableSpec, files: Mapping[Path, TableRows], held_out: float, notes: Notes
) -> tuple[str, list[Path]]:
    """Return a text on the rows of each side of `table.time`, and the files that have no training rows.

    The notes name the files that lack a side, and a training period without all seasons.
    """
    assert table.time is not None
    date = table.time.held_out_from
    splits = {file: TableSplit.of(rows, table, Share(0, held_out)) for file, rows in files.items()}
    for file, split in splits.items():
        if not len(split.train):
            notes.add(Note(f"there are no training rows before {date}, so this site only evaluates"), file)
        elif not len(split.test):
            notes.add(Note(f"there are no held-out rows from {date} on, so the metrics do not cover this site"), file)

    days = np.concatenate([dates_of(split.rows.columns, table)[split.train] for split in splits.values()])
    if len(days) and np.ptp(days) < LEAST_DAYS[DatePart.MONTH]:
        text = (
            "the training rows cover less than a year, so the model cannot learn the seasons. If these matter, its "
            "errors in other months can be much larger than the metrics say"
        )
        notes.add(Note(text))

    train = sum(len(split.train) for split in splits.values())
    test = sum(len(split.test) for split in splits.values())
    line = f"held out: {plural(test, 'row')} from {date} on; {train:,} earlier ones are trained on"
    if unused := sum(split.unused for split in splits.values()):
        line += f", and {unused:,} stay unused, so that no person is on both sides"
    if any(DatePart.ELAPSED in (column.parts or ()) for column in table.columns):
        line += f"\nthe model follows a trend only until {date}, so its errors can grow later; move that date regularly"
    return line, [file for file, split in splits.items() if not len(split.train)]
