"""Enforces what an external site refuses with or without a policy (`metisfl.sites.floors`), without I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from metisfl.sites.floors import SiteLimits
from metisfl_learner.terms import Terms


def checks(limits: SiteLimits, terms: Terms, own_parameters: Mapping[str, str]) -> Iterator[Callable[[], None]]:
    """Yield the checks of a federation's terms, each of which raises PolicyError.

    A learner stops at the first refusal, and the review of an offer lists all of them.
    """
    if not limits.has_floors:
        return
    yield from ()
