"""Every test belongs to a Make target, and continuous integration runs those that are not slow."""

import os
import re
import shlex
import shutil
import subprocess
from argparse import ArgumentParser
from collections import defaultdict
from fnmatch import fnmatch
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
FILES = sorted(file.relative_to(ROOT) for file in ROOT.glob("tests/**/test_*.py"))
NOT_IN_CI = ("tests/examples", "tests/gpu", "tests/ray", "tests/frameworks/test_qlora.py")
"""These need a GPU, or large packages that only `make test-full` installs."""
ALWAYS_IN_CI = (
    "tests/integration/released",
    "tests/integration/operator/test_rollback.py",
    "tests/integration/script/test_earlier_layout.py",
    "*/test_upgrade.py",
    "*/test_group_rows.py",
    "*partition*",
    "*sources*",
    "*/test_own_data.py",
)
"""The tests of upgrades and of dividing data. Faults in these harm users without being noticed. Only
`released/rotating.py` may make cases of them slow."""


def selections(*targets):
    """The paths and options of each pytest command that the targets would run."""
    parser = ArgumentParser()
    parser.add_argument("paths", nargs="+")
    parser.add_argument("-m", dest="markers", default="True")
    parser.add_argument("-k", dest="keywords")
    parser.add_argument("--ignore", "--ignore-glob", action="append", default=[])
    parser.add_argument("--commit")
    parser.add_argument("--numprocesses", "--dist", "-p")
    parser.add_argument("--verbose", action="store_true")
    # The variables of an enclosing `make` would pass on its options.
    environment = {"PATH": os.environ["PATH"]}
    commands = subprocess.check_output(
        ["make", "--dry-run", *targets], cwd=ROOT, env=environment, text=True, timeout=60
    )
    calls = re.findall(r"-m pytest ([^|;\n]+)", commands.replace("\\\n", " "))
    parsed = [parser.parse_intermixed_args(shlex.split(call)) for call in calls]
    # A command with keywords or a commit runs only a part of its files, so it does not count.
    return [each for each in parsed if each.keywords is None and each.commit is None]


def is_in(file, patterns):
    return any(fnmatch(str(file), pattern) or fnmatch(str(file), f"{pattern}/*") for pattern in patterns)


def is_selected(file, markers, selections):
    """Whether one of the commands runs a test of `file` that has exactly these markers."""
    values = defaultdict(bool, dict.fromkeys(markers, True))
    for each in selections:
        # The marker expressions of pytest are valid Python.
        if is_in(file, each.paths) and not is_in(file, each.ignore) and eval(each.markers, {}, values):
            return True
    return False


def left_out(files, selections, *markers):
    """The files with tests that no command would run, if they had `markers` alone or with another of the file's."""
    found = []
    for file in files:
        others = set(re.findall(r"\bmark\.(alone|extended|quick)\b", (ROOT / file).read_text()))
        for combination in (markers, *((*markers, other) for other in others)):
            if not is_selected(file, combination, selections):
                found.append((str(file), *combination))
    return found


def test_the_full_suite_runs_every_test():
    full = selections("test-full", "test-gpu")
    assert left_out(FILES, full) == []
    assert left_out(FILES, full, "slow") == []


@pytest.mark.parametrize("script", [".ci/run", ".github/workflows/ci.yaml"])
def test_continuous_integration_runs_every_test_that_is_not_slow(script):
    lines = re.findall(r"(?:timed(?: nice -n \d+)?|run:) make (.+)", (ROOT / script).read_text())
    targets = {word for word in " ".join(lines).split() if re.fullmatch(r"[a-z][a-z0-9-]+|[A-Z]+=\w+", word)}
    if "kind" in targets:
        assert "e2e" in (ROOT / "hack" / "kind").read_text()
        targets.add("e2e")
    files = [file for file in FILES if not is_in(file, NOT_IN_CI)]
    assert left_out(files, selections(*targets)) == []
    assert {"test", "slow-share"} <= targets


@pytest.mark.parametrize("pattern", ALWAYS_IN_CI)
def test_no_test_of_upgrades_or_of_dividing_data_is_slow(pattern):
    files = [file for file in FILES if is_in(file, [pattern])]
    assert files
    assert [file for file in files if "mark.slow" in (ROOT / file).read_text()] == []


def test_a_file_or_a_marker_without_a_target_is_noticed():
    here, unit = Path(__file__).relative_to(ROOT), selections("unit")
    assert left_out([here], unit) == []
    assert left_out([here], unit, "slow") == [(str(here), "slow")]
    assert not is_selected(Path("tests/new/test_new.py"), [], selections("test-full"))


def test_nothing_imports_from_a_test():
    imports = re.compile(r"^\s*(?:from|import) tests[\w.]*(?:\.| import )test_", re.MULTILINE)
    assert [file for file in ROOT.glob("tests/**/*.py") if imports.search(file.read_text())] == []


@pytest.mark.parametrize("failing", ["nothing", "processes", "hack/images"])
def test_continuous_integration_finishes_all_steps_and_fails_if_one_has_failed(failing, tmp_path):
    for name in ("bin/make", "bin/git", "bin/id", "hack/cluster", "hack/images", ".venv/.ready"):
        program = tmp_path / name
        program.parent.mkdir(exist_ok=True)
        program.write_text(f'#!/bin/sh\n[ "$0" != {failing} ] && [ "$1" != {failing} ]\n')
        program.chmod(0o755)
    script = shutil.copytree(ROOT / ".ci", tmp_path / ".ci") / "run"
    environment = {"PATH": f"{tmp_path / 'bin'}:{os.environ['PATH']}", "PYTHON": "python3"}

    done = subprocess.run([script], env=environment, capture_output=True, text=True, check=False)

    summary = done.stdout.partition("Minutes and seconds")[2]
    assert "make slow-share\n" in summary
    assert done.returncode == summary.count("FAILED") == (0 if failing == "nothing" else 1)
