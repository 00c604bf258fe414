"""Finds persons in the names of images, such as patient17_2.png or 17_left.png. Pure."""

import re
from collections import Counter
from collections.abc import Sequence
from pathlib import PurePath
from statistics import median
from typing import NamedTuple

_NAMED = r"(?i)(?<![a-z])(?:patient|pat|pt|subject|subj|sub|participant|person|case)[-_ ]?[0-9]+"
_NUMBERED = r"(?<=/)([^/0-9]*[0-9]+)[-_ .][^/]*$"
"""A file's name up to the end of its first number."""

_LEAST_NAMED = 10
"""With fewer persons, it is likely that nobody is held out, or that a learner gets nobody."""

_LEAST_NUMBERED = 20
_LEAST_IN_CLASS = 5
_REPEATED_SHARE = 0.6
_LARGEST_SHARE = 0.2
"""A number alone stands for persons if there are many in each class, most images share theirs with another, and none
has more than this share of the images."""


class FoundPersons(NamedTuple):
    pattern: str
    obstacle: str = ""
    """Why the pattern cannot simply be used."""


def find_persons(sites: Sequence[Sequence[PurePath]]) -> FoundPersons | None:
    """Return how to find the persons who have several images. `sites` has the paths below each site's folder."""
    paths = [path for of_site in sites for path in of_site]
    named = _images_of_persons(sites, _NAMED)
    # With one in each class, the persons are the classes.
    if named and max(named.values()) > 1 and median(_persons_in_classes(named)) > 1:
        if named.total() < len(paths):
            return FoundPersons(_NAMED, f"only {named.total()} of {len(paths)} images have such a name")
        if len(named) < _LEAST_NAMED:
            return FoundPersons(_NAMED, "there may be too few to hold any out")
        return FoundPersons(_NAMED)

    numbered = _images_of_persons(sites, _NUMBERED)
    if len(numbered) < _LEAST_NUMBERED or numbered.total() < len(paths) or any(len(path.parts) > 2 for path in paths):
        return None
    are_many = min(_persons_in_classes(numbered)) >= _LEAST_IN_CLASS
    are_repeated = sum(count for count in numbered.values() if count > 1) >= _REPEATED_SHARE * len(paths)
    are_small = max(numbered.values()) <= _LARGEST_SHARE * len(paths)
    return FoundPersons(_NUMBERED) if are_many and are_repeated and are_small else None


def _images_of_persons(sites: Sequence[Sequence[PurePath]], pattern: str) -> Counter[tuple[str, int, str]]:
    """Count the images of each class, site and person.

    Only the name directly below the class counts. With a person further down, the folders may not be classes at all.
    """
    expression = re.compile(pattern)
    counts: Counter[tuple[str, int, str]] = Counter()
    for site, paths in enumerate(sites):
        for path in paths:
            if match := expression.search("/".join(path.parts[:2])):
                counts[path.parts[0], site, match[expression.groups].casefold()] += 1
    return counts


def _persons_in_classes(counts: Counter[tuple[str, int, str]]) -> list[int]:
    persons = {(label, person) for label, _, person in counts}
    return list(Counter(label for label, _ in persons).values())
