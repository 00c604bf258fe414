"""Describes a site's table without its rare values, bounds or exact size. `metisfl site describe` starts it.

Standard input: JSON with the site's `parameters` and its `policy`.
Standard output: a `metisfl.offers.description.Table` as JSON, or a string that says why there is none.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from metisfl.host.extras import TABLES, lacking
from metisfl.sites.policy import PolicySpec, TablePolicy
from metisfl.spec.table import ColumnSpec, comparable
from metisfl_learner.tables.errors import TableError
from metisfl_learner.tables.options import FileOptions

LEAST_COUNT = 11
_LEAST_STEP = 50


def described(parameters: Mapping[str, str], policy: PolicySpec) -> dict[str, Any]:
    """Only the columns that the policy allows. Raises TableError."""
    from metisfl_learner.tables.cells import Request
    from metisfl_learner.tables.digests import row_digests
    from metisfl_learner.tables.draft import draft
    from metisfl_learner.tables.reading import examples_of, logged, read_rows

    file, options, rules = (
        Path(parameters["data"]),
        FileOptions().overridden_by(parameters),
        policy.table or TablePolicy(),
    )
    drafted = {comparable(each["name"]): each for each in draft(file, None, options, _ignore)["columns"]}
    sheet = examples_of(file, Request([], options, _ignore, _ignore, logged(_ignore)), [])
    renamed = {comparable(each.heading): each.name for each in options.columns.values() if each.heading}
    names = [renamed.get(comparable(each)) or " ".join(each.split()) for each in sheet.headings if each.strip()]
    if any(re.fullmatch(r"[-+\d.,:/ ]+", name) for name in names):
        raise TableError("a heading is a number, so the first row may be a record; if it is, set table.names")
    allowed = {comparable(each) for each in (names if rules.columns is None else [*rules.columns, rules.person or ""])}
    shown = [name for name in names if comparable(name) in allowed]
    columns = {name: {"name": name, "type": drafted.get(comparable(name), {}).get("type", "Other")} for name in shown}
    # Which values are frequent is an exact statistic, and some policies allow none.
    if policy.send_statistics and policy.differential_privacy is None:
        categories = [
            ColumnSpec.model_validate(drafted[comparable(name)] | {"name": name})
            for name in shown
            if columns[name]["type"] == "Category" and comparable(name) != comparable(rules.person or "")
        ]
        identify = partial(row_digests, person=rules.person) if rules.person else None
        if categories:
            rows = read_rows(file, categories, options, _ignore, identify=identify, others=names)
            persons = rows.numbers if rows.digests is None else rows.digests
            for column in categories:
                counts = (
                    len(np.unique(persons[rows.columns[column.name] == at])) for at in range(len(column.values or ()))
                )
                pairs = zip(column.values or (), counts, strict=True)
                columns[column.name]["values"] = [value for value, n in pairs if n >= max(LEAST_COUNT, rules.min_count)]
    return {"rows": size_of(len(sheet.rows)), "columns": list(columns.values())}


def size_of(rows: int) -> dict[str, int]:
    """To one significant digit, and no finer than in steps of 50."""
    step = max(_LEAST_STEP, 10 ** (len(str(rows)) - 1))
    return {"atLeast": rows // step * step, "below": (rows // step + 1) * step}


def _ignore(_: object) -> None:
    pass


def main() -> None:
    question = json.load(sys.stdin)
    try:
        problem = lacking("tables", *TABLES)
        answer = (
            f"reading a table {problem}"
            if problem
            else described(question["parameters"], PolicySpec.model_validate_json(question["policy"]))
        )
    except TableError as error:
        answer = str(error)
    json.dump(answer, sys.stdout)


if __name__ == "__main__":
    main()
