"""What was promised to users of earlier releases, tested with their own code and with what they stored.

METISFL_REQUIRE_HISTORY  1: a clone without their commits is a failure; without it the tests skip and say why
"""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import cache

import pytest

from tests.integration.controller.conftest import served, settings_of  # noqa: F401 - fixtures
from tests.integration.released.release import HistoryMissingError, Release, release_in


@pytest.fixture(scope="session")
def release_of(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Release]:
    """Returns the code of a version, such as `release_of("0.4.0")`."""

    @cache
    def unpack(version: str) -> Release:
        try:
            return release_in(tmp_path_factory.mktemp("release"), version)
        except HistoryMissingError as error:
            if os.environ.get("METISFL_REQUIRE_HISTORY") == "1":
                pytest.fail(str(error), pytrace=False)
            pytest.skip(str(error))

    return unpack
