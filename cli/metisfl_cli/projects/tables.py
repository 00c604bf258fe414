"""Drafts `spec.table` from a file, as YAML."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from metisfl.host.extras import TABLES
from metisfl_cli.extras import require


def draft_table(
    file: Path, target: str | None, parameters: Mapping[str, str], *, with_person: bool = False
) -> dict[str, Any]:
    """Returns the declaration, and prints notes on what the user should check. Raises click.ClickException."""
    require("tables", *TABLES)
    from pydantic import ValidationError

    from metisfl.spec.table import TableSpec
    from metisfl_learner.tables.draft import draft
    from metisfl_learner.tables.errors import TableError
    from metisfl_learner.tables.options import FileOptions

    try:
        options = FileOptions().overridden_by(parameters)
        drafted = draft(
            file, target, options, lambda note: click.echo(f"Note: {note}", err=True), with_person=with_person
        )
        TableSpec.model_validate(drafted)
    except TableError as error:
        raise click.ClickException(str(error)) from error
    except ValidationError as error:
        problem = error.errors()[0]
        where = ".".join(map(str, ("table", *problem["loc"])))
        raise click.ClickException(f"{file} cannot be declared: {where}: {problem['msg']}") from error
    return drafted


def table_yaml(drafted: Mapping[str, Any]) -> str:
    """The declaration, indented as a field of `spec`."""
    lines = ["  table:", "    columns:"]
    for column in drafted["columns"]:
        fields = (f"{key}: {value if key == 'type' else quoted(value)}" for key, value in column.items())
        lines.append(f"      - {{{', '.join(fields)}}}")
    lines += [f"    {role}: {quoted(drafted[role])}" for role in ("target", "person") if role in drafted]
    return "\n".join(lines)


def quoted(value: object) -> str:
    """Without quotes, YAML would read no, 01 or 1e3 as another type."""
    return json.dumps(value, ensure_ascii=False)
