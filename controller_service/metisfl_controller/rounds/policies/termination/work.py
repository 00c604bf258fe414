"""Measures the training behind a version, so that patience does not depend on how often versions are created."""

from collections.abc import Callable

type Work = Callable[[int], float]
"""Returns the number of synchronous rounds that the training up to a committed version is worth."""


def one_round_each(version: int) -> float:
    """The `Work` of the protocols with rounds."""
    return version
