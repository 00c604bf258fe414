"""Output where the encoding lacks characters."""

import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.extended

SHOW = """
import sys
import click
from metisfl_cli.main import main

@main.command()
def show():
    print("accuracy ≥ 0.97…")
    click.echo("日 \\udce9", err=True)

main(["show"])
"""


@pytest.mark.parametrize(
    ("encoding", "shown"),
    [("ascii", "accuracy >= 0.97..."), ("cp437", "accuracy ≥ 0.97..."), ("utf-8", "accuracy ≥ 0.97…")],
)
def test_what_cannot_be_shown_is_written_otherwise(encoding: str, shown: str) -> None:
    done = subprocess.run(
        [sys.executable, "-c", SHOW],
        env=os.environ | {"PYTHONIOENCODING": encoding, "PYTHONUTF8": "0"},
        capture_output=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.decode(encoding).strip() == shown
    assert b"Error" not in done.stderr
