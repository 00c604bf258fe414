"""A plug-in for pytest that runs one share of the slow tests, for a limited time. `make slow-share` loads it.

The commit's hash chooses the share, so that successive commits run different tests, and a failure can be repeated.
"""

import time
from collections.abc import Sequence
from typing import TypeVar

import pytest

Test = TypeVar("Test")

SHARES = 16
START_SECONDS = 240
"""No test starts later than this. Those that are running then have about a minute until five minutes have passed."""
MAX_TIMEOUT = 600
"""A test with a longer timeout does not rotate, because it alone can take the whole time."""
NEVER = (
    # These need a cluster, or programs, packages or models that CI does not install.
    "tests/cluster",
    "tests/examples",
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

_LAST_START = pytest.StashKey[float]()
_TOO_LATE = "the time for this share of the slow tests is over"


def position(commit: str) -> tuple[int, int]:
    """The index of the commit's share, and a number that chooses the share's first test."""
    first, share = divmod(int(commit[:7] or "0", 16), SHARES)
    return share, first


def share_of(tests: Sequence[Test], commit: str) -> list[Test]:
    """The commit's share. Its first test varies, so that a slow machine does not always leave out the same tests."""
    share, first = position(commit)
    chosen = list(tests[share::SHARES])
    first %= len(chosen) or 1
    return chosen[first:] + chosen[:first]


def pytest_addoption(parser):
    parser.addoption("--commit", default="", help="the hash that chooses the share of the slow tests")
    parser.addoption("--start-within", type=int, default=START_SECONDS, help="fewer seconds in which tests may start")


def pytest_configure(config):
    config.stash[_LAST_START] = time.monotonic() + min(config.getoption("start_within"), START_SECONDS)


def pytest_ignore_collect(collection_path, config):
    if any(collection_path.is_relative_to(config.rootpath / path) for path in NEVER):
        return True
    # Importing the other files would take a large part of the time.
    if collection_path.match("test_*.py") and "mark.slow" not in collection_path.read_text():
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


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if time.monotonic() > item.config.stash[_LAST_START]:
        pytest.skip(_TOO_LATE)


def pytest_terminal_summary(terminalreporter, config):
    commit = config.getoption("commit")
    share, _ = position(commit)
    left_out = sum(_TOO_LATE in report.longreprtext for report in terminalreporter.getreports("skipped"))
    terminalreporter.write_line(
        f"Share {share + 1} of {SHARES} of the slow tests ran, except for {left_out} tests for which no time was left. "
        f"To repeat it: make slow-share COMMIT={commit[:7]}"
    )
