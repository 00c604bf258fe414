"""Counts, numbers, lists and names in messages."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence

SITE_LABEL = "siteLabel"
"""The parameter of a learner group with the name of its site, in any script. Only results use it."""


def plural(count: int, noun: str) -> str:
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def number(value: float, digits: int = 4) -> str:
    """Format a number with so many significant digits. As on the web page, all digits before the point are shown."""
    text = f"{value:.{digits}g}"
    return f"{value:.0f}" if "e+" in text and abs(value) < 1e15 else text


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


def with_reason(reason: str | None, message: str | None) -> str:
    """Return "reason: message", or the one that is set. The message of a fault already begins with its reason."""
    return ": ".join(filter(None, [reason, message and message.removeprefix(f"{reason}: ")]))


def site_names(learners: Collection[str], labels: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the name that results show for each learner: `north` for `north-0`, if its group has no other one.

    A group's entry in `labels` stands in place of its name.
    """
    groups = {learner: learner.rpartition("-")[0] for learner in learners}
    sizes = Counter(groups.values())
    names = {}
    for learner, group in groups.items():
        name = learner.removesuffix("-0") if sizes[group] == 1 else learner
        names[learner] = (labels or {}).get(group, group) + name.removeprefix(group)
    return names
