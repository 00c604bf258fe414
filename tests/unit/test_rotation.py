"""Every slow test that rotates belongs to one share, and a share ends when its time is over."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.rotation import NEVER, SHARES, share_of

ROOT = Path(__file__).parents[2]

SUITE = f"""
import pytest

from tests.support import rotation


@pytest.mark.slow
@pytest.mark.timeout(rotation.MAX_TIMEOUT + 1)
def test_too_long():
    pytest.fail("it does not rotate")


def test_quick():
    pytest.fail("it is not slow")


@pytest.mark.slow
@pytest.mark.parametrize("number", range({3 * SHARES}))
def test_that_uses_up_the_time(number, pytestconfig):
    pytestconfig.stash[rotation._LAST_START] -= rotation.START_SECONDS
"""


@pytest.mark.parametrize("count", [0, 3, 100])
def test_each_test_is_in_exactly_one_share(count):
    shares = [share_of(range(count), f"{number:07x}") for number in range(500, 500 + SHARES)]
    assert sorted(test for share in shares for test in share) == list(range(count))


def test_each_test_is_the_first_for_some_commit():
    assert {share_of(range(100), f"{number:07x}")[0] for number in range(1000)} == set(range(100))


def test_the_excluded_paths_exist():
    assert [path for path in NEVER if not (ROOT / path).exists()] == []


@pytest.mark.extended
def test_no_test_starts_when_the_time_is_over(tmp_path):
    (tmp_path / "test_suite.py").write_text(SUITE)
    options = [
        "-p",
        "tests.support.rotation",
        "--commit",
        "0000010abc",
        "-m",
        "slow",
        "-v",
        "--disable-plugin-autoload",
    ]
    command = [sys.executable, "-m", "pytest", *options, "--rootdir", tmp_path, tmp_path]
    printed = subprocess.check_output(command, cwd=ROOT, text=True, timeout=100)
    assert f"test_that_uses_up_the_time[{SHARES}] PASSED" in printed
    assert "1 passed, 2 skipped" in printed
    assert f"Share 1 of {SHARES} of the slow tests ran, except for 2 tests" in printed
    assert "make slow-share COMMIT=0000010\n" in printed
