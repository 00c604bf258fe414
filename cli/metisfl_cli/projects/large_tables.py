"""Makes a draft of `spec.table` fit the limits of a declaration, if it has many values or many columns. Pure."""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

from metisfl.spec.table import MAX_COLUMNS, MAX_TEXT, MAX_VALUES, MAX_VALUES_IN_ALL, comparable
from metisfl_reader.categories import finder
from metisfl_reader.draft import OTHER, RARE, Draft, Note

type Json = dict[str, Any]

_MOST_INDICATORS = 250_000_000
"""A learner keeps a float32 for each row and each value of a category. So many of them take 1 GB."""

_FLAGS = {"optional": "optional", "detectionLimits": "limited"}
"""The fields that listed numbers can have, and their words in the name of an entry."""

_POOLED = f"has many values, so only common ones are declared, and the others count as '{OTHER}'"


def without_many_values(table: Json, note: Callable[[Note], None]) -> Json:
    """Return the table without the categories that would need `other`, which sites refuse in an analysis."""
    names = [column["name"] for column in table["columns"] if _has_many_values(column)]
    for name in names:
        note(Note("is left out, because it has too many values for an analysis; with --target, it is an input", name))
    return {**table, "columns": [column for column in table["columns"] if column["name"] not in names]}


def _has_many_values(column: Json) -> bool:
    return "other" in column or len(column.get("values", ())) > MAX_VALUES


def with_common_values(table: Json, drafts: Sequence[Draft], note: Callable[[Note], None]) -> Json:
    """Return the table with only the common values of each input that has too many. One value stands for the rest."""
    counts = {
        column["name"]: _counts_in_all_files(column, drafts)
        for column in table["columns"]
        if column["name"] != table.get("target") and _has_many_values(column)
    }
    taken = sum(len(column.get("values", ())) for column in table["columns"] if column["name"] not in counts)
    in_memory = max(MAX_VALUES, _MOST_INDICATORS // max(drafted.rows for drafted in drafts))
    room = min(MAX_VALUES_IN_ALL - taken - len(counts), in_memory)
    candidates = Counter({(name, value): n for name, of_column in counts.items() for value, n in of_column.items()})
    kept = {key for key, count in candidates.most_common(max(room, 0)) if count >= RARE}

    columns = []
    for column in table["columns"]:
        name = column["name"]
        if name not in counts:
            columns.append(column)
        elif common := [value for value in column["values"] if (name, value) in kept]:
            note(Note(_POOLED, name, f"{len(common)} of {len(column['values'])} values are declared"))
            columns.append({**column, "values": [*common, OTHER], "other": OTHER})
        else:
            note(Note(f"is left out, because none of its many values occurs for {RARE} persons or rows", name))
    return {**table, "columns": columns}


def _counts_in_all_files(column: Json, drafts: Sequence[Draft]) -> Counter[str]:
    """Return how often each value of a category occurs, as far as a declaration can have that value."""
    values = [value for value in column["values"] if len(value) <= MAX_TEXT and value != OTHER]
    find = finder(values)
    counts: Counter[str] = Counter()
    for drafted in drafts:
        for spelling, count in drafted.counts.get(comparable(column["name"]), {}).items():
            if (index := find(spelling)) is not None:
                counts[values[index]] += count
    return counts


def with_listed_numbers(table: Json) -> Json:
    """Return the table with its numeric inputs as the `names` of an entry, if it has too many columns otherwise.

    Indicators of 0 and 1 count as numbers, and columns that are optional or have detection limits get further entries.
    """
    if len(table["columns"]) <= MAX_COLUMNS:
        return table
    columns = []
    listed: dict[tuple[str, ...], list[str]] = {}
    for column in table["columns"]:
        is_numeric = column["type"] == "Number" or column.get("values") == ["0", "1"]
        if is_numeric and column["name"] != table.get("target") and "auxiliary" not in column:
            listed.setdefault(tuple(flag for flag in _FLAGS if flag in column), []).append(column["name"])
        else:
            columns.append(column)
    for flags, names in listed.items():
        name = " ".join([*(_FLAGS[flag] for flag in flags), "numbers"])
        columns.append({"name": f"({name})", **dict.fromkeys(flags, True), "type": "Number", "names": names})
    return {**table, "columns": columns}
