"""`metisfl model export`, as its users type it."""

import importlib
import json
import shutil
import sys
from pathlib import Path

import click
import numpy as np
import pytest
import safetensors.numpy
import torch
from click.testing import CliRunner
from safetensors.torch import save_file

from metisfl_cli.learners import chosen_learner, read_federation
from metisfl_cli.main import main
from metisfl_cli.trial import learner as trial
from metisfl_learner.tables import read_inputs
from tests.support.local_samples import overfitted
from tests.support.written_runs import write_run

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


def test_a_sites_complete_model_is_exported_with_its_personal_tensors(export):
    assert "'1.bias' has shape (3,)" in export("Personal", **{"1.bias": torch.zeros(3)}).output
    result = export("Personal")
    assert result.exit_code == 0, result.output
    torch.testing.assert_close(torch.load("exported/model.pt"), TRAINED, rtol=0, atol=0)


def test_a_learner_with_the_same_frozen_tensors_need_not_load_them(export):
    tensors = dict.fromkeys(TRAINED) | {"w": torch.arange(2.0), "head": torch.arange(2.0), "base": torch.ones(2)}
    result = export("Tied", **tensors)
    assert result.exit_code == 0, result.output
    assert Path("exported/w").read_text() == "[0.0, 1.0]"


def test_parameters_that_the_run_had_and_the_export_lacks_are_named(export):
    Path("run").rmdir()
    write_run(Path("run"), 1, learner={"parameters": {"alpha": "32", "data": "here"}})
    warned = export("Tuned", "-p", "data=there").output
    assert "parameters alpha; if the model depends on them, export it again with -p alpha=32\n" in warned
    assert "warning" not in export("Tuned", "-p", "data=there", "-p", "alpha=32", "-o", "again").output


@pytest.mark.parametrize("last", ["final", "model"], ids=["today", "folder of 0.10.0"])
def test_the_result_is_exported_and_the_last_version_can_be_chosen(export, last):
    assert "run has no best version" in export("Tuned", "--version", "best").output
    best = {name: tensor + 1 for name, tensor in TRAINED.items()}
    save_file(best, "run/best.safetensors")
    save_file(TRAINED, f"run/{last}.safetensors")
    Path("run/summary.json").write_text(overfitted().model_dump_json(by_alias=True))
    assert "the best version (version 2, " in export().output
    torch.testing.assert_close(torch.load("exported/model.pt"), best, rtol=0, atol=0)
    assert (
        f"{last}.safetensors, the last version (version 4)"
        in export("Tuned", "--version", "final", "-o", "last").output
    )
    torch.testing.assert_close(torch.load("last/model.pt"), TRAINED, rtol=0, atol=0)
    assert "is not a folder" in export("Tuned", "--version", "best", "-o", "x", model="run/model.safetensors").output


def test_an_incomplete_best_version_is_not_recommended(export):
    Path("run/summary.json").write_text(overfitted(has_personal_tensors=True).model_dump_json(by_alias=True))
    told = export().output
    assert "the last version (version 4)" in told
    assert "--version" not in told
    save_file(TRAINED, "run/best.safetensors")
    assert "the last version (version 4)" in export("Tuned", "--version", "result", "-o", "result").output


def test_a_state_dict_that_is_not_read_back_as_it_was_written_is_refused(export, monkeypatch):
    save = torch.save
    monkeypatch.setattr(torch, "save", lambda state, file: save(state | {"1.bias": torch.zeros(2)}, file))
    assert "tensor '1.bias' differs from the trained one" in export().output
    assert not list(Path("exported").glob("*"))


TABLE_LEARNER = """
from sklearn.linear_model import SGDClassifier
from metisfl_learner.adapters.sklearn import SklearnLearner

class Site(SklearnLearner):
    def __init__(self, context):
        table = context.table("site.csv")
        super().__init__(context, SGDClassifier(), table.train, table.test, classes=[0, 1])
"""
TABLE = {"columns": [{"name": "age"}, {"name": "ill", "type": "Category", "values": ["no", "yes"]}], "target": "ill"}


def test_the_printed_program_predicts_from_a_table_with_the_federations_scaling(export):
    Path("tuned.py").write_text(TABLE_LEARNER)
    Path("site.csv").write_text("age,ill\n" + "".join(f"{age},{'yes' if age % 2 else 'no'}\n" for age in range(40)))
    Path("table.yaml").write_text(FEDERATION.replace("spec: {", f"spec: {{table: {json.dumps(TABLE)}, ") % "Site")
    # Ill above the mean age of all sites, which is not that of this site.
    arrays = {"coef_": np.ones((1, 1), np.float32), "intercept_": np.zeros(1, np.float32)}
    arrays = {name: arrays.get(name, array) for name, array in initial_arrays("table.yaml").items()}
    preparation = json.dumps({"table": TABLE, "numbers": {"age": {"offset": 60, "scale": 10, "fill": 60}}})
    safetensors.numpy.save_file(arrays, "run/model.safetensors", {"metisfl.preparation": preparation})
    option = ["-p", "table.missing.age=0"]
    result = CliRunner().invoke(main, ["model", "export", "table.yaml", "run", "-o", "it's here", *option])
    assert result.exit_code == 0, result.output
    assert "parameters={'table.missing.age': '0'}" in result.output
    assert "'ill': 0 is 'no', 1 is 'yes'" in result.output

    Path("new-rows.csv").write_text("age\n30\n59\n61\n")
    shutil.move("run", "moved")
    exec("\n".join(line[4:] for line in result.output.splitlines() if line.startswith("    ")), variables := {})
    assert variables["predicted"].tolist() == [0, 0, 1]
    for model in ("it's here/model.joblib", "moved", "moved/model.safetensors"):
        np.testing.assert_allclose(read_inputs(model, "new-rows.csv"), [[-3], [-0.1], [0.1]], rtol=1e-6)
    Path("coded.csv").write_text("age\n70\nunknown\n")
    with pytest.raises(ValueError, match=r"(?s)table.missing.age=unknown.*parameters=\{"):
        read_inputs("moved", "coded.csv")
    assert read_inputs("moved", "coded.csv", parameters={"table.missing.age": "unknown"}).tolist() == [[1], [0]]

    safetensors.numpy.save_file(arrays, "plain.safetensors")
    result = CliRunner().invoke(main, ["model", "export", "table.yaml", "plain.safetensors"])
    assert "does not say how the table was prepared" in result.output
    with pytest.raises(ValueError, match="does not say how to prepare"):
        read_inputs("exported", "new-rows.csv")


@pytest.mark.parametrize("target", ["ill", "age"])
def test_a_target_that_has_changed_since_the_run_is_named_as_the_cause(export, target):
    Path("tuned.py").write_text(TABLE_LEARNER)
    Path("site.csv").write_text("age,ill\n" + "".join(f"{age},{'yes' if age % 2 else 'no'}\n" for age in range(40)))
    Path("table.yaml").write_text(FEDERATION.replace("spec: {", f"spec: {{table: {json.dumps(TABLE)}, ") % "Site")
    preparation = json.dumps({"table": TABLE | {"target": target}, "numbers": {}})
    save_file(TRAINED, "run/model.safetensors", {"metisfl.preparation": preparation})
    told = CliRunner().invoke(main, ["model", "export", "table.yaml", "run"]).output
    assert "does not fit" in told
    assert ("was trained with another target" in told) == (target == "age")


def initial_arrays(file):
    federation = read_federation(click.Context(main), Path(file))
    return trial.prepare(federation, chosen_learner(federation, None), {}).learner.initial_weights()
