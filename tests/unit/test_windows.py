"""Commands in a Python that lacks the modules of Unix and says that it runs on Windows."""

import subprocess
import sys
from unittest.mock import Mock

import pytest

import metisfl_start
from tests.unit.submission.conftest import FEDERATION

pytestmark = pytest.mark.extended

PROGRAM = """
import asyncio, ctypes, platform, subprocess, sys, uuid, click
sys.modules.update(dict.fromkeys(["fcntl", "resource", "termios"]))
platform.system = lambda: "Windows"
from metisfl_start import main
sys.stderr = sys.stdout
for command in sys.argv[1:]:
    sys.argv = ["metisfl", *command.split()]
    try:
        main()
    except SystemExit as end:
        print("exit", end.code, end="\\f")
try:
    from metisfl import run
except ImportError as error:
    print(error)
"""
WORKING = ["--help", "validate federation.yaml", "submit . --dry-run", "new other", "key new -o model.key", "install"]
REFUSED = [f"{name} federation.yaml" for name in ("run", "join", "simulate", "check", "partitions")]
REFUSED += ["model export federation.yaml .", "track ."]


def test_each_command_works_or_names_wsl(tmp_path):
    (tmp_path / "learner.py").touch()
    (tmp_path / "federation.yaml").write_text(FEDERATION)
    command = [sys.executable, "-c", PROGRAM, *WORKING, *REFUSED]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120)
    outputs = dict(zip([*WORKING, *REFUSED, "metisfl.run"], done.stdout.split("\f"), strict=True))
    assert {name: text for name, text in outputs.items() if not text.endswith("exit 0")}.keys() == {
        *REFUSED,
        "metisfl.run",
    }
    assert not {name: text for name, text in outputs.items() if name not in WORKING and "WSL" not in text}


def test_a_command_that_fails_later_on_windows_names_wsl(monkeypatch):
    command = Mock(side_effect=[ImportError(name="fcntl"), ValueError("unexpected")])
    monkeypatch.setattr("metisfl_cli.main.main", command)
    monkeypatch.setattr("metisfl.host.first_process.end_on_sigterm", Mock())
    monkeypatch.setattr("metisfl.host.windows.on_windows", lambda: True)
    with pytest.raises(SystemExit, match="does not work on Windows; run it in WSL"):
        metisfl_start.main()
    with pytest.raises(ValueError, match="unexpected\nmetisfl is not tested on Windows"):
        metisfl_start.main()
