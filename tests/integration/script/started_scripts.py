"""Starts a training script as a learner, and builds its tasks."""

from pathlib import Path

import numpy as np
import pytest

from metisfl import logs
from metisfl.user_code.script_command import Command
from metisfl_learner import LearnerContext, PartitionPlace, TrainingTask
from metisfl_learner.script.learner import ScriptLearner
from tests.support.local_runs import alive

SCRIPT = str(Path(__file__).with_name("arrays_script.py"))
ZEROS = {"mean": np.zeros(3, np.float32)}


def task(round_: int, **settings) -> TrainingTask:
    return TrainingTask(round_, **{"epochs": 1, "batch_size": 32, "learning_rate": 0.05, "seed": 0, **settings})


def pids(folder: Path) -> list[int]:
    return list(map(int, (folder / "pids").read_text().split()))


@pytest.fixture
def start(tmp_path, monkeypatch):
    def started(
        *arguments: str, seed: int | None = None, contributed: bool = False, **parameters: str
    ) -> ScriptLearner:
        for name, value in (Command(arguments, tmp_path).variables() if arguments else {}).items():
            monkeypatch.setenv(name, value)
        place = PartitionPlace(0, 1), tmp_path / "state", logs.logger(__name__)
        context = LearnerContext("a-0", "f", parameters, *place, federation_uid="uid", seed=seed)
        context.state_warnings.has_contributed = contributed
        return ScriptLearner(context)

    yield started
    if ScriptLearner._current is not None:
        ScriptLearner._current._close()
    assert not list(tmp_path.glob("state/exchange-*"))
    assert not (tmp_path / "pids").exists() or not any(map(alive, pids(tmp_path)))
