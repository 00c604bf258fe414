"""Describes a site's table without its rare values, bounds or exact size. `metisfl site describe` starts it.

Standard input: JSON with the site's `parameters` and its `policy`.
Standard output: a `metisfl_site.offers.description.Table` as JSON, or a string that says why there is none.
"""

import json
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from metisfl.host.extras import TABLES, lacking
from metisfl.sites.policy import PolicySpec, TablePolicy
from metisfl.spec.table import ColumnSpec, comparable
from metisfl_reader.errors import TableError
from metisfl_reader.options import FileOptions

if TYPE_CHECKING:
    from metisfl.tables.preparation import Columns
    from metisfl_reader.cells import Sheet
    from metisfl_reader.digests import Digests

LEAST_COUNT = 11
_MOST_CODES = 20
"""A column with more different values may identify persons."""

_NUMBER = re.compile(r"[-+\d.,:/ ]+")
_LEAST_STEP = 50


def described(parameters: Mapping[str, str], policy: PolicySpec) -> dict[str, Any]:
    """Describe the size of the table, and the columns that the policy allows. Raises TableError."""
    from metisfl_reader.cells import ReaderArguments
    from metisfl_reader.draft import draft
    from metisfl_reader.reading import examples_of, logged, read_rows

    file = Path(parameters["data"])
    options = FileOptions().overridden_by(parameters)
    rules = policy.table or TablePolicy()

    # Read the headings, and guess the type of each column.
    # Dates have the type Other, because coordinators of 0.11.0 know no type for them.
    guessed = draft(file, None, options, _ignore)
    drafted = {comparable(column["name"]): column for column in guessed.table["columns"] if column["type"] != "Date"}
    sheet = examples_of(file, ReaderArguments([], options, _ignore, _ignore, logged(_ignore)), [])
    renamed = {comparable(column.heading): column.name for column in options.columns.values() if column.heading}
    names = [
        renamed.get(comparable(heading)) or " ".join(heading.split()) for heading in sheet.headings if heading.strip()
    ]
    if _may_be_a_record(names, drafted):
        raise TableError("a heading looks like a value, so the first row may be data; if it is, set table.names")

    # Describe only the columns that the policy allows.
    allowed_names = names if rules.columns is None else [*rules.columns, rules.person or ""]
    allowed = set(map(comparable, allowed_names))
    shown_names = [name for name in names if comparable(name) in allowed]
    columns = {
        name: {"name": name, "type": drafted.get(comparable(name), {}).get("type", "Other")} for name in shown_names
    }

    # Which columns are mostly empty, and which values are frequent, are exact statistics. Some policies allow none.
    if policy.send_statistics and policy.differential_privacy is None:
        least_count = max(LEAST_COUNT, rules.min_count or 0)
        categories = [
            ColumnSpec.model_validate(drafted[comparable(name)] | {"name": name})
            for name in shown_names
            if columns[name]["type"] == "Category" and comparable(name) != comparable(rules.person or "")
        ]
        if categories:
            identify = partial(_persons, person=rules.person)
            rows = read_rows(file, categories, options, _ignore, identify=identify, others=names)
            assert rows.digests is not None
            for category in categories:
                codes = rows.columns[category.name]
                columns[category.name]["values"] = [
                    value
                    for code, value in enumerate(category.values or ())
                    if _are_many(rows.digests, np.flatnonzero(codes == code), least_count)
                ]

        for name, column in columns.items():
            # A few numbers look like a category if they happen to be 0 or 1. That type would show that they are few.
            has_few_codes = column.get("values") == [] and drafted[comparable(name)]["values"] == ["0", "1"]
            is_numeric = column["type"] == "Number" or has_few_codes
            if is_numeric and 2 * guessed.numbers[comparable(name)] < len(sheet.rows):
                columns[name] = {"name": name, "type": "Number", "mostlyEmpty": True}
    return {"rows": size_of(len(sheet.rows)), "columns": list(columns.values())}


def _may_be_a_record(names: Sequence[str], drafted: Mapping[str, Any]) -> bool:
    """Return whether the table's first row may be data instead of headings.

    It may be if a heading is a number. If the table has no numeric column, it may also be if a heading occurs among its
    own column's values.
    """
    has_numeric_column = any(all(map(_NUMBER.fullmatch, column.get("values", ()))) for column in drafted.values())
    heading_is_among_values = any(name in map(comparable, column.get("values", ())) for name, column in drafted.items())
    return any(map(_NUMBER.fullmatch, names)) or (heading_is_among_values and not has_numeric_column)


def _persons(sheet: Sheet, converted: Columns, position: Callable[[str], int], person: str | None) -> Digests:
    """Return the ID of each row's person, with one line for each column that may identify persons: shape (lines, rows).

    If the policy names that column, there is one line. Otherwise, the first line treats each row as a person. Further
    lines are for each column that is named like an identifier, or has many values of which none fills more than a
    quarter of the rows.
    """
    from metisfl_reader.digests import cell_digests, row_digests
    from metisfl_reader.draft import names_identifier

    if person is not None:
        return row_digests(sheet, converted, position, person)[np.newaxis]
    candidate_ids = [np.arange(len(sheet.rows), dtype=np.uint64)]
    for heading, cells in zip(sheet.headings, sheet.columns, strict=True):
        digests = cell_digests(cells)
        _, counts = np.unique(digests, return_counts=True)
        is_named_like_id = names_identifier(heading) and len(counts) > 2
        has_many_rare_values = len(counts) > _MOST_CODES and 4 * counts.max() <= len(digests)
        if is_named_like_id or has_many_rare_values:
            candidate_ids.append(digests)
    return np.stack(candidate_ids)


def _are_many(persons: Digests, rows: NDArray[np.intp], least: int) -> bool:
    """Return whether `rows` belong to at least `least` persons, by every line of `persons`.

    The first rows are tried first, because they are usually enough.
    """
    first_rows = rows[: 20 * least]
    return all(len(np.unique(ids[first_rows])) >= least or len(np.unique(ids[rows])) >= least for ids in persons)


def size_of(rows: int) -> dict[str, int]:
    """Return the range of a number of rows, to one significant digit, and no finer than in steps of 50."""
    digit_count = len(str(rows))
    step = max(_LEAST_STEP, 10 ** (digit_count - 1))
    at_least = rows // step * step
    return {"atLeast": at_least, "below": at_least + step}


def _ignore(_: object) -> None:
    pass


def main() -> None:
    question = json.load(sys.stdin)
    answer: str | dict[str, Any]
    try:
        problem = lacking("tables", *TABLES)
        if problem:
            answer = f"reading a table {problem}"
        else:
            answer = described(question["parameters"], PolicySpec.model_validate_json(question["policy"]))
    except TableError as error:
        answer = str(error)
    json.dump(answer, sys.stdout)


if __name__ == "__main__":
    main()
