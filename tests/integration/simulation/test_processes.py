"""The processes of simulations and sweeps end with their command, and complete the files of the user's code."""

import pytest

from tests.integration.simulation.commands import Project
from tests.support import commands
from tests.support.local_runs import alive, descendants
from tests.support.waiting import HANG_SECONDS, eventually

WRITING = """
import os, pathlib, clients

HERE = pathlib.Path({folder!r})
unclosed = (HERE / f"written-{{os.getpid()}}").open("w")

class Client(clients.Client):
    def train(self, weights, task):
        print(task.round, file=unclosed)
        if task.round == {blocked_round}:
            (HERE / "blocked").touch()
            os.read(os.pipe()[0], 1)
        return super().train(weights, task)
"""
COMMANDS = {
    "simulate": ["simulate", "federation.yaml", "--output", "out", "--workers", "2"],
    "sweep": ["sweep", "federation.yaml", "--output", "out"],
}


@pytest.fixture
def start(tmp_path, tmp_path_factory):
    marks = tmp_path_factory.mktemp("marks")

    def start(command, blocked_round=None):
        (tmp_path / "writing.py").write_text(WRITING.format(folder=str(marks), blocked_round=blocked_round))
        Project.create(tmp_path, learner={"entrypoint": "writing:Client"}, learnerGroups=[{"name": "a", "replicas": 1}])
        return commands.start(COMMANDS[command], tmp_path, tmp_path / "log", forked=False), marks

    return start


def rounds_in_files(marks):
    return sorted(int(line) for file in marks.glob("written-*") for line in file.read_text().split())


@pytest.mark.parametrize("command", COMMANDS)
def test_a_file_that_a_learner_leaves_open_is_complete(start, tmp_path, command):
    process, marks = start(command)
    assert process.wait(HANG_SECONDS) == 0, (tmp_path / "log").read_text()
    assert set(rounds_in_files(marks)) >= {1, 2, 3, 4}


@pytest.mark.parametrize("command", COMMANDS)
def test_no_process_outlives_a_killed_command(start, tmp_path, command):
    process, marks = start(command, blocked_round=3)
    with process:
        try:
            eventually((marks / "blocked").exists, "round 3", needs=[process], state=(tmp_path / "log").read_text)
            started = descendants(process.pid)
        finally:
            process.kill()
    assert len(started) >= 2
    eventually(lambda: not any(map(alive, started)), "all processes have ended")
    assert set(rounds_in_files(marks)) >= {1, 2, 3}
