"""Modules that do something when workers import them."""

import pytest

from tests.integration.simulation.commands import Project

DOWNLOADS = """
import time
from pathlib import Path

from clients import Client

file = Path(__file__).with_name("download")
if not file.exists():
    with file.open("x") as download:
        time.sleep(1)  # The line is slow.
        download.write("complete")
Path(__file__).with_name(f"read {file.read_text()}").touch()
"""

REGISTERS = """
import sys

assert not hasattr(sys, "registered"), "it is already registered"
sys.registered = True
open("missing.csv")
"""


def test_no_worker_reads_data_that_another_is_still_downloading(tmp_path):
    (tmp_path / "downloads.py").write_text(DOWNLOADS)
    Project.create(tmp_path, learner={"entrypoint": "downloads:Client"}).simulate("out", "--workers", "2")
    assert [file.name for file in tmp_path.glob("read *")] == ["read complete"]


@pytest.mark.slow
def test_the_error_of_an_import_is_that_of_its_first_attempt(tmp_path):
    (tmp_path / "registers.py").write_text(REGISTERS)
    # A forked worker cannot start a new interpreter.
    project = Project.create(tmp_path, forked=False, learner={"entrypoint": "registers:Client"})
    assert "importing registers raised FileNotFoundError" in project.simulate("out", "--workers", "1", status=1)["text"]
