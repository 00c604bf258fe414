"""Every slow test that rotates belongs to one share, and a share always runs completely."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.released.rotating import each_of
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
def test_slow(number):
    pass
"""
RELEASES = """
import pytest

from tests.integration.released.rotating import each_of


@pytest.mark.parametrize("version", each_of(["first", "between", "last"]))
def test_release(version):
    pass
"""


@pytest.mark.parametrize("count", [0, 3, 100])
def test_each_test_is_in_exactly_one_share(count):
    shares = [share_of(range(count), f"{number:07x}") for number in range(500, 500 + SHARES)]
    assert sorted(test for share in shares for test in share) == list(range(count))


def test_the_excluded_paths_exist():
    assert [path for path in NEVER if not (ROOT / path).exists()] == []


@pytest.mark.extended
def test_the_whole_share_runs_and_includes_the_releases_in_between(tmp_path):
    (tmp_path / "test_suite.py").write_text(SUITE)
    (tmp_path / "test_releases.py").write_text(RELEASES)
    commit = f"{SHARES:07x}"
    options = ["-p", "tests.support.rotation", f"--commit={commit}abc", "-m", "slow", "-v", "--disable-plugin-autoload"]
    command = [sys.executable, "-m", "pytest", *options, "--rootdir", tmp_path, tmp_path]
    printed = subprocess.check_output(command, cwd=ROOT, text=True, timeout=100)
    assert re.findall(r"\[(\w+)\] PASSED", printed) == ["between", *map(str, range(SHARES - 1, 3 * SHARES, SHARES))]
    assert "skipped" not in printed
    assert f"Share 1 of {SHARES} of the slow tests ran. To repeat it: make slow-share COMMIT={commit}\n" in printed


@pytest.mark.parametrize(
    ("versions", "always"), [("a", "a"), ("ab", "ab"), ("abc", "ac"), ("abcde", "ae")], ids=lambda letters: letters
)
def test_the_first_and_the_last_release_always_run_and_none_is_left_out(versions, always):
    cases = each_of(versions)
    assert "".join(case.values[0] for case in cases) == versions
    assert "".join(case.values[0] for case in cases if not case.marks) == always
