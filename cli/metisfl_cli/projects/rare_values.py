"""Keeps the rare values of a new project's inputs out of its files, because they could name somebody. Pure."""

from collections.abc import Collection, Mapping, Sequence
from typing import Any

import numpy as np

from metisfl.spec.table import TableSpec
from metisfl.text import listed
from metisfl_cli.projects.notes import Notes
from metisfl_cli.projects.spellings import yes_and_no
from metisfl_learner.tables.rare_values import count_persons
from metisfl_reader.categories import finder
from metisfl_reader.draft import OTHER, RARE_VALUES, Note
from metisfl_reader.options import FileOptions
from metisfl_reader.reading import TableRows

type Json = dict[str, Any]

_MOST_NAMED = 30


def without_rare_values(
    table: Json, files: Sequence[TableRows], parameters: Collection[Mapping[str, str]], notes: Notes
) -> Json:
    """Return the table with `other` for the values of an input that fewer than `minCount` persons have in all files.

    `parameters` are those with which the files were read. Only the notes name the values.
    """
    least = table.get("minCount", TableSpec.model_fields["min_count"].default)
    few = f"fewer than {least} {'persons' if 'person' in table else 'rows'}"
    options = [FileOptions().overridden_by(own) for own in parameters]
    notes.discard([column["name"] for column in table["columns"] if column["name"] != table["target"]], RARE_VALUES)
    columns = []
    for column in table["columns"]:
        name = column["name"]
        if name == table["target"] or "values" not in column or "other" in column:
            columns.append(column)
            continue
        mapped = [value for own in options for value in own.of(name).values.values()]
        rare = _rare_values(column, files, least, mapped, has_persons="person" in table)
        common = [value for value in column["values"] if value not in rare and value != OTHER]
        if not rare:
            columns.append(column)
            continue
        advice = f"{listed(map(repr, rare), _MOST_NAMED)}. Declare those that are common at other sites"
        if common:
            notes.add(Note(f"has values of {few}, which count as '{OTHER}': {advice}", name))
            columns.append({**column, "values": [*common, OTHER], "other": OTHER})
        else:
            notes.discard([name])
            notes.add(Note(f"is left out, because it only has values of {few}: {advice}", name))
    return {**table, "columns": columns}


def _rare_values(
    column: Json, files: Sequence[TableRows], least: int, mapped: Sequence[str], *, has_persons: bool
) -> list[str]:
    """Return the values that can be left out. `mapped` are those to which a parameter maps other spellings."""
    values = column["values"]
    find = finder(values)
    kept = {*yes_and_no(values), *(values[index] for value in mapped if (index := find(value)) is not None)}
    if kept.issuperset(values):  # The indicators of a wide table are even read as numbers.
        return []
    codes = np.concatenate([rows.columns[column["name"]] for rows in files])
    persons = None
    if has_persons:  # Sites can give the same identifier to different persons.
        numbers = [np.unique(np.asarray(rows.digests), return_inverse=True)[1] for rows in files]
        persons = np.concatenate([own * len(files) + index for index, own in enumerate(numbers)])
    counts = count_persons(codes, len(values), persons)
    kept.update(value for value, count in zip(values, counts, strict=True) if count >= least)
    # Unless it is declared, a rare code such as Aa would be read as the common AA.
    find_kept = finder(sorted(kept))
    return [value for value in values if find_kept(value) is None]
