"""A plug-in for pytest that runs one share of the slow tests. `make slow-share` loads it.

The commit's hash chooses the share, so that successive commits run different tests, and a failure can be repeated.
"""

import re
from collections.abc import Sequence

import pytest

SHARES = 50
"""A share takes about two minutes on two slow cores. Raise this number as the slow tests grow."""
MAX_TIMEOUT = 600
"""A test with a longer timeout does not rotate, because it alone can take longer than a share."""
NEVER = (
    # These need a cluster or a GPU, or programs, packages or models that CI does not install.
    "tests/cluster",
    "tests/examples",
    "tests/gpu",
    "tests/ray",
    "tests/tracking",
    "tests/integration/controller/test_independent_stores.py",
    "tests/integration/script/test_script_slurm.py",
    "tests/outcomes/test_pretrained.py",
    # Their frameworks need processes of their own.
    "tests/conformance",
    "tests/frameworks",
    "tests/outcomes/test_adapters.py",
    # These take minutes to install environments, or need the machine to themselves.
    "tests/integration/compare",
    "tests/integration/release",
    "tests/integration/operator/test_load.py",
)
"""The files and folders whose slow tests do not rotate."""

_HAS_SLOW_TESTS = re.compile(r"mark\.slow|released\.rotating")


def index_of(commit: str) -> int:
    """The index of the commit's share."""
    return int(commit[:7] or "0", 16) % SHARES


def share_of[Test](tests: Sequence[Test], commit: str) -> list[Test]:
    return list(tests[index_of(commit) :: SHARES])


def pytest_addoption(parser):
    parser.addoption("--commit", default="", help="the hash that chooses the share of the slow tests")


def pytest_ignore_collect(collection_path, config):
    if any(collection_path.is_relative_to(config.rootpath / path) for path in NEVER):
        return True
    # Importing the other files would take a large part of the time.
    if collection_path.match("test_*.py") and not _HAS_SLOW_TESTS.search(collection_path.read_text()):
        return True
    return None


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config, items):
    yield
    # The other hooks have deselected tests, and ordered them for the number of workers, on which no share may depend.
    rotating = sorted((item for item in items if _timeout(item) <= MAX_TIMEOUT), key=lambda item: item.path)
    items[:] = share_of(rotating, config.getoption("commit"))


def _timeout(item):
    marker = item.get_closest_marker("timeout")
    return marker.args[0] if marker else 0


def pytest_terminal_summary(terminalreporter, config):
    commit = config.getoption("commit")
    terminalreporter.write_line(
        f"Share {index_of(commit) + 1} of {SHARES} of the slow tests ran. "
        f"To repeat it: make slow-share COMMIT={commit[:7]}"
    )
