"""What was promised to users of earlier releases, tested with their own code and with what they stored.

METISFL_REQUIRE_HISTORY  1: a clone without their commits is a failure; without it the tests skip and say why
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.integration.controller.conftest import served, settings_of  # noqa: F401 - fixtures
from tests.integration.released.release import HistoryMissingError, Release, release_in
from tests.support.sharing import Shared


@pytest.fixture(scope="session")
def release_of(shared: Shared, tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Release]:
    """Returns the code of a version, such as `release_of("0.4.0")`. All workers use one copy, so that its bytecode and
    its kernels are compiled once."""

    def unpack(version: str) -> str:
        try:
            return str(release_in(tmp_path_factory.mktemp("release"), version).folder)
        except HistoryMissingError as error:
            if os.environ.get("METISFL_REQUIRE_HISTORY") == "1":
                pytest.fail(str(error), pytrace=False)
            pytest.skip(str(error))

    return lambda version: Release(Path(shared.once(f"release-{version}", lambda: unpack(version))))
