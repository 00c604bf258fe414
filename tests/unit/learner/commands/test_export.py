"""`metisfl model export`, as its users type it."""

from __future__ import annotations

import importlib
import sys
from pathlib import Path

import pytest
import torch
from click.testing import CliRunner
from safetensors.torch import save_file

from metisfl.cli.main import main
from tests.unit.local.results.test_comparison import write_run

LEARNER = """
import torch
from metisfl_learner import Learner
from metisfl_learner.adapters.torch import TorchLearner

class Tuned(TorchLearner):
    send = "trainable"
    def __init__(self, context):
        model = torch.nn.Sequential(torch.nn.Linear(2, 2).requires_grad_(False), torch.nn.Linear(2, 2))
        data = torch.zeros(4, 2), torch.zeros(4).long()
        super().__init__(context, model, data, data, send=self.send)

class Personal(Tuned):
    send = ["1.weight"]

class Plain(Tuned):
    export_model = Learner.export_model

class Tied(Learner):
    train_examples, test_examples, ties = 1, 0, {"head": "w"}
    train = evaluate = None
    def initial_weights(self):
        return {"w": torch.zeros(2).numpy()}
    def frozen_weights(self):
        return {"base": torch.ones(2).numpy()}
    def export_model(self, weights, folder, *, merge):
        (folder / "w").write_text(str(weights["w"].tolist()))

class Failing(Tuned):
    def export_model(self, weights, folder, *, merge):
        (folder / "half").touch()
        raise RuntimeError("no luck")
"""
FEDERATION = """
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: tuned}
spec: {learner: {entrypoint: "tuned:%s"}, learnerGroups: [{name: site}]}
"""
TRAINED = {f"{n}.{name}": torch.rand(shape) for n in (0, 1) for name, shape in (("weight", (2, 2)), ("bias", (2,)))}


@pytest.fixture
def export(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])
    Path("tuned.py").write_text(LEARNER)
    Path("run").mkdir()
    importlib.invalidate_caches()

    def run(learner="Tuned", *options, model="run", **changes):
        Path("federation.yaml").write_text(FEDERATION % learner)
        save_file(
            {name: each for name, each in (TRAINED | changes).items() if each is not None}, "run/model.safetensors"
        )
        return CliRunner().invoke(main, ["model", "export", "federation.yaml", model, *options])

    yield run
    sys.modules.pop("tuned", None)


def test_the_export_has_the_federations_trained_and_frozen_tensors(export):
    result = export()
    assert result.exit_code == 0, result.output
    assert "exported/model.pt: " in result.output
    torch.testing.assert_close(torch.load("exported/model.pt"), TRAINED, rtol=0, atol=0)
    assert "exported is not empty" in export().output


@pytest.mark.parametrize(
    ("arguments", "changes", "message"),
    [
        (["Tuned"], {"1.bias": None}, "does not fit Tuned: it has no tensor '1.bias'"),
        (["Tuned"], {"2.bias": torch.zeros(1)}, "the learner has no tensor '2.bias'"),
        (["Tuned"], {"0.bias": torch.zeros(3)}, "'0.bias' has shape (3,), and the learner's (2,)"),
        (["Tuned"], {"model": "tuned.py"}, "is not a complete safetensors file"),
        (["Tuned"], {"model": "missing"}, "missing cannot be read"),
        (["Tuned", "--merge"], {}, "omit --merge"),
        (["Personal"], {"1.bias": None}, "'1.bias' is trained at each site"),
        (["Plain"], {}, "Plain does not define export_model"),
        (["Failing"], {}, "export_model() raised RuntimeError: no luck"),
    ],
)
def test_an_export_that_would_be_wrong_is_refused_and_leaves_no_file(export, arguments, changes, message):
    result = export(*arguments, **changes)
    assert result.exit_code in (1, 2)
    assert message in result.output
    assert not list(Path("exported").glob("*"))


def test_a_learner_with_the_same_frozen_tensors_need_not_load_them(export):
    tensors = dict.fromkeys(TRAINED) | {"w": torch.arange(2.0), "head": torch.arange(2.0), "base": torch.ones(2)}
    result = export("Tied", **tensors)
    assert result.exit_code == 0, result.output
    assert Path("exported/w").read_text() == "[0.0, 1.0]"


def test_parameters_that_the_run_had_and_the_export_lacks_are_named(export):
    Path("run").rmdir()
    write_run(Path("run"), 1, learner={"parameters": {"alpha": "32", "data": "here"}})
    assert "other values of the parameters alpha;" in export("Tuned", "-p", "data=there").output
    assert "warning" not in export("Tuned", "-p", "data=there", "-p", "alpha=32", "-o", "again").output
