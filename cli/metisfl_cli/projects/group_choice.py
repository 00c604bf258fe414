"""Asks whether a new project must hold out whole groups of rows, which may be persons or places."""

import math
import shlex
from collections.abc import Sequence
from itertools import islice
from typing import Any

import click
import numpy as np
from numpy.typing import NDArray

from metisfl.spec.table import comparable
from metisfl_cli.projects.held_out import no_persons
from metisfl_cli.projects.persons import MOST_COLUMNS, names_period
from metisfl_cli.projects.pooled_rows import PooledRows
from metisfl_cli.projects.recognised_groups import find_recognised_groups
from metisfl_reader.codes import names_codes
from metisfl_reader.digests import cell_digests
from metisfl_reader.draft import Draft
from metisfl_reader.reading import TableRows

type Json = dict[str, Any]


def require_choice_of_groups(
    table: Json, drafts: Sequence[Draft], files: Sequence[TableRows], rows: PooledRows, ruled_out: Sequence[str]
) -> None:
    """Raise click.ClickException if a model would err much more on new groups of a column that is not `ruled_out`."""
    names = [column["name"] for column in table["columns"] if column["type"] != "Text"]
    inputs = {name: rows.column(name) for name in names[:MOST_COLUMNS] if name != table["target"]}
    if not inputs:
        return
    taken = no_persons(table, drafts, ruled_out)
    candidates = {
        name: values
        for name, values in (inputs | _unused_columns(files, rows)).items()
        if comparable(name) not in taken and not names_codes(name) and not names_period(name)
        if _groups_within_files(values, rows)
    }
    if (found := find_recognised_groups(candidates, inputs, rows.target)) is None:
        return
    times = "many" if math.isinf(found.factor) else f"{found.factor:.1f}"
    raise click.ClickException(
        f"a model can recognise the rows with the same '{found.name}': a quick fit errs {times} times as much for "
        f"a new '{found.name}' as for one that it was trained on. Run the command again with one of these:\n"
        f"  --person {shlex.quote(found.name)}, to hold out whole groups, if the model will predict for new persons "
        "or places\n"
        "  --no-person, to hold out single rows, if it will only predict for those in these files"
    )


def _groups_within_files(values: NDArray[Any], rows: PooledRows) -> bool:
    """Return whether a column tells more than the file of a row."""
    return bool(((values[1:] != values[:-1]) & (rows.files[1:] == rows.files[:-1])).any())


def _unused_columns(files: Sequence[TableRows], rows: PooledRows) -> dict[str, NDArray[np.intp]]:
    """Return the undeclared columns that all files have, as codes, with -1 for a missing value."""
    unused = [dict(each.unused) for each in files]
    columns = {}
    for heading in islice((name for name in unused[0] if all(name in own for own in unused)), MOST_COLUMNS):
        digests = np.concatenate(
            [cell_digests(own[heading].take(rows.positions_in(file))) for file, own in enumerate(unused)]
        )
        columns[heading] = np.where(digests == 0, -1, np.unique(digests, return_inverse=True)[1])
    return columns
