"""A fault of the learner's own code stops every command that trains, and none that only uses a result."""

import sys

import pytest
import yaml

from tests.support import commands

pytestmark = pytest.mark.usefixtures("preloaded_torch")

MODEL = """
import torch

class Model(torch.nn.Linear):
    def state_dict(self, **options):
        return {"weight": super().state_dict(**options)["weight"]}
"""
LEARNER = """
from metisfl_learner.adapters.torch import TorchLearner

class Site(TorchLearner):
    def __init__(self, context):
        x = torch.randn(8, 2, generator=torch.Generator().manual_seed(context.partition.index))
        super().__init__(context, Model(2, 2), (x, torch.arange(8) % 2))
"""
SCRIPT = """
from metisfl_learner import script

list(script.rounds(Model(2, 2), examples=8))
"""
REGION = {"learnerGroups": [{"name": "region", "aggregator": {"learners": 2}}]}


def command(folder, line, **fields):
    (folder / "own.py").write_text(MODEL + LEARNER)
    (folder / "train.py").write_text(MODEL + SCRIPT)
    spec = {"learner": {"entrypoint": "own:Site"}, "learnerGroups": [{"name": "site"}], "termination": {"maxRounds": 1}}
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "own"}}
    (folder / "federation.yaml").write_text(yaml.safe_dump(head | {"spec": spec | fields}))
    done = commands.run(line.split(), folder)
    return done.returncode, " ".join((done.stdout + done.stderr).split())


@pytest.mark.parametrize(
    ("line", "fields"),
    [
        ("check .", {}),
        ("simulate . --workers 1", {}),
        pytest.param("sweep . --seeds 1", {}, marks=pytest.mark.slow),
        pytest.param("run .", {"learner": {"command": [sys.executable, "train.py"]}}, marks=pytest.mark.slow),
        pytest.param("run .", REGION, marks=pytest.mark.slow),
    ],
    ids=["check", "simulate", "sweep", "script", "aggregator"],
)
def test_a_command_that_trains_stops(tmp_path, line, fields):
    status, said = command(tmp_path, line, **fields)
    assert status == 1, said
    assert "ParameterNotInState: parameter 'bias' needs a gradient" in said
    assert "add ParameterNotInState to the list spec.accept" in said
    assert "Traceback" not in said


@pytest.mark.slow
def test_a_group_inherits_what_is_accepted_and_the_result_is_exported_without_that(tmp_path):
    status, said = command(tmp_path, "run . --output trained", accept=["ParameterNotInState"], **REGION)
    assert status == 0, said
    assert "the run went on despite ParameterNotInState" in said

    status, said = command(tmp_path, "model export federation.yaml trained/model.safetensors -o exported")
    assert status == 0, said
    assert any((tmp_path / "exported").iterdir())
