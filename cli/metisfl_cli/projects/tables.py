"""Drafts `spec.table` from a file, as YAML."""

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from metisfl.display.status_line import status_line
from metisfl.host.extras import TABLES
from metisfl_cli.extras import require

if TYPE_CHECKING:
    from metisfl.spec.table import ColumnType
    from metisfl_reader.draft import Draft, Note


category_option = click.option(
    "--category",
    "categories",
    metavar="COLUMN",
    multiple=True,
    help="A column whose numbers are codes, such as those of occupations. Can be repeated.",
)


class Choices(NamedTuple):
    """What the user has said about a table besides its target."""

    categories: Sequence[str] = ()
    """The columns whose numbers are codes."""

    excluded: Sequence[str] = ()
    texts: Sequence[str] = ()
    needs_texts: bool = False
    """Whether the free texts are used if `texts` names none, even though other columns could be inputs."""

    person: str | None = None
    no_person: bool = False
    time: str | None = None
    no_time: bool = False
    accept: Sequence[str] = ()
    needs_bounds: bool = False
    """Whether numbers get the bounds of the rows, which must then be public."""

    file_parameters: Mapping[Path, Mapping[str, str]] = {}
    """The parameters that apply to only one file."""

    def parameters_of(self, file: Path, shared: Mapping[str, str]) -> dict[str, str]:
        """Return all parameters that the user has given for a file."""
        return {**shared, **self.file_parameters.get(file, {})}


def draft_table(
    file: Path, target: str | None, parameters: Mapping[str, str], categories: Sequence[str] = ()
) -> dict[str, Any]:
    """Draft `spec.table` for a file, and print notes on what the user should check. Raises click.ClickException."""
    require("tables", *TABLES)
    from metisfl.spec.table import ColumnType, comparable
    from metisfl_cli.projects.dates import with_date_parts
    from metisfl_cli.projects.large_tables import with_common_values, with_listed_numbers, without_many_values

    types = dict.fromkeys(map(comparable, categories), ColumnType.CATEGORY)
    of_file = unchecked_draft(file, target, parameters, show_note, types=types)
    check_named("--category", categories, [of_file])
    drafted, _ = with_date_parts(of_file.table, {file: of_file}, lambda note, _: show_note(note))
    if target is None:
        drafted = without_many_values(drafted, show_note)
    drafted = with_listed_numbers(with_common_values(drafted, [of_file], show_note))
    check_draft(drafted, str(file))
    return drafted


def unchecked_draft(
    file: Path,
    target: str | None,
    parameters: Mapping[str, str],
    note: Callable[[Note], None],
    *,
    with_person: bool = False,
    with_limits: bool = False,
    person: str | None = None,
    types: Mapping[str, ColumnType] | None = None,
) -> Draft:
    """Draft `spec.table` with `metisfl_reader.draft`, without validating it. Raises click.ClickException."""
    require("tables", *TABLES)
    from metisfl_reader.draft import draft
    from metisfl_reader.errors import TableError
    from metisfl_reader.options import FileOptions

    try:
        options = FileOptions().overridden_by(parameters)
        with status_line() as show:
            return draft(
                file,
                target,
                options,
                note,
                with_person=with_person,
                person=person,
                with_codes=True,
                with_limits=with_limits,
                types=types,
                progress=show,
            )
    except TableError as error:
        raise click.ClickException(str(error)) from error


def check_named(option: str, columns: Sequence[str], drafts: Iterable[Draft]) -> None:
    """Raise click.UsageError if an option names a column that no file has."""
    from metisfl.spec.table import comparable

    names = {name for drafted in drafts for name in drafted.names}
    if unknown := [name for name in columns if comparable(name) not in names]:
        raise click.UsageError(f"{option}: there is no column '{unknown[0]}'")


def check_draft(drafted: Mapping[str, Any], source: str) -> None:
    """Raise click.ClickException if `drafted` is not a valid `spec.table`. `source` names the files in the message."""
    from pydantic import ValidationError

    from metisfl.spec.table import TableSpec

    try:
        TableSpec.model_validate(drafted)
    except ValidationError as error:
        problem = error.errors()[0]
        where = ".".join(map(str, ("table", *problem["loc"])))
        raise click.ClickException(f"{source} cannot be declared: {where}: {problem['msg']}") from error


def show_note(note: Note | str) -> None:
    click.echo(f"Note: {note}", err=True)


def table_yaml(drafted: Mapping[str, Any]) -> str:
    """Return the declaration as YAML, indented as a field of `spec`."""
    lines = ["  table:", "    columns:"]
    for column in drafted["columns"]:
        fields = ", ".join(_field_yaml(key, value) for key, value in column.items())
        lines.append(f"      - {{{fields}}}")
    lines += [
        f"    {key}: {quoted(drafted[key])}" for key in ("target", "person", "minCount", "statistics") if key in drafted
    ]
    if "subgroups" in drafted:
        lines.append(f"    subgroups: {quoted(drafted['subgroups'])}  # The result's metrics are also shown for these.")
    if "copiesTogether" in drafted:
        lines.append("    copiesTogether: true  # Rows that agree in these columns are held out together.")
    if "missingIndicators" in drafted:
        lines.append("    missingIndicators: true  # A number that is often missing gets an input that says so.")
    if "text" in drafted:
        lines += ["    text:", *(f"      {key}: {value}" for key, value in drafted["text"].items())]
        if "buckets" in drafted["text"]:
            lines.append("      # minTexts: 3  # The default: a site drops the words of fewer texts or persons.")
        elif "frozenEncoder" not in drafted["text"]:
            lines.append("      # frozenEncoder: true  # Trains and sends only the head, also where sites allow more.")
    if "time" in drafted:
        fields = ", ".join(_field_yaml(key, value) for key, value in drafted["time"].items())
        lines.append(f"    time: {{{fields}}}")
    return "\n".join(lines)


def _field_yaml(key: str, value: Any) -> str:
    if key == "parts":
        return f"{key}: [{', '.join(value)}]"
    if key == "names":
        lines = (", ".join(map(quoted, value[start : start + 8])) for start in range(0, len(value), 8))
        return "names: [\n          " + ",\n          ".join(lines) + "]"
    return f"{key}: {value}" if key == "type" else f"{key}: {quoted(value)}"


def quoted(value: object) -> str:
    """Return a value as YAML with quoted strings. Without quotes, YAML would read no, 01 or 1e3 as another type."""
    return json.dumps(value, ensure_ascii=False)
