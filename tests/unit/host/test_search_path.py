"""Modules that learners find: the standard library's, then the user's, then installed ones."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from metisfl.host.search_path import python_path

pytestmark = pytest.mark.extended

# `types` and `operator` are imported before any code of ours runs, `random` by NumPy.
SHADOWS = ("random", "types", "operator", "json")
STANDARD = Path(os.__file__).parent
SHOW = "import random, types, operator, json, click; print(random.__file__, types.__file__, click.__file__)"


def printed(python_path: str, *arguments: str, **environment: str) -> str:
    done = subprocess.run(
        [sys.executable, "-P", *arguments],
        env={"PATH": os.environ["PATH"], "PYTHONPATH": python_path, **environment},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    for name in (*SHADOWS, "click"):
        (tmp_path / f"{name}.py").write_text("print('mine')")
    return tmp_path


def test_the_users_modules_win_over_installed_ones_but_not_over_the_standard_library(folder: Path) -> None:
    assert printed(python_path([folder], None, "learner:Mine"), "-c", SHOW).splitlines() == [
        "mine",
        f"{STANDARD}/random.py {STANDARD}/types.py {folder}/click.py",
    ]


def test_where_nothing_is_in_the_way_the_path_is_just_the_users(tmp_path: Path) -> None:
    (tmp_path / "learner.py").touch()
    assert python_path([tmp_path], "/else", "learner:Mine") == f"{tmp_path}:/else"
    # A learner's own module may have such a name, and is meant.
    (tmp_path / "code").mkdir()
    assert python_path([tmp_path], None, "code.learner:Mine") == str(tmp_path)


def test_a_learner_whose_path_somebody_else_has_set_finds_the_standard_library_first(tmp_path: Path) -> None:
    """As in a pod, where a ConfigMap is on PYTHONPATH."""
    (tmp_path / "random.py").write_text("raise SystemExit('not this one')")
    (tmp_path / "learner.py").write_text(
        "import random, sys\nfrom metisfl_learner import Learner\nsys.exit(random.Random and 77)"
    )
    done = subprocess.run(
        [sys.executable, "-m", "metisfl_learner"],
        env={
            "PATH": os.environ["PATH"],
            "PYTHONPATH": str(tmp_path),
            "METISFL_ENTRYPOINT": "learner:Mine",
            "METISFL_CONTROLLER": "wrong",
        },
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 2, done.stderr
    assert "METISFL_CONTROLLER is 'wrong'" in done.stderr
