"""Stops a new project whose metrics would mislead because of its target. All functions raise click.ClickException."""

import shlex
from collections.abc import Iterable, Sequence
from typing import Any

import click

from metisfl.faults import Fault, stop_message
from metisfl.text import listed
from metisfl_cli.projects.dates import days_of_rows
from metisfl_cli.projects.notes import Notes
from metisfl_cli.projects.pooled_rows import PooledRows
from metisfl_cli.projects.repeated_target import how_repeated, separates_classes
from metisfl_cli.projects.spellings import describe_spellings
from metisfl_cli.projects.spread_dates import SpreadDate
from metisfl_cli.projects.time_dependence import DatedRows, follows_date, names_birth
from metisfl_reader.draft import Draft, Note
from metisfl_reader.options import ARROW, PREFIX, column_key
from metisfl_reader.reading import TableRows

type Json = dict[str, Any]

_MOST_CATEGORIES = 20


def refuse_other_spellings(target: str, groups: Sequence[Sequence[str]]) -> None:
    """Stop if groups of files have different spellings of several classes. A site may have only cases or controls."""
    if sum(len(group) > 1 for group in groups) < 2:
        return
    mapping = "|".join(f"{value}{ARROW}VALUE" for value in groups[-1][:2])
    problem = (
        f"the target '{target}' {describe_spellings(groups)}, so the model would learn each spelling as a class. Map "
        f"the values that mean the same to one spelling, as in {column_option('values', target, mapping)}"
    )
    raise stop_for(Fault.TARGET_VALUES_DIFFER, problem)


def refuse_repeated_target(table: Json, rows: PooledRows, notes: Notes) -> None:
    """Stop if an input repeats the target, and add a note if the target may be derived from one."""
    inputs = [column for column in table["columns"] if column["name"] != table["target"] and column["type"] != "Text"]
    found = {column["name"]: how for column in inputs if (how := how_repeated(column["name"], rows))}
    if found:
        problem = (
            f"{listed(found.values())}. A model would only read '{table['target']}' from there, and seem perfect. "
            f"Run the command again with {_options('--exclude', found)}"
        )
        raise stop_for(Fault.TARGET_REPEATED, problem)
    for column in inputs:
        if separates_classes(column["name"], rows):
            notes.add(
                Note("separates the classes by itself: use --exclude if they are derived from it", column["name"])
            )


def require_choice_of_split(
    table: Json, drafts: Sequence[Draft], files: Sequence[TableRows], rows: PooledRows, spread: Sequence[SpreadDate]
) -> None:
    """Stop if the target follows one of the files' dates, also one that is no input."""
    inputs = [column["name"] for column in table["columns"] if "values" in column and column["name"] != table["target"]]
    categories = [rows.column(name) for name in inputs[:_MOST_CATEGORIES]]
    headings = {key: column.notation.own.name for drafted in drafts for key, column in drafted.dates.items()}
    dates = []
    for key, heading in headings.items():
        columns = [drafted.dates.get(key) for drafted in drafts]
        days = [days_of_rows(column, each.numbers) for column, each in zip(columns, files, strict=True)]
        dates.append(SpreadDate([heading], days))
    # A year alone mostly stands for an age, such as that of a house or a car.
    dates += [date for date in spread if len(date.names) > 1]

    for names, days in dates:
        if names_birth(names[0]):
            continue
        if follows_date(DatedRows(rows.sampled(days), rows.target, rows.files, rows.persons), categories):
            raise click.ClickException(
                f"the target '{table['target']}' follows the date '{'/'.join(names)}', so a model seems better on rows "
                "from the period of its training than it will be later. Run the command again with one of these:\n"
                f"  {_options('--time', names[:1])}, to test on the latest rows, if the model will predict later ones\n"
                "  --no-time, to test on rows of the whole period\n"
                f"  {_options('--exclude', names)}, if the date is only known together with the target"
            )


def column_option(option: str, column: str, value: str, prefix: str = "") -> str:
    """Return the words of a command line that set an option for reading a column."""
    return f"-p {shlex.quote(f'{prefix}{PREFIX}{option}.{column_key(column)}={value}')}"


def _options(option: str, columns: Iterable[str]) -> str:
    return " ".join(f"{option} {shlex.quote(name)}" for name in columns)


def stop_for(fault: Fault, problem: str) -> click.ClickException:
    """Return the error with which `metisfl new` stops at a fault."""
    return click.ClickException(stop_message(fault, problem, accept_with=f"add --accept {fault}"))
