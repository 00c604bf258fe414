"""Accounts for the rows of a new project that have no target."""

from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click
import numpy as np

from metisfl.spec.table import comparable
from metisfl.tables.preparation import is_missing
from metisfl.text import listed
from metisfl_cli.projects.spellings import yes_and_no
from metisfl_cli.projects.target_checks import column_option
from metisfl_reader.draft import RARE, Draft
from metisfl_reader.options import ARROW, FileOptions
from metisfl_reader.reading import TableRows

type Json = dict[str, Any]

_MANY = 0.1
"""NA may be a class if this share of the rows has it, or as many rows as a usual class."""


def describe_missing_targets(
    table: Json, drafts: Mapping[Path, Draft], files: Mapping[Path, TableRows], options: Mapping[Path, FileOptions]
) -> str:
    """Return a line on the rows without a target; empty if there are none.

    Raises click.ClickException if their marker NA may be a class.
    """
    target = next(column for column in table["columns"] if column["name"] == table["target"])
    name = target["name"]
    markers: Counter[str] = Counter()
    unexplained: Counter[str] = Counter()
    for file, rows in files.items():
        of_file = Counter(drafts[file].target_texts(rows.numbers[is_missing(rows.columns[name])]))
        markers += of_file
        named = set(map(comparable, [*options[file].missing, *options[file].of(name).missing]))
        unexplained.update({text: count for text, count in of_file.items() if comparable(text) in {"na"} - named})

    total = sum(len(rows.numbers) for rows in files.values())
    if unexplained and _has_named_classes(target):
        codes = np.concatenate([rows.columns[name] for rows in files.values()])
        usual_class = np.median(np.bincount(codes[codes >= 0]))
        [(marker, count)] = unexplained.most_common(1)
        if count >= max(RARE, min(_MANY * total, usual_class)):
            given = dict.fromkeys(text for own in options.values() for text in own.of(name).missing)
            raise click.ClickException(
                f"{count:,} of {total:,} rows have {marker} as their target '{name}'. Is that a class, beside "
                f"{listed(target['values'])}? Run the command again with one of these:\n"
                f"  {column_option('values', name, f'{marker}{ARROW}{marker}')}, if it is a class\n"
                f"  {column_option('missing', name, '|'.join([*given, marker]))}, if it means a missing value"
            )
    if not markers:
        return ""
    counts = listed(f"{repr(text) if text else 'empty'} in {count:,}" for text, count in markers.most_common())
    return f"rows without a target: {markers.total():,} of {total:,} are left out; '{name}' is {counts}"


def _has_named_classes(target: Json) -> bool:
    """Beside numbers, or beside yes and no, NA is what R writes for a missing value."""
    values = target.get("values", ())
    return any(character.isalpha() for character in "".join(values)) and not yes_and_no(values)
