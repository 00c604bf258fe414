"""Counts and lists in messages."""

from __future__ import annotations

from collections.abc import Iterable, Sequence


def plural(count: int, noun: str) -> str:
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def shortened(items: Iterable[str], most: int, ending: str = "") -> list[str]:
    """The first `most` items. If there are others, the last item is "and N more", followed by `ending`."""
    shown = list(items)
    if len(shown) > most:
        shown[most:] = [f"and {len(shown) - most} more{ending}"]
    return shown


def listed(names: Iterable[str], most: int = 10) -> str:
    """The first `most` names, and how many are left out: "a, b and 3 more". Empty without names."""
    shown = shortened(names, most)
    # `shortened` puts "and N more" after the first `most` items, and no comma goes before it.
    parts = [", ".join(shown[:most]), *shown[most:]]
    return " ".join(part for part in parts if part)


def alternatives(names: Sequence[str]) -> str:
    """Join two or more names as "a, b or c"."""
    return f"{', '.join(names[:-1])} or {names[-1]}"
