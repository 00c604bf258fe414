"""Predictions and exports use the code that made a version, in a run's folder, in an archive and from a cluster."""

import base64
import json
import runpy
import shutil
import sqlite3
import sys
from contextlib import closing
from pathlib import Path
from types import ModuleType

import numpy as np
import pytest
import torch
from torch import nn

import metisfl
from metisfl.archive.reading import read_code
from metisfl.project.study import kept_from
from metisfl.spec import parse_federation
from metisfl.user_code.kept_code import CodeCopy, CodeFiles, CodeHistory
from metisfl.workspace import ARCHIVE
from metisfl_driver.submission.objects import zipped
from metisfl_learner.tables import read_inputs
from tests.unit.prediction.stored_runs import command, edit, federation, inputs, network, project, table, train

pytestmark = pytest.mark.extended

TABLE = table(["no", "yes"])
EXPORT_OF_ACTIVATION = """
    def export_model(self, weights, folder, *, merge):
        (folder / "mark").write_text(repr(self.model[1]))
"""


def assert_predicts(run, patients, activation, **options):
    expected = network(2, activation)(inputs(patients)).softmax(dim=1).detach().numpy()[:, 1]
    predicted = metisfl.predict(run, "new.csv", **options).columns["probability of yes"]
    np.testing.assert_allclose(predicted, expected, atol=1e-6)


def copied(parameters=(), **spec):
    return kept_from(parse_federation(federation(parameters, **spec)).spec, [Path()])[0]


def write(files, folder="."):
    for name, text in files.items():
        Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
        Path(folder, name).write_text(text)


def use_tanh():
    edit("project/learner.py", "nn.ReLU()", "nn.Tanh() ")


def test_each_version_has_the_code_and_the_options_that_made_it(patients, capsys, monkeypatch):
    monkeypatch.setitem(sys.modules, "learner", callers_module := ModuleType("learner"))
    project()
    train(network(2), table=TABLE)
    shutil.copy("run/model.safetensors", "run/best.safetensors")
    use_tanh()
    train(network(2), {"table.missing.age": "0"}, table=TABLE)
    shutil.rmtree("project")

    assert_predicts("run", patients, nn.ReLU)
    assert capsys.readouterr().err == "using run/best.safetensors\n"
    assert_predicts("run/model.safetensors", patients, nn.Tanh)
    assert capsys.readouterr().err == "using run/model.safetensors\nreading options: table.missing.age=0\n"
    assert sys.modules["learner"] is callers_module


def test_an_archive_has_the_code_of_its_result_and_no_data_or_secrets(patients):
    project()
    Path("project/patients.json").write_text('[{"name": "Ada Lovelace"}]')
    Path("project/scratch.py").write_text(f"ROWS = {[('Ada Lovelace', age) for age in range(30)]}")
    secrets = {"db": "postgres://me:hunter22@db/x", "hf_token": "hunter22", "url": "https://s3/x?signature=hunter22"}
    secrets["source"] = "DSN=ward;UID=me;PWD=hunter22"
    train(
        network(2),
        {**secrets, "max_tokens": "512"},
        table=TABLE,
        evaluation={"best": {"metric": "loss", "goal": "Minimise"}},
    )
    use_tanh()
    train(network(2), secrets, table=TABLE, evaluation={"best": {"metric": "loss", "goal": "Minimise"}})
    assert command("export", "./run", "-o", "run.tar").exit_code == 0
    shutil.rmtree("project")

    assert_predicts("run.tar", patients, nn.Tanh)
    content = Path("run.tar").read_bytes()
    assert b"hunter22" not in content
    with Path("run.tar").open("rb") as file:
        first = read_code(file).copies[1]
        assert file.tell() < len(content) / 1.02, "the models are not read"
    assert (list(first.code.files), first.parameters) == (
        ["learner.py"],
        {"site": {"data": "gone.csv", "max_tokens": "512"}},
    )

    Path("run.tar").write_bytes(content[:-3000])
    assert "run.tar is not a usable archive: it is incomplete" in command("predict", "run.tar", "new.csv").stderr


def test_the_code_of_a_submitted_project_is_kept():
    files = {
        "learner.py": b"from nets import small",
        "nets/small.py": b"# caf\xe9",
        "net.yaml": b"a: 1",
        "rows.csv": b"1",
    }
    Path(ARCHIVE).write_bytes(zipped(files))
    copy = CodeCopy.of(parse_federation(federation()).spec, copied())
    assert CodeCopy.model_validate_json(copy.to_json()).code.contents == {name: files[name] for name in list(files)[:3]}


def test_the_exports_of_a_run_of_release_0_11_lack_the_scripts_beside_its_code(patients):
    project()
    train(network(2), table=TABLE)
    with closing(sqlite3.connect("run/history.sqlite", isolation_level=None)) as history:
        copy = json.loads(CodeHistory.read(history).latest.to_json())
        del copy["code"]["is_selected"]
        copy["code"]["files"]["notes.py"] = notes = base64.urlsafe_b64encode(b"# Ada Lovelace has withdrawn").decode()
        history.execute("UPDATE code_copies SET document = ?", [json.dumps(copy)])
    assert command("export", "./run", "-o", "run.tar").exit_code == 0
    assert command("model", "export", "run", "-o", "exported").exit_code == 0
    shutil.rmtree("project")

    assert notes.encode() in Path("run/history.sqlite").read_bytes()
    assert notes.encode() not in Path("run.tar").read_bytes()
    assert [file.name for file in Path("exported/code").iterdir()] == ["learner.py"]
    assert_predicts("run.tar", patients, nn.ReLU)


@pytest.mark.parametrize("name", ["../up.py", "/etc/x.py", "a\\..\\..\\b.py", "C:x.py"])
def test_a_copy_cannot_name_files_outside_of_its_folder(name):
    for fields in ({"files": {name: b""}}, {"settings": {name: b""}}, {"script": name}):
        with pytest.raises(ValueError, match="is not the name of a project's file"):
            CodeFiles(**fields)


@pytest.mark.parametrize("why", ["earlier release", "password"])
def test_without_a_copy_todays_code_is_used_and_a_change_is_a_warning(patients, capsys, why):
    project()
    if why == "password":
        edit("project/learner.py", "import torch\n", 'import torch\nPASSWORD = "hunter22"\n')
    train(network(2), table=TABLE, keeps_code=why == "password")
    with closing(sqlite3.connect("run/history.sqlite")) as history:
        if why == "earlier release":
            history.execute("DROP TABLE code_copies")
        assert not any(copy.code.files for copy in CodeHistory.read(history).copies.values())

    assert_predicts("run", patients, nn.ReLU, project="project")
    assert capsys.readouterr().err == "using run/model.safetensors\n"
    use_tanh()
    assert_predicts("run", patients, nn.Tanh, project="project")
    assert "learner.py) differs from the code that made this model" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "is_kept"),
    [
        (f'login("hf_{"aB" * 17}")', False),
        (f'wandb.login(key="{"3f" * 20}")', False),
        (f'os.environ["AWS_SECRET_ACCESS_KEY"] = "{"wJalr/K7MD" * 4}"', False),
        ('os.environ["PGPASSWORD"] = "hunter22"', False),
        ('password: str = "hunter22"', False),
        ('DB_PASS = "hunter22"', False),
        ('os.getenv("DB_PASSWORD", "hunter22")', False),
        ('parser.add_argument("--password", default="hunter22")', False),
        ('connect("DRIVER={SQL Server};UID=me;PWD=hunter22")', False),
        ('connect("host=db user=me password=hunter22")', False),
        (f'read_csv("https://store/rows.csv?sv=2024&sig={"a1" * 20}")', False),
        ('connect(host=host, user=user, password=os.environ["DB_PASSWORD"])', True),
        ('connect(f"host=db user=me password={password}")', True),
        ('columns = ["user", "password", "diagnosis"]', True),
        ('pad_token = "[PAD]"; key = "encoder.layers.11.attention.weight"; sort_key = length_of_example_in_2d', True),
    ],
)
def test_code_is_only_kept_without_a_secret(line, is_kept):
    Path("learner.py").write_text(line)
    assert bool(copied().files) == is_kept


@pytest.mark.parametrize("keeps_code", [True, False])
def test_the_script_of_a_frameworks_template_is_not_silently_changed_by_an_edit(keeps_code, capsys, monkeypatch):
    monkeypatch.syspath_prepend(project("torch").absolute())
    monkeypatch.setattr(sys, "argv", ["predict.py", "run"])
    monkeypatch.delitem(sys.modules, "learner", raising=False)
    original = runpy.run_path("project/learner.py")
    torch.manual_seed(0)
    model = original["build_model"]()
    train(model, keeps_code=keeps_code)
    use_tanh()

    variables = runpy.run_path("project/predict.py")
    sys.modules.pop("learner", None)
    x, _ = original["load_data"](site=1000)
    assert torch.equal(variables["model"](x), model(x)) == keeps_code
    assert ("differs from the code that made this model" in capsys.readouterr().err) != keeps_code


@pytest.mark.parametrize(
    ("script", "command"),
    [
        ("train.py", "torchrun --standalone ./train.py"),
        ("train.py", "python -m torch.distributed.run train.py"),
        ("train.py", "python -m train --config predict.py"),
        ("study/train.py", "python -m study.train"),
        ("study/__main__.py", "torchrun --module study"),
        ("study/train.py", "python study/train.py"),
        ("train.py", "python /workspace/train.py"),
        ("train.py", "sh start.sh"),
        ("train.py", "make train"),
    ],
)
def test_the_model_of_a_training_script_is_not_changed_by_an_edit(script, command, capsys, monkeypatch):
    monkeypatch.syspath_prepend(project("script").absolute())
    monkeypatch.setattr(sys, "argv", ["predict.py", "run"])
    Path("project/study").mkdir()
    Path("project/start.sh").write_text('# See predict.py\nexec python "train.py"')
    Path("project/train.py").rename(f"project/{script}")
    model = runpy.run_path("project/network.py")["build_network"]()
    train(model, command=command.split(), files=[script] if command.startswith(("sh ", "make ")) else None)
    Path("project/network.py").write_text(Path("project/network.py").read_text().replace("ReLU", "Tanh"))

    x = torch.randn(20, 2)
    predicted = runpy.run_path("project/predict.py")["model"](x)
    sys.modules.pop("network", None)
    said = capsys.readouterr().err
    assert torch.equal(predicted, model(x))
    assert "warning" not in said


def test_a_models_file_alone_needs_its_project(patients, capsys):
    project()
    train(network(2), table=TABLE)
    shutil.copy("run/model.safetensors", "fetched.safetensors")
    assert (
        "name the folder of its project with --project" in command("predict", "fetched.safetensors", "new.csv").stderr
    )
    Path("project/federation.yaml").write_text(json.dumps(federation(table=TABLE)))
    assert_predicts("fetched.safetensors", patients, nn.ReLU, project="project")
    assert "note: nothing records which code made this model" in capsys.readouterr().err


def test_code_that_was_edited_while_the_learners_ran_is_not_taken_for_theirs():
    old, edited = (CodeCopy(entrypoint="a:B", code=CodeFiles(sha256=digest)) for digest in ("old", "edited"))
    history = CodeHistory(copies={1: old, 4: edited}, joined=[("a-0", 1, "old"), ("a-0", 7, "edited")])
    assert [history.copy_of(version) for version in (0, 3, 6, 7, None)] == [old, old, old, edited, edited]


def test_an_export_uses_the_runs_code_with_the_projects_other_files(patients):
    project()
    edit("project/learner.py", "\n    @classmethod", f"{EXPORT_OF_ACTIVATION}\n    @classmethod")
    edit("project/learner.py", 'context.parameters["data"]', '__file__.replace("learner.py", "site.csv")')
    patients.assign(outcome=["no", "yes"] * 100).to_csv("project/site.csv", index=False)
    train(network(2), {"table.missing.age": "0"}, table=TABLE)
    use_tanh()
    Path("project/federation.yaml").write_text(json.dumps(federation(table=TABLE)))

    kept = command("model", "export", "project", "run", "-o", "kept")
    assert Path("kept/mark").read_text() == "ReLU()", kept.output
    assert "using the run's copy of the code" in kept.stderr
    assert "warning" not in kept.stderr
    assert "parameters={'table.missing.age': '0'}" in kept.stdout
    current = command("model", "export", "project", "run", "-o", "current", "--current-code")
    assert Path("current/mark").read_text() == "Tanh()", current.output
    assert "differs from the code that made this model" in current.stderr
    sys.modules.pop("learner", None)


WITH_SETTINGS = """
from pathlib import Path
from metisfl_learner import Learner, Predictor

def scale(parameters):
    file = %s
    return float(file.read_text().split()[1]) if file.exists() else 1

class MyLearner(Learner):
    initial_weights = train = evaluate = None

    @classmethod
    def create_predictor(cls, trained):
        return Predictor(lambda x: [x[0] * scale(trained.parameters)], lambda path: [("x", float(path.read_text()))])
"""


@pytest.mark.parametrize(
    "file", ['Path(__file__).with_name("net.yaml")', 'Path("net.yaml")', 'Path(parameters["settings"])']
)
@pytest.mark.parametrize("is_kept", [True, False])
def test_an_edited_settings_file_changes_no_prediction_unless_it_is_named(file, is_kept, tmp_path, monkeypatch, capsys):
    secret = "" if is_kept else "password: hunter22"
    write({"project/learner.py": WITH_SETTINGS % file, "project/net.yaml": f"scale: 2\n{secret}", "x.txt": "3"})
    parameters = {"settings": str(tmp_path / "project/net.yaml")}
    train(nn.Linear(1, 1), parameters, files=["net.yaml"])
    edit("project/net.yaml", "scale: 2", "scale: 5")
    monkeypatch.chdir("project")

    def predicted(**options):
        return metisfl.predict(tmp_path / "run", tmp_path / "x.txt", **options).columns["prediction"].item()

    assert predicted() == (6 if is_kept else 15)
    assert capsys.readouterr().err.count("using today's") == (not is_kept)
    assert predicted(current_code=True) == 15
    assert "net.yaml" in capsys.readouterr().err
    monkeypatch.syspath_prepend(Path.cwd())
    with metisfl.open_model(tmp_path / "run"):
        scale = runpy.run_module("learner")["scale"](parameters)
    said = capsys.readouterr().err
    assert "net.yaml" in said
    is_absolute = "parameters" in file
    assert scale == (2 if is_kept and not is_absolute else 5)
    assert ("which differs from the run's copy" in said) == (is_kept and is_absolute)
    assert Path("net.yaml").read_text().startswith("scale: 5")
    if is_kept:
        monkeypatch.chdir(tmp_path)
        shutil.rmtree("project")
        assert predicted() == 6


def test_a_predictor_is_exported_without_the_project_or_its_data(patients):
    project()
    train(network(2), table=TABLE)
    Path("project/federation.yaml").write_text(json.dumps(federation(table=TABLE)))
    command("export", "./run", "-o", "run.tar")
    assert "exporting the predictor" in command("model", "export", "project", "run.tar", "-o", "a").stderr
    sys.modules.pop("learner", None)
    code = Path("project/learner.py").read_text()
    shutil.rmtree("project")
    assert not command("model", "export", "run", "-o", "b").stderr
    command("model", "export", "run.tar", "-o", "c")
    for folder in "abc":
        torch.testing.assert_close(torch.load(f"{folder}/model.pt"), network(2).state_dict())
        np.testing.assert_allclose(read_inputs(folder, "new.csv"), inputs(patients), atol=1e-6)
        assert Path(folder, "code/learner.py").read_text() == code
    assert "there is no best version" in command("model", "export", "run.tar", "--version", "best").stderr


def test_an_exported_model_names_the_faults_of_its_run(patients):
    project()
    train(network(2), table=TABLE)
    command("model", "export", "run", "-o", "clean")
    Path("run/federation.yaml").write_text(json.dumps(federation(table=TABLE, accept=["TargetRepeated"])))
    command("model", "export", "run", "-o", "faulty")
    assert "the run went on despite TargetRepeated" in Path("faulty/WARNING.txt").read_text()
    assert not Path("clean/WARNING.txt").exists()
