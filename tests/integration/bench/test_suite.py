"""From a measurement to the page, for real with the smallest of the plan."""

import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from benchmarks.report import page
from benchmarks.suite import __main__ as suite
from benchmarks.suite.records import RESULTS, current_commit, read
from tests.support.waiting import HANG_SECONDS

ROOT = RESULTS.parents[1]
QUICK = "lines-2x10M"


@pytest.mark.slow
def test_what_was_measured_stands_on_the_page(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "benchmarks.suite", "--only", QUICK, "--output", str(tmp_path)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=HANG_SECONDS, check=False)
    assert done.returncode == 0, done.stderr

    text = page.render(tmp_path, tmp_path / "images")

    [row] = [line for line in text.splitlines() if line.startswith("| 2 × 10M | ")]
    assert "| 940 ms |" in row, "the limit of its line"
    assert f"The records are from commit {current_commit() or 'unknown'}, " in text


def test_a_failure_is_written_down_without_this_machines_paths(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(suite, "METISFL", Path("/bin/false"))

    done = CliRunner().invoke(suite.main, ["--only", QUICK, "--output", str(tmp_path)])

    assert done.exit_code == 1
    assert f"1 of 1 failed: {QUICK}" in done.output
    record = read(tmp_path, QUICK)
    assert record is not None
    assert (record.result, record.failed) == (None, "exit status 1")


def test_a_pattern_that_names_nothing_is_refused() -> None:
    done = CliRunner().invoke(suite.main, ["--only", "nothing-*"])

    assert done.exit_code == 2
    assert "--list tells them" in done.output
