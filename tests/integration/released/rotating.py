"""Parameters for tests that run once for each release.

Every run tests the oldest release that has the feature, and the last release. The releases in between are marked
`slow`, so they rotate in CI, and `make test-full` runs all of them.
"""

from collections.abc import Collection

import pytest


def each_of(versions: Collection[str]) -> list:
    """One case for each release. `versions` are in the order of their release."""
    between = list(versions)[1:-1]
    return [pytest.param(version, marks=[pytest.mark.slow] if version in between else []) for version in versions]
