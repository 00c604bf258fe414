"""What was promised to users of earlier releases, tested with their own code and with what they stored.

METISFL_REQUIRE_HISTORY  1: a clone without their commits is a failure; without it the tests skip and say why
"""

import os
import shutil
from collections.abc import Callable

import pytest

from metisfl.host.caches import user_cache
from tests.integration.controller.conftest import served, settings_of, transfer_processes  # noqa: F401 - fixtures
from tests.integration.released.release import COMMITS, HistoryMissingError, Release, release_in
from tests.support.sharing import Shared


@pytest.fixture(scope="session")
def release_of() -> Callable[[str], Release]:
    """Returns the code of a version, such as `release_of("0.4.0")`. It stays in the user's cache folder, so that its
    bytecode and its kernels are compiled once for all workers, sessions and checkouts."""
    cache = Shared(user_cache("test-releases", os.environ))

    def unpack(version: str) -> str:
        folder = cache.folder / version
        shutil.rmtree(folder, ignore_errors=True)  # An interrupted session may have left a part.
        try:
            return release_in(folder, version).folder.name
        except HistoryMissingError as error:
            if os.environ.get("METISFL_REQUIRE_HISTORY") == "1":
                pytest.fail(str(error), pytrace=False)
            pytest.skip(str(error))

    return lambda version: Release(cache.folder / cache.once(COMMITS[version], lambda: unpack(version)))
