"""Compares how the files of a new project spell the values of a category. Pure."""

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from metisfl.spec.table import comparable
from metisfl.text import listed
from metisfl_reader.options import YES_NO_PAIRS, respelling

type Json = dict[str, Any]

_DIGITS = re.compile(r"[0-9]+")
_FEW_VALUES = 8


def with_one_pair[File](columns: Mapping[File, Json]) -> tuple[dict[File, Json], dict[File, str]]:
    """Return each file's entry of a column with one spelling of yes and no, and the `table.values` that files need."""
    pairs = {file: pair for file, column in columns.items() if (pair := _pair_in(column.get("values", ())))}
    if len(set(pairs.values())) < 2 or any("values" not in column for column in columns.values()):
        return dict(columns), {}
    declared = min(pairs.values(), key=YES_NO_PAIRS.index)
    respelled = dict(columns)
    mappings = {}
    for file, pair in pairs.items():
        others = [value for value in columns[file]["values"] if comparable(value) not in pair]
        respelled[file] = {**columns[file], "values": [*declared, *others]}
        if pair != declared:
            mappings[file] = respelling(pair, declared)
    return respelled, mappings


def respelling_as(words: Sequence[str], declared: Sequence[str]) -> str | None:
    """Return the `table.values` that map `words` to the `declared` yes and no; None unless both have such words."""
    own_pair, declared_pair = _pair_in(words), _pair_in(declared)
    if own_pair is None or declared_pair is None or yes_and_no(words) != list(words) or len(yes_and_no(declared)) < 2:
        return None
    return respelling(own_pair, declared_pair)


def yes_and_no(values: Sequence[str]) -> list[str]:
    """Return those of a category's values that say yes or no."""
    pair = _pair_in(values) or ()
    return [value for value in values if comparable(value) in pair]


def _pair_in(values: Sequence[str]) -> tuple[str, str] | None:
    """Return the spelling of yes and no among these values. There may be a word such as 'unknown' beside both."""
    own = set(map(comparable, values))
    for pair in YES_NO_PAIRS:
        others = own.difference(pair)
        is_beside_word = own.issuperset(pair) and len(others) == 1 and not _DIGITS.search(min(others))
        if own and (not others or is_beside_word):
            return pair
    return None


def separate_spellings(columns: Sequence[Json]) -> list[list[str]]:
    """Return the values of each group of files that shares no value with the other files.

    Sites have their own postcodes and wards, so values that differ only in their digits count as shared.
    """
    groups: list[list[str]] = []
    for column in columns:
        if own := column.get("values"):
            forms = _forms(own)
            related = [group for group in groups if forms & _forms(group)]
            joined = dict.fromkeys(value for group in (*related, own) for value in group)
            groups = [*(group for group in groups if group not in related), list(joined)]
    return groups


def may_be_spellings(groups: Sequence[Sequence[str]], files: int) -> bool:
    """Return whether the result of `separate_spellings` for so many files may be one list in several spellings.

    Sites also have their own districts or breeds. Those are many, or their number differs between the sites. If some
    files agree, the others may only lack a rare value.
    """
    sizes = [len(group) for group in groups]
    if len(groups) < 2 or not 1 < max(sizes) <= _FEW_VALUES:
        return False
    return max(sizes) <= 2 * min(sizes) if len(groups) < files else max(sizes) == min(sizes)


def describe_spellings(groups: Sequence[Sequence[str]]) -> str:
    first, *others = groups
    return ", and ".join([f"has {listed(first)} in one file", *(f"{listed(other)} in another" for other in others)])


def _forms(values: Collection[str]) -> set[str]:
    return {_DIGITS.sub("0", comparable(value)) for value in values}
