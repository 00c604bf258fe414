"""Declares the table of a private project: from its headings and a form, or from public rows.

This module needs the extra `tables`.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, TypeAlias

import click
import numpy as np

from metisfl.spec.table import DatePart, comparable
from metisfl.tables.date_parts import part_of
from metisfl_cli.projects.form import NO_PERSON, answers_in, items_of, person_in, refuse
from metisfl_cli.projects.tables import Choices, check_draft, quoted
from metisfl_reader.draft import headings_and_rows
from metisfl_reader.errors import TableError
from metisfl_reader.headings import spelled_as_in
from metisfl_reader.options import FileOptions
from metisfl_reader.reading import TableRows

Json: TypeAlias = dict[str, Any]

_OFTEN_MISSING = 0.02
_BOUNDS = re.compile(r"(-?\d+(?:\.\d+)?) +to +(-?\d+(?:\.\d+)?)( *, *often missing)?", re.IGNORECASE)
_PERSON = f"""
# The heading of the column that identifies a row's person. Write {NO_PERSON} if each row is another person.
person:
"""
_COLUMNS = """
# Answer in one of these ways:
#   18 to 100                 A number. Other values are moved to these bounds. Narrow bounds mean less noise.
#   0 to 20, often missing    The same, and the model also learns from the absence of a value.
#   no, yes                   A category, as the files spell it. Other values count as missing. List every class of
#                             the target, with the event last. If values have commas, write ["a, b", "c"].
#   unused                    An identifier, a date, or anything that is not known when you predict.
columns:
"""


def declared_table(
    files: Sequence[Path], target: str | None, parameters: Mapping[str, str], choices: Choices, form: Path
) -> tuple[Json, list[int]]:
    """Return `spec.table` from the user's answers, and the number of rows in each file. Raises click.ClickException."""
    if target is None:
        raise click.UsageError("name the column to predict with --target")
    if choices.time:
        raise click.UsageError("--time takes a date from the rows, so with --epsilon it needs --public")
    try:
        found = [headings_and_rows(file, FileOptions().overridden_by(parameters)) for file in files]
        names = list({comparable(name): name for headings, _ in found for name in headings}.values())
        target = spelled_as_in(names, target)
        texts = [spelled_as_in(names, name) for name in choices.texts]
        unused = {spelled_as_in(names, name) for name in (*choices.excluded, choices.person) if name} - {target}
        asked = [name for name in names if name not in (*unused, *texts)]

        asks_person = not (choices.person or choices.no_person)
        lines = "".join(f"  {quoted(name)}: \n" for name in asked)
        answers = answers_in(form, (_PERSON if asks_person else "") + _COLUMNS + lines)
        problems: list[str] = []
        person = person_in(answers, problems) if asks_person else choices.person
        person = person and spelled_as_in(names, person)
    except TableError as error:
        raise click.ClickException(str(error)) from error

    by_name = answers["columns"] if isinstance(answers.get("columns"), dict) else {}
    columns = []
    for name in asked:
        items = items_of(by_name.get(name))
        if name != target and (name == person or [item.casefold() for item in items] == ["unused"]):
            continue
        if column := _answered_column(items):
            columns.append({"name": name, **column})
        else:
            problems.append(f"{name}: give bounds as in 0.5 to 100, or at least two values with commas between them")
    if len(columns) + len(texts) < 2 and not problems:
        problems.append("columns: the model needs an input besides the target")
    refuse(form, problems)

    in_all_files = set.intersection(*(set(map(comparable, headings)) for headings, _ in found))
    columns += [{"name": name, "type": "Text"} for name in texts]
    columns = [each if comparable(each["name"]) in in_all_files else each | {"optional": True} for each in columns]
    table = {"columns": columns, "target": target} | ({"person": person} if person else {})
    check_draft(table, str(form))
    return table, [rows for _, rows in found]


def _answered_column(items: Sequence[str]) -> Json | None:
    """Return the fields of a column for the items of its answer; None if they are neither bounds nor values."""
    if bounds := _BOUNDS.fullmatch(", ".join(items)):
        indicator = {"missingIndicator": True} if bounds[3] else {}
        return {"type": "Number", "min": bounds[1], "max": bounds[2], **indicator}
    # Commas within bounds, as in "0,5 to 2,5", must not make a category. Bands such as "18 to 30, 31 to 50" are one.
    has_one_range = sum(bool(re.search(r"\d +to +-?\d", item)) for item in items) == 1
    is_mistyped = has_one_range and all(re.fullmatch(r"[-\d. ]+(to[-\d. ]+)?|.*missing", item) for item in items)
    return {"type": "Category", "values": list(items)} if len(items) > 1 and not is_mistyped else None


def with_bounds(table: Json, files: Sequence[TableRows]) -> Json:
    """Return the table with the bounds of these public rows, and with indicators for numbers that are often missing."""
    columns = []
    for column in table["columns"]:
        has_years = not {DatePart.YEAR, DatePart.ELAPSED}.isdisjoint(column.get("parts", ()))
        if column["type"] != "Number" and not has_years:
            columns.append(column)
            continue
        names = column.get("names", [column["name"]])
        values = np.concatenate([rows.columns[name] for rows in files for name in names]).astype(np.float64)
        if has_years:
            years = part_of(values, DatePart.YEAR)
            columns.append(column | _round_bounds(np.nanmin(years), np.nanmax(years) + 1))
        else:
            is_indicated = np.isnan(values).mean() > _OFTEN_MISSING and names != [table["target"]]
            indicator = {"missingIndicator": True} if is_indicated else {}
            columns.append(column | _round_bounds(np.nanmin(values), np.nanmax(values)) | indicator)
    return {**table, "columns": columns}


def _round_bounds(lowest: float, highest: float) -> Json:
    """Return a `min` and a `max` around these values, in steps of a hundredth to a tenth of their distance."""
    highest = highest if highest > lowest else lowest + 1
    digits = 1 - math.floor(math.log10(highest - lowest))
    step = 10.0**-digits
    bounds = {"min": math.floor(lowest / step) * step, "max": math.ceil(highest / step) * step}
    return {name: f"{value:.{max(0, digits)}f}" for name, value in bounds.items()}
