"""What was promised to users of earlier releases, tested with their own code and with what they stored.

METISFL_REQUIRE_HISTORY  1: a clone without their commits is a failure; without it the tests skip and say why
"""

import os
import shutil
from collections.abc import Callable
from multiprocessing.forkserver import ForkServer

import pytest

from metisfl.host.caches import user_cache
from metisfl.wire.releases import OLDEST_PEER
from tests.integration.controller.conftest import served, settings_of, transfer_processes  # noqa: F401 - fixtures
from tests.integration.released.release import COMMITS, HistoryMissingError, Release, release_in
from tests.support.sharing import Shared


@pytest.fixture(scope="session")
def release_of() -> Callable[[str], Release]:
    """Returns the code of a version, such as `release_of("0.4.0")`. It stays in the user's cache folder, so that its
    bytecode and its kernels are compiled once for all workers, sessions and checkouts."""
    cache = Shared(user_cache("test-releases", os.environ))
    servers = {OLDEST_PEER: ForkServer()}
    servers[OLDEST_PEER].set_forkserver_preload(["tests.integration.released.preloaded"])

    def unpack(version: str) -> str:
        folder = cache.folder / version
        shutil.rmtree(folder, ignore_errors=True)  # An interrupted session may have left a part.
        try:
            return release_in(folder, version).folder.name
        except HistoryMissingError as error:
            if os.environ.get("METISFL_REQUIRE_HISTORY") == "1":
                pytest.fail(str(error), pytrace=False)
            pytest.skip(str(error))

    def release(version: str) -> Release:
        return Release(cache.folder / cache.once(COMMITS[version], lambda: unpack(version)), servers.get(version))

    return release
