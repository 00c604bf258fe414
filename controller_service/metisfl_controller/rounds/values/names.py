"""Sorts and lists learners by name, `<group>-<ordinal>`."""

from collections.abc import Iterable, Mapping
from functools import lru_cache

from metisfl.text import listed, shortened

_MAX_LISTED_FAILURES = 3
"""Maximum number of failures in a message, because there may be thousands of learners, with long error messages."""


def by_number(learners: Iterable[str]) -> list[str]:
    """Learners in their natural order: `silo-a-2` before `silo-a-10`."""
    return sorted(learners, key=_natural_sort_key)


def group_of(learner: str) -> str:
    """Return the group of a learner: `silo-a` for `silo-a-2`."""
    return learner.rpartition("-")[0]


def failures_in_words(failures: Mapping[str, str]) -> str:
    """The first few reasons, each once and with the first learner that has it; empty if there are none."""
    learners_by_reason: dict[str, list[str]] = {}
    for name in by_number(failures):
        learners_by_reason.setdefault(failures[name], []).append(name)
    texts = (f"{listed(names, 1)}: {reason}" for reason, names in learners_by_reason.items())
    return "; ".join(shortened(texts, _MAX_LISTED_FAILURES))


@lru_cache(maxsize=1 << 15)
def _natural_sort_key(learner: str) -> str:
    """Return a key that sorts learners by group, and then by the numeric value of their ordinal.

    The key is a string, because strings are compared much faster than tuples. Its separator is a space, which sorts
    before every character of a name. Keys are cached, because each round sorts all connected learners.
    """
    group, _, ordinal = learner.rpartition("-")
    return f"{group} {ordinal.zfill(20)}" if ordinal.isdigit() else learner
