"""Declares the table of a private project from its headings and a form. This module needs the extra `tables`."""

import re
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path

import click

from metisfl.spec.table import comparable
from metisfl.text import listed
from metisfl_cli.projects.copies import with_rule_from_declaration
from metisfl_cli.projects.division import Division
from metisfl_cli.projects.private import Form, items_of
from metisfl_cli.projects.site_tables import Json, SiteTables
from metisfl_cli.projects.tables import Choices, check_draft, quoted
from metisfl_reader.draft import headings_and_rows
from metisfl_reader.errors import TableError
from metisfl_reader.headings import spelled_as_in
from metisfl_reader.options import FileOptions

_BOUNDS = re.compile(r"(-?\d+(?:\.\d+)?) +to +(-?\d+(?:\.\d+)?)", re.IGNORECASE)
_MISTYPED_BOUNDS = re.compile(r"[-\d., ]+ to [-\d., ]+|-?[\d.]+ *(to|-|–) *-?[\d.][^,]*,\D*", re.IGNORECASE)
"""Bounds with commas in their numbers, or one range and then words. The values of bands have further numbers."""

_PAIR = re.compile(r"\(?(-?\d+(?:\.\d+)?), (-?\d+(?:\.\d+)?)\)?")
"""Two numbers can be bounds or codes. Only consecutive ones, such as 0 and 1, are taken as codes without asking."""

_PERSON = "# The heading of the column that identifies a row's person."
_COLUMNS = """\
# Answer in one of these ways:
#   18 to 100                 A number. Other values are moved to these bounds. Narrow bounds mean less noise.
#   0 to 20, often missing    The same, and the model also learns from the absence of a value.
#   no, yes                   A category, as the files spell it. Other values count as missing. List every class of
#                             the target, with the event last. If values have signs, write ["a, b", "#2", ">50"].
#   unused                    An identifier, a date, or anything that is not known when you predict.
columns:
"""


def declare_for_sites(
    files: Sequence[Path],
    target: str | None,
    target_type: str | None,
    parameters: Mapping[str, str],
    learners: int,
    choices: Choices,
    to: Path,
) -> SiteTables:
    """Declare the columns from the form `to`, without using any value of the files. Raises click.ClickException."""
    try:
        found = [
            headings_and_rows(file, FileOptions().overridden_by(choices.parameters_of(file, parameters)))
            for file in files
        ]
    except TableError as error:
        raise click.ClickException(str(error)) from error
    return declare_in_form(found, target, target_type, learners, choices, to)


def declare_in_form(
    found: Sequence[tuple[Sequence[str], int]],
    target: str | None,
    target_type: str | None,
    learners: int,
    choices: Choices,
    to: Path,
) -> SiteTables:
    """Do the work of `declare_for_sites`. `found` has the headings and the number of rows of each site."""
    if target is None or choices.time:
        raise click.UsageError("--epsilon needs --target, and --time needs --public to take its date from the rows")
    try:
        names = list({comparable(name): name for headings, _ in found for name in headings}.values())
        target = spelled_as_in(names, target)
        texts = [spelled_as_in(names, name) for name in choices.texts]
        unused = {spelled_as_in(names, name) for name in (*choices.excluded, choices.person) if name} - {target}
        types = {spelled_as_in(names, name): "Category" for name in choices.categories} | {target: target_type}
        asked = [name for name in names if name not in (*unused, *texts)]
        questions = _COLUMNS + "".join(f"  {quoted(name)}: \n" for name in asked)
        form = Form(to, "" if choices.person or choices.no_person else _PERSON, questions)
        person = choices.person or form.person
        person = person and spelled_as_in(names, person)
    except TableError as error:
        raise click.ClickException(str(error)) from error

    answers = form.answers["columns"] if isinstance(form.answers.get("columns"), dict) else {}
    columns: list[Json] = [{"name": name, "type": "Text"} for name in texts]
    for name in asked:
        typed = items_of(answers.get(name))
        items = [item for item in typed if item.casefold() != "often missing"]
        answer = ", ".join(items)
        if name != target and (name == person or answer.casefold().partition(",")[0] == "unused"):
            continue
        if bounds := _BOUNDS.fullmatch(answer):
            indicator = {"missingIndicator": True} if items != typed and name != target else {}
            columns.append({"name": name, "type": "Number", "min": bounds[1], "max": bounds[2], **indicator})
        elif (pair := _PAIR.fullmatch(answer)) and abs(float(pair[1]) - float(pair[2])) != 1 and not types.get(name):
            option = "--task classification" if name == target else f"--category {shlex.quote(name)}"
            form.problems.append(f"{name}: write {pair[1]} to {pair[2]} for bounds, or add {option} for two values")
        elif len(items) > 1 and not _MISTYPED_BOUNDS.fullmatch(answer):
            columns.append({"name": name, "type": "Category", "values": items})
        else:
            form.problems.append(f"{name}: give bounds as in 0.5 to 100, or two or more values with commas, or unused")
    for column in columns:
        if (wanted := types.get(column["name"])) and wanted != column["type"]:
            needed = "its values with commas" if wanted == "Category" else "its bounds"
            form.problems.append(f"{column['name']}: --task or --category makes this a {wanted}, so give {needed}")
    if len(columns) < 2 and not form.problems:
        form.problems.append("columns: the model needs an input besides the target")
    form.require_complete()

    in_all_files = set.intersection(*(set(map(comparable, headings)) for headings, _ in found))
    columns = [each if comparable(each["name"]) in in_all_files else each | {"optional": True} for each in columns]
    table = {"columns": columns, "target": target} | ({"person": person} if person else {})
    check_draft(table, str(to))
    table = with_rule_from_declaration(table, sum(rows for _, rows in found))
    click.echo(f"categories: {listed((each['name'] for each in columns if 'values' in each), 30) or 'none'}")
    lowest = next(column.get("min", "-1") for column in columns if column["name"] == target)
    division = Division(learners, held_out=0.2, min_count=0)
    return SiteTables(table, {}, [rows for _, rows in found], division, is_never_negative=float(lowest) >= 0)
