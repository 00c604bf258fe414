"""Drafts one `spec.table` for the files of all sites of a new project. All functions raise click.ClickException.

This module needs the extra `tables`.
"""

import math
import re
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import click
import numpy as np
from numpy.typing import NDArray

from metisfl.faults import Fault
from metisfl.spec.table import ColumnType, DatePart, TableSpec, comparable
from metisfl.tables.date_parts import part_of
from metisfl.tables.preparation import is_missing
from metisfl.text import listed
from metisfl_cli.projects.coding_checks import check_codings
from metisfl_cli.projects.copies import with_rule_from_rows
from metisfl_cli.projects.dates import with_date_parts
from metisfl_cli.projects.division import Division, choose_division
from metisfl_cli.projects.group_choice import require_choice_of_groups
from metisfl_cli.projects.held_out import describe_time_split, unnamed_person
from metisfl_cli.projects.large_tables import with_common_values, with_listed_numbers
from metisfl_cli.projects.missing_targets import describe_missing_targets
from metisfl_cli.projects.notes import Notes
from metisfl_cli.projects.pooled_rows import PooledRows
from metisfl_cli.projects.rare_values import without_rare_values
from metisfl_cli.projects.spellings import describe_spellings, may_be_spellings, separate_spellings, with_one_pair
from metisfl_cli.projects.spread_dates import names_year, spread_dates, with_spread_time
from metisfl_cli.projects.tables import Choices, check_draft, check_named, show_note, unchecked_draft
from metisfl_cli.projects.target_checks import refuse_other_spellings, refuse_repeated_target, require_choice_of_split
from metisfl_cli.projects.units import note_other_units
from metisfl_reader.categories import finder
from metisfl_reader.digests import row_digests
from metisfl_reader.draft import OTHER, RARE, RARE_VALUES, Draft, Note
from metisfl_reader.errors import TableError
from metisfl_reader.numbers import LIMIT_SIGN
from metisfl_reader.options import PREFIX, FileOptions, column_key
from metisfl_reader.reading import TableRows, read_rows
from metisfl_reader.texts import joined_texts

type Json = dict[str, Any]

_WHOLE_NUMBER = re.compile(r"-?[0-9]+")
_RESULT = re.compile(rf"({LIMIT_SIGN})?-?[0-9]+([.,][0-9]+)?")
_LEADING_ZERO = re.compile(r"0[0-9]")
_ONE_VALUE = "has only one value"
_FIRST_ROWS = 1000
MOST_MAPPINGS = 48
"""A learner group can have 64 parameters."""

CONTRIBUTORS = 3
"""The default number of sites that a masked sum needs."""

_OFTEN_MISSING = 0.02
_RARE_SHARE = 0.25
_NEGATIVE = ("0", "no", "n", "false", "negative")
"""Values that nobody would expect to be the positive class, however rare they are."""


class SiteTables(NamedTuple):
    table: Json
    """`spec.table`, which all files fit."""

    parameters: dict[Path, dict[str, str]]
    """The parameters that each file needs besides those that the user has given."""

    rows: list[int]
    """The number of rows in each file."""

    division: Division

    is_never_negative: bool
    """Whether the target is a number that varies, and is 0 or more in all rows."""

    time_split: str = ""
    """With `table.time`: a text that says how many rows are on each side."""

    evaluators: Sequence[Path] = ()
    """The files that have no rows before the date of `table.time`."""

    texts: Sequence[str] = ()
    """The text of each row, if the table has columns of type Text."""


def draft_for_sites(
    files: Sequence[Path],
    target: str | None,
    target_type: ColumnType | None,
    parameters: Mapping[str, str],
    learners: int,
    choices: Choices,
) -> SiteTables:
    """Declare the usable columns of the files, with the categories that any file has.

    This prints notes on what the user should check. `target_type` is None if the target's values decide it.
    `learners` is the preferred number of learners for each file.
    """
    types = chosen_types(target, target_type, choices)
    drafts, notes = _draft_each_file(files, target, types, parameters, choices)
    for file, drafted in drafts.items():
        if choices.time and not names_year(choices.time) and comparable(choices.time) not in drafted.dates:
            raise click.UsageError(f"--time: {file} has no column '{choices.time}' with dates")
    if disputed := _disputed_types(drafts.values()):
        drafts, notes = _draft_each_file(files, target, types | disputed, parameters, choices)

    draft_again = partial(draft_for_sites, files, target, target_type, parameters, learners)
    free_texts = [] if choices.texts else [name for drafted in drafts.values() for name in drafted.free_texts]
    # This comes before the files are read, because a text such as 'Average' can label a summary unless it is declared.
    has_only_target = all(len(drafted.table["columns"]) == 1 for drafted in drafts.values())
    if target and free_texts and (choices.needs_texts or has_only_target):
        return draft_again(choices._replace(texts=free_texts))

    try:
        given = {file: choices.parameters_of(file, parameters) for file in files}
        options = {file: FileOptions().overridden_by(own) for file, own in given.items()}
        drafts, mappings, mapped = _with_one_spelling(drafts, options.values())
        table = _merge_drafts(drafts, notes, choices.accept)
        if target is None:
            names = listed((column["name"] for column in table["columns"]), 30) or "none that can be used"
            raise click.UsageError(f"name the column to predict with --target; {files[0].name} has {names}")
        table, formats = with_date_parts(table, drafts, notes.add, choices.time)
        found_parameters = {file: formats[file] | mappings[file] for file in files}
        table = with_common_values(table, list(drafts.values()), notes.add)
        check_draft(with_listed_numbers(table), listed(map(str, files)))
        all_parameters = {file: given[file] | found_parameters[file] for file in files}
        rows = _read_files(table, drafts, all_parameters, choices)
        rows_of_files = dict(zip(files, rows, strict=True))
        spread = spread_dates(table, rows)
        if choices.time and "time" not in table:
            table = with_spread_time(table, spread, choices.time)
        _discard_refuted_notes(table, rows_of_files, notes)
        without_target = describe_missing_targets(table, drafts, rows_of_files, options)
        check_codings(table, rows_of_files, given, choices.accept, notes)
        table = _with_rare_class_last(_without_constant_inputs(table, rows, notes), rows)

        described = [*choices.categories, *choices.excluded, *_time_columns(table)]
        if "person" in table:
            notes.discard([table["person"]])
            if choices.person is None:
                _show_person(table["person"], "its values repeat")
        elif not choices.no_person and (found := unnamed_person(table, list(drafts.values()), rows, described)):
            _show_person(found.name, f"'{found.constant}' hardly changes among the few rows with each of its values")
            notes = Notes(files)  # The second draft has its own.
            return draft_again(choices._replace(person=found.name))
        table, division = _with_division(table, rows, learners, notes)
        table = _with_sparse_numbers_optional(table, rows, division)
        table = without_rare_values(table, rows, all_parameters.values(), notes)
        has_inputs = sum(column["type"] != "Date" or "parts" in column for column in table["columns"]) > 1
        if free_texts and not has_inputs:
            notes = Notes(files)
            return draft_again(choices._replace(texts=free_texts, person=table.get("person")))

        pooled = PooledRows(rows, table["target"], has_persons="person" in table)
        if Fault.TARGET_REPEATED not in choices.accept:
            refuse_repeated_target(table, pooled, notes)
        note_other_units(table, rows_of_files, notes)
        time_split, evaluators = "", list[Path]()
        if choices.time:
            spec = TableSpec.model_validate(with_listed_numbers(table))
            time_split, evaluators = describe_time_split(spec, rows_of_files, division.held_out, notes)
        elif not choices.no_time:
            require_choice_of_split(table, list(drafts.values()), rows, pooled, spread)
        if not ("person" in table or choices.no_person or choices.time):
            require_choice_of_groups(table, list(drafts.values()), rows, pooled, described)
    finally:
        for text in notes.summary():
            show_note(text)

    if not has_inputs:
        raise click.ClickException(
            f"no column of {listed(map(str, files))} can be an input of a model that predicts '{table['target']}'. "
            "Inputs are numbers, categories, dates, and the texts that you name with --text COLUMN"
        )
    if without_target:
        click.echo(without_target)
    if mapped:
        click.echo(f"spellings: the sites' parameters map their words for yes and no in {listed(mapped)} to one pair")
    targets = np.concatenate([each.columns[table["target"]] for each in rows])
    is_never_negative = targets.dtype.kind == "f" and bool(0 <= np.nanmin(targets) < np.nanmax(targets))
    counts = [len(each.numbers) for each in rows]
    of_texts = [column["name"] for column in table["columns"] if column["type"] == "Text"]
    texts = [text for each in rows for text in joined_texts(each.columns, of_texts, np.arange(len(each.numbers)))]
    table = with_listed_numbers(with_rule_from_rows(table, rows))
    if choices.needs_bounds:
        table = _with_bounds(table, rows)
    return SiteTables(table, found_parameters, counts, division, is_never_negative, time_split, evaluators, texts)


def _with_bounds(table: Json, files: Sequence[TableRows]) -> Json:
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


def chosen_types(target: str | None, target_type: ColumnType | None, choices: Choices) -> dict[str, ColumnType]:
    """Return the types that the options decide. Raises click.UsageError if these give a column two roles."""
    named = [comparable(name) for name in (target, choices.person, choices.time) if name]
    if len(set(named)) < len(named):
        raise click.UsageError("--target, --person and --time must name different columns")
    if not {*named, *map(comparable, choices.categories)}.isdisjoint(map(comparable, choices.texts)):
        raise click.UsageError("--text must name other columns than --target, --person, --time and --category")
    needed = {comparable(name) for name in (target, choices.time, *choices.texts) if name}
    if not needed.isdisjoint(map(comparable, choices.excluded)):
        raise click.UsageError("--exclude must name other columns than --target, --time and --text")
    types = dict.fromkeys(map(comparable, choices.categories), ColumnType.CATEGORY)
    types |= dict.fromkeys(map(comparable, choices.texts), ColumnType.TEXT)
    if choices.time and not names_year(choices.time):
        types[comparable(choices.time)] = ColumnType.DATE
    if target and target_type:
        types[comparable(target)] = target_type
    return types


def _time_columns(table: Json) -> list[str]:
    return [name for field, name in table.get("time", {}).items() if field != "heldOutFrom"]


def _show_person(name: str, evidence: str) -> None:
    click.echo(
        f"persons: rows with the same '{name}' are held out together, because {evidence}; if it does not identify "
        "persons, use --no-person"
    )


def _with_division(table: Json, files: Sequence[TableRows], learners: int, notes: Notes) -> tuple[Json, Division]:
    """Return the table and the division of its rows."""
    spec = TableSpec.model_validate(with_listed_numbers(table))
    division = choose_division(spec, files, learners)
    if division is None:
        raise _persons_error(table["person"], "there are too few to hold any out")
    if division.min_count < spec.min_count:
        text = (
            f"table.minCount is {division.min_count} instead of {spec.min_count}, because a learner trains on no more "
            "persons than that. The table's statistics can describe that few persons, so runs write no publication"
        )
        notes.add(Note(text))
        table = {**table, "minCount": division.min_count}
    return table, division


def _with_sparse_numbers_optional(table: Json, files: Sequence[TableRows], division: Division) -> Json:
    """Make the numeric inputs optional that too few learners may have for statistics, with masks or without.

    A run then ignores such a column if it cannot scale it, and would otherwise fail.
    """
    # Twice the least number, because some values are held out, and the others fall to the learners by chance.
    enough = 2 * division.min_count * division.learners

    def is_sparse(name: str) -> bool:
        counts = [(int((~is_missing(rows.columns[name])).sum()), len(rows.numbers)) for rows in files]
        sites_with_enough = sum(values >= enough for values, _ in counts)
        return sites_with_enough < min(CONTRIBUTORS, len(files)) and any(2 * values < rows for values, rows in counts)

    numbers = [column for column in table["columns"] if column["type"] == "Number"]
    sparse = {column["name"] for column in numbers if is_sparse(column["name"])} - {
        table["target"],
        *_time_columns(table),
    }
    columns = [{**column, "optional": True} if column["name"] in sparse else column for column in table["columns"]]
    return {**table, "columns": columns}


def _persons_error(name: str, reason: str) -> click.ClickException:
    return click.ClickException(
        f"the persons of column '{name}' cannot be held out: {reason}. To hold out single rows instead, whose metrics "
        "are too good for new persons, use --no-person"
    )


def _discard_refuted_notes(table: Json, files: Mapping[Path, TableRows], notes: Notes) -> None:
    """Forget what seemed odd in a single file, but is not beside the others."""
    columns, rows = table["columns"], list(files.values())
    notes.discard([column["name"] for column in columns if not _reveals_rare_value(column, rows)], RARE_VALUES)
    notes.discard_unless_of_all_files("has another whole number in each row")
    # A few rows can have one value by chance, and so can an indicator.
    small_files = [file for file, of_file in files.items() if len(of_file.numbers) < RARE]
    inputs = [column for column in columns if column["name"] != table["target"]]
    notes.discard([column["name"] for column in columns], _ONE_VALUE, small_files)
    notes.discard([column["name"] for column in inputs if "values" in column], _ONE_VALUE)


def _reveals_rare_value(column: Json, files: Sequence[TableRows]) -> bool:
    """Return whether a column's declaration names a value that is rare in all files together."""
    if "values" not in column or "other" in column:
        return False
    codes = np.concatenate([rows.columns[column["name"]] for rows in files])
    # The indicators of a wide table are read as numbers.
    _, counts = np.unique(codes[codes >= 0], return_counts=True)
    return bool((counts < RARE).any())


def _with_rare_class_last(table: Json, files: Sequence[TableRows]) -> Json:
    """Make the rare one of two classes the second, which recall, precision and thresholds describe."""
    target = next(column for column in table["columns"] if column["name"] == table["target"])
    classes = target.get("values", ())
    if len(classes) != 2 or comparable(classes[0]) in _NEGATIVE:
        return table
    codes = np.concatenate([rows.columns[target["name"]] for rows in files])
    if np.mean(codes[codes >= 0] == 0) >= _RARE_SHARE:
        return table
    columns = [{**column, "values": classes[::-1]} if column is target else column for column in table["columns"]]
    return {**table, "columns": columns}


def _read_files(
    drafted: Json, drafts: Mapping[Path, Draft], parameters: Mapping[Path, Mapping[str, str]], choices: Choices
) -> list[TableRows]:
    """Read each file with its parameters as the learners will, so that no project has a table that they refuse."""
    table = TableSpec.model_validate(with_listed_numbers(drafted))
    identify = partial(row_digests, person=table.person) if table.person or choices.time else None
    try:
        files = [
            read_rows(
                file,
                table.columns,
                FileOptions().overridden_by(own),
                lambda note: None,
                identify=identify,
                others=[table.person],
                keep_unused=True,
                sheet=drafts[file].sheet,
            )
            for file, own in parameters.items()
        ]
    except TableError as error:
        if table.person is not None and error.column == table.person:
            raise _persons_error(table.person, str(error)) from error
        raise click.ClickException(str(error)) from error
    for rows in files:
        if is_missing(rows.columns[drafted["target"]]).all():
            raise click.ClickException(f"{rows.name}: the target '{table.target}' has no values")
    return files


def _without_constant_inputs(table: Json, files: Sequence[TableRows], notes: Notes) -> Json:
    """Leave out the inputs that do not differ between the rows of any file, such as the name of the site.

    They tell no two rows of a site apart, and each learner would warn that their value may stand for a missing one.
    """
    needed = (table["target"], *_time_columns(table))
    columns = []
    constant = []
    for column in table["columns"]:
        name = column["name"]
        if name in needed or any(_varies(rows.columns[name]) for rows in files):
            columns.append(column)
        else:
            constant.append(column)

    notes.discard([column["name"] for column in constant])
    for column in constant:
        name = column["name"]
        names_sites = "values" in column and len({float(rows.columns[name][0]) for rows in files}) == len(files) > 1
        if names_sites:  # Nobody expects the name of a site to be an input.
            continue
        reason = "is left out, because it has no value, or the same in all rows of a site"
        notes.add(Note(f"{reason}. Declare it if the model should learn how sites differ", name))
    return {**table, "columns": columns}


def _varies(values: NDArray[Any]) -> bool:
    """Return whether a column has different values. Its first rows usually show that."""
    return len(np.unique(values[:_FIRST_ROWS])) > 1 or len(np.unique(values)) > 1


def _draft_each_file(
    files: Sequence[Path],
    target: str | None,
    types: Mapping[str, ColumnType],
    parameters: Mapping[str, str],
    choices: Choices,
) -> tuple[dict[Path, Draft], Notes]:
    notes = Notes(files)
    drafts = {
        file: unchecked_draft(
            file,
            target,
            choices.parameters_of(file, parameters),
            partial(notes.add, file=file),
            with_person=not choices.no_person,
            with_limits=True,
            person=choices.person,
            types=types,
        )
        for file in files
    }
    check_named("--category", choices.categories, drafts.values())
    check_named("--text", choices.texts, drafts.values())
    check_named("--exclude", choices.excluded, drafts.values())
    notes.discard(choices.excluded)
    excluded = set(map(comparable, choices.excluded))
    return {file: _without_columns(drafted, excluded) for file, drafted in drafts.items()}, notes


def _without_columns(drafted: Draft, keys: Collection[str]) -> Draft:
    columns = [column for column in drafted.table["columns"] if comparable(column["name"]) not in keys]
    return drafted._replace(
        table={**drafted.table, "columns": columns},
        dates={key: column for key, column in drafted.dates.items() if key not in keys},
        free_texts=[name for name in drafted.free_texts if comparable(name) not in keys],
    )


def _with_one_spelling(
    drafts: Mapping[Path, Draft], options: Collection[FileOptions]
) -> tuple[dict[Path, Draft], dict[Path, dict[str, str]], list[str]]:
    """Return the drafts with one spelling of yes and no in each column, the parameters that map the others, and the
    quoted names of these columns."""
    columns = {
        file: {comparable(column["name"]): column for column in drafted.table["columns"]}
        for file, drafted in drafts.items()
    }
    target = next(iter(drafts.values())).table.get("target", "")
    found: dict[Path, dict[str, str]] = {file: {} for file in drafts}
    mapped: list[str] = []
    for key in dict.fromkeys([comparable(target), *(key for own in columns.values() for key in own)]):
        respelled, mappings = with_one_pair({file: own[key] for file, own in columns.items() if key in own})
        if not mappings or any(own.of(key).values for own in options) or len(mapped) == MOST_MAPPINGS:
            continue
        for file, column in respelled.items():
            columns[file][key] = column
        for file, mapping in mappings.items():
            found[file][f"{PREFIX}values.{column_key(key)}"] = mapping
        mapped.append(repr(next(iter(respelled.values()))["name"]))
    return (
        {
            file: drafted._replace(table={**drafted.table, "columns": list(columns[file].values())})
            for file, drafted in drafts.items()
        },
        found,
        mapped,
    )


def _disputed_types(drafts: Collection[Draft]) -> dict[str, ColumnType]:
    """Choose one type for each column whose type differs between the files.

    A count can be 0 or 1 at one site, and a stage can be a number at all sites but the one that has 3a. One site may
    have only two different dates, or none, or only a few laboratory values beside <3.
    """
    types = {}
    for name, columns in _columns_by_name([drafted.table for drafted in drafts]).items():
        drafted_types = {column["type"] for column in columns}
        if len(drafted_types) > 1 and ColumnType.DATE in drafted_types:
            types[name] = ColumnType.DATE
        elif len(drafted_types) > 1:
            values = _all_values(columns)
            number = _RESULT if any(name in drafted.amounts for drafted in drafts) else _WHOLE_NUMBER
            are_numbers = all(map(number.fullmatch, values)) and not any(map(_LEADING_ZERO.match, values))
            types[name] = ColumnType.NUMBER if are_numbers else ColumnType.CATEGORY
    return types


def _merge_drafts(drafts: Mapping[Path, Draft], notes: Notes, accept: Collection[str]) -> Json:
    """Return one declaration for all files. A column that some lack is optional, and one that some cannot use is left
    out. The notes name these files."""
    tables = [drafted.table for drafted in drafts.values()]
    usable = {file: _columns_by_name([drafted.table]) for file, drafted in drafts.items()}
    columns = []
    for key, site_columns in _columns_by_name(tables).items():
        name = site_columns[0]["name"]
        lacking = [file for file, drafted in drafts.items() if key not in drafted.names]
        unusable = [file for file in drafts if key not in usable[file] and file not in lacking]
        if unusable:
            notes.discard([name], files=[file for file in drafts if file not in unusable])  # The others say why.
            continue
        for file in lacking:
            text = (
                "is not there, so it counts as empty at this site. If it has another heading, set the site's parameter "
                "table.heading.COLUMN, and remove that heading from spec.table"
            )
            notes.add(Note(text, name, names_files=True), file)
        spellings = separate_spellings(site_columns)
        if name != tables[0].get("target"):
            _note_spellings(name, spellings, len(site_columns), notes)
        elif Fault.TARGET_VALUES_DIFFER not in accept:
            refuse_other_spellings(name, spellings)
            _note_spellings(name, spellings, len(site_columns), notes)
        columns.append(merged_column(site_columns) | ({"optional": True} if lacking else {}))

    merged: Json = {"columns": columns}
    for drafted in tables:
        for role in ("target", "person"):
            if role in drafted:
                merged.setdefault(role, drafted[role])
    return merged


def _note_spellings(name: str, groups: Sequence[Sequence[str]], files: int, notes: Notes) -> None:
    """Add a note if files have no value of a column in common, unless these seem to be each site's own places."""
    if may_be_spellings(groups, files):
        advice = (
            "If they mean the same, declare one spelling, and map the others with the site's parameter table.values"
        )
        notes.add(Note(f"{describe_spellings(groups)}. {advice}", name))


def merged_column(of_sites: Sequence[Json]) -> Json:
    """Return the first site's column with the values of all sites."""
    first, *others = of_sites
    if any("detectionLimits" in column for column in others):
        return {**first, "detectionLimits": True}
    if "values" not in first or not others:
        return first

    values = list(first["values"])
    for column in others:
        find_known = finder(values)
        own_values = set(column["values"])
        # 0389 and 389 are one code in two files, but two codes in a file that has both.
        matches = {value: values[index] for value in own_values if (index := find_known(value)) is not None}
        values += [
            value
            for value in column["values"]
            if value not in matches or (matches[value] != value and matches[value] in own_values)
        ]

    are_numbers = all(map(_WHOLE_NUMBER.fullmatch, values))
    pooled = {"other": OTHER} if any("other" in column for column in of_sites) else {}
    return {**first, "values": sorted(values, key=int) if are_numbers else sorted(values), **pooled}


def _columns_by_name(drafts: Sequence[Json]) -> dict[str, list[Json]]:
    """Group the columns of all drafts by their normalised names."""
    by_name: dict[str, list[Json]] = {}
    for drafted in drafts:
        for column in drafted["columns"]:
            by_name.setdefault(comparable(column["name"]), []).append(column)
    return by_name


def _all_values(columns: Sequence[Json]) -> list[str]:
    return [value for column in columns for value in column.get("values", ())]
