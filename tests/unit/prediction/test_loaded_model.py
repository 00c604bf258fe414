"""`metisfl.load`, and what it shares with `metisfl.predict`: a child process that leaves the caller as it is."""

import builtins
import enum
import json
import os
import re
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pandas as pd
import pytest
from fastapi.testclient import TestClient
from torch import nn

import metisfl
from tests.support.local_runs import alive, descendants
from tests.support.waiting import HANG_SECONDS, eventually
from tests.unit.prediction.stored_runs import command, edit, inputs, network, own_run, project, table, train

pytestmark = pytest.mark.extended

MANUAL = Path(__file__).parents[3] / "docs/learners/prediction.md"


def kill(process):
    os.kill(process, signal.SIGKILL)
    os.waitid(os.P_PID, process, os.WEXITED | os.WNOWAIT)


def answer(model):
    return model.predict("x.txt").columns["prediction"].item()


def test_the_manuals_service_answers_as_the_command_with_two_models_and_eight_threads(patients, capfd):
    service = next(
        block for block in re.findall(r"```python\n(.*?)```", MANUAL.read_text(), re.DOTALL) if "Fast" in block
    )
    expected = {}
    for name, activation in (("stroke", "nn.ReLU()"), ("sepsis", "nn.Tanh()")):
        edit(project() / "learner.py", "nn.ReLU()", activation)
        train(network(2), table=table(["no", "yes"])).rename(name)
        shutil.rmtree("project")
        command("predict", name, "new.csv", "-o", "out.csv")
        expected[name] = pd.read_csv("out.csv", dtype={"id": str}).to_dict("records")
    assert expected["stroke"][0]["probability of yes"] != pytest.approx(expected["sepsis"][0]["probability of yes"])
    records = json.loads(patients.to_json(orient="records"))
    variables = {}
    exec(service, variables)

    def ask(number):
        name, row = list(expected)[number % 2], number // 10
        given = client.post(f"/predict/{name}", json=records[row]).json()
        assert given.pop("notes") == []
        assert given == pytest.approx(expected[name][row] | {"row": 1}, abs=1e-6)

    with TestClient(variables["app"]) as client, ThreadPoolExecutor(8) as pool:
        assert len(list(pool.map(ask, range(2000)))) == 2000
        refused = client.post("/predict/stroke", json=records[0] | {"age": "old"})
        assert (refused.status_code, "'old' is not a number" in refused.text) == (422, True)
    for model in variables["models"].values():
        model.close()
    assert capfd.readouterr() == ("", "")


def test_each_record_and_each_row_gets_one_answer(patients):
    project()
    train(network(2), table=table(["0", "1"]))
    patients = patients.drop(columns="id")
    patients.loc[1] = None
    expected = network(2)(inputs(patients)).softmax(dim=1).detach().numpy()[:, 1]

    with metisfl.load("run") as model:

        def risks(data):
            return [record["probability of 1"] for record in model.predict(data).records]

        assert (model.version, model.classes, model.target) == (1, [0, 1], "outcome")
        assert (list(model.inputs), model.inputs["ward"]["values"]) == (["age", "weight", "ward"], ["a", "b"])
        for data in (patients, patients.convert_dtypes(), patients.convert_dtypes().to_dict("records")):
            assert risks(data) == pytest.approx(expected, abs=1e-6)
        for row in (0, 1):
            for data in (patients.iloc[row], patients.iloc[row].to_dict(), patients[row : row + 1]):
                assert risks(data) == pytest.approx([expected[row]], abs=1e-6)
        assert risks([]) == risks(patients[:0]) == []

        ward = enum.Enum("Ward", {"north": "a"}).north
        assert risks({"age": "50", "weight": 70, "ward": ward}) == risks({"Age": 50, "weight": 70.0, "ward": "a"})
        last_is_the_sum = [{"name": "", "age": age, "weight": age, "ward": "a"} for age in [15] * 6 + [90]]
        assert len(risks(last_is_the_sum)) == 7

        with pytest.warns(metisfl.PredictionWarning, match="a record lacks 'age', 'weight', 'ward'"):
            assert risks({}) + risks([patients.iloc[0], {}]) == pytest.approx(expected[[1, 0, 1]], abs=1e-6)
        with pytest.warns(metisfl.PredictionWarning, match="unknown category") as warned:
            notes = model.predict({"age": 50, "weight": 70, "ward": "c"}).notes
        assert (notes, warned[0].filename) == ([f"warning: {warned[0].message}"], __file__)
        with pytest.raises(
            metisfl.PredictionError, match=r"no column 'weight'; the most similar heading is 'wieght'.*\n.*None"
        ):
            model.predict({"age": 50, "wieght": 70, "ward": "a"})
        with pytest.raises(metisfl.PredictionError, match="the record has a value that cannot be read"):
            model.predict({"age": 10**400, "weight": 70, "ward": "a"})
        with pytest.raises(metisfl.PredictionError, match="one value for each column"):
            model.predict(patients.to_dict("list"))

        scores = model.evaluate(patients.assign(outcome=[None, *(expected[1:] > 0.5).astype(int)]))
        assert (scores.examples, scores.metrics["accuracy"]) == (199, 1)
        assert scores.notes == ["left out 1 row without a value in column 'outcome'"]
    with pytest.raises(metisfl.PredictionError, match="was closed"):
        model.predict(patients)


def test_predict_keeps_two_projects_apart_in_threads_and_leaves_the_caller_as_it_is():
    for factor in (1, 10):
        files = {"factor.py": f"VALUE = {factor}"}
        own_run("x[0] * __import__('fac' + 'tor').VALUE", files, name=f"run{factor}", listed=list(files))
        Path("project").rename(f"project{factor}")

    def state():
        return builtins.open, os.stat, list(sys.path), Path.cwd(), dict(os.environ), "learner" in sys.modules

    def ask(factor):
        predicted = metisfl.predict(f"run{factor}", "x.txt", project=f"project{factor}").columns["prediction"]
        assert state() == before
        return predicted.item()

    before = state()
    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(ask, [1, 10] * 20)) == [3, 30] * 20


@pytest.mark.parametrize("path", ["'scale.txt'", "'project/scale.txt'", "trained.parameters['scale']"])
def test_a_library_reads_the_runs_copy_of_an_edited_file(path, tmp_path, monkeypatch, capsys):
    # os.open stands for compiled code.
    code = f"x[0] * np.loadtxt({path}) * float(os.read(os.open({path}, os.O_RDONLY), 9))"
    own_run(code, {"scale.txt": "2"}, {"scale": str(tmp_path / "project/scale.txt")}, listed=["scale.txt"])
    Path("project/scale.txt").write_text("5")
    options = {"project": tmp_path / "project"}
    if path == "'scale.txt'":
        monkeypatch.chdir("project")
    data = os.path.relpath(tmp_path / "x.txt")

    assert metisfl.predict(tmp_path / "run", data, **options).records == [{"example": data, "prediction": 12}]
    assert "today's" not in capsys.readouterr().err
    assert command("predict", tmp_path / "run", data, "-o", "out.csv", "--project", options["project"]).exit_code == 0
    assert pd.read_csv("out.csv").to_dict("records") == [{"example": data, "prediction": 12}]

    monkeypatch.syspath_prepend(tmp_path / "project")
    with metisfl.open_model(tmp_path / "run"):
        assert "because these files have changed: scale.txt" in capsys.readouterr().err


def test_the_scripts_of_a_virtual_environment_in_the_working_folder_are_no_files_of_the_model(tmp_path, monkeypatch):
    own_run("x[0] * len(np.fromfile('bin/metisfl', np.uint8, 2))")
    monkeypatch.chdir(sys.prefix)
    predicted = command("predict", str(tmp_path / "run"), str(tmp_path / "x.txt"))
    assert "x.txt: 6" in predicted.stdout
    assert "bin/metisfl" not in predicted.stderr


def test_a_file_that_the_run_has_not_kept_is_named_if_a_library_reads_it():
    own_run("x[0] * np.loadtxt('project/scale.csv')", {"scale.csv": "2"})
    Path("project/scale.csv").write_text("5")
    with metisfl.load("run") as model, pytest.warns(metisfl.PredictionWarning, match=r"using today's \S*scale.csv"):
        assert answer(model) == 15


def test_a_new_process_warns_again_only_if_a_file_that_the_run_has_not_kept_has_changed():
    own_run("os.getpid()", {"scale.csv": "2"})
    edit("project/learner.py", 'print("loading")', "np.loadtxt('project/scale.csv')")
    shutil.rmtree("run")
    train(nn.Linear(1, 1))
    with pytest.warns(metisfl.PredictionWarning, match="scale.csv"):
        model = metisfl.load("run")
    with model:
        kill(int(answer(model)))
        kill(int(answer(model)))
        os.utime("project/scale.csv", (0, 0))
        with pytest.warns(metisfl.PredictionWarning, match="scale.csv"):
            answer(model)
    shutil.rmtree("project")
    assert "Name a project that has it" in command("predict", "run", "x.txt").stderr


def test_what_the_code_prints_is_not_shown_and_what_it_warns_of_is(capfd):
    own_run("print('printed') or warnings.warn('old model') or 1")
    with metisfl.load("run") as model, pytest.warns(metisfl.PredictionWarning, match="old model"):
        answer(model)
    assert capfd.readouterr() == ("", "")


def test_predict_passes_on_what_the_code_prints_to_the_same_streams(capsys):
    own_run("print('problem', file=sys.stderr) or 1")
    metisfl.predict("run", "x.txt")
    printed = capsys.readouterr()
    assert (printed.out, printed.err.splitlines()[-1]) == ("loading\n", "problem")


def test_files_that_the_code_creates_beside_a_settings_file_are_kept(monkeypatch):
    code = "os.mkdir('maps') or np.savetxt('maps/x.txt', x) or np.savetxt('x.txt', x) or np.loadtxt('scale.txt')"
    own_run(code, {"scale.txt": "2"}, listed=["scale.txt"])
    Path("project/scale.txt").write_text("5")
    monkeypatch.chdir("project")
    assert metisfl.predict("../run", "../x.txt", project=".").columns["prediction"].item() == 2
    assert [float(Path(file).read_text()) for file in ("maps/x.txt", "x.txt", "scale.txt")] == [3, 3, 5]


def test_a_process_that_has_died_is_replaced_by_one_with_the_same_model():
    own_run("weight * os.getpid() if x[0] else sys.exit('out of luck')")
    assert command("export", "./run", "-o", "run.tar").exit_code == 0
    with metisfl.load("run.tar") as model:
        Path("run.tar").unlink()
        shutil.rmtree("project")
        first = int(answer(model) / 2)
        Path("x.txt").write_text("0")
        with pytest.raises(metisfl.PredictionError, match="has ended with status 1\nout of luck"):
            answer(model)
        Path("x.txt").write_text("3")
        second = int(answer(model) / 2)
        assert second != first
        kill(second)
        third = int(answer(model) / 2)
    with pytest.raises(ProcessLookupError):
        os.kill(third, 0)


def test_a_file_that_the_code_leaves_open_is_complete(tmp_path):
    written = tmp_path / "written.txt"
    own_run(f"weight * vars(sys).setdefault('unclosed', open({str(written)!r}, 'w')).write('buffered')")
    with metisfl.load("run") as model:
        answer(model)
    assert "buffered" in written.read_text()


@pytest.mark.skipif(sys.platform != "linux", reason="the state of a process is read from /proc")
def test_a_busy_model_does_not_outlive_a_killed_program(tmp_path):
    marker = tmp_path / "blocked"
    own_run(f"os.mkdir({str(marker)!r}) or os.read(os.pipe()[0], 1)")
    with subprocess.Popen([sys.executable, "-c", "import metisfl; metisfl.predict('run', 'x.txt')"]) as program:
        try:
            eventually(marker.exists, "the model is busy", needs=[program])
            started = descendants(program.pid)
        finally:
            program.kill()
    assert started
    eventually(lambda: not any(map(alive, started)), "all processes have ended")


SERVER = """
import os, shutil, signal, sys, threading
import metisfl

model = metisfl.load("run")
shutil.rmtree("run")

def ask():
    return int(model.predict("x.txt").columns["prediction"].item() / 2)

def keep_asking():
    while True:
        ask()

own = ask()
threading.Thread(target=keep_asking, daemon=True).start()
for _ in range(2):
    if os.fork() == 0:
        sys.exit(0 if len({own, ask(), ask()}) == 2 else "the worker has used its parent's process")
assert [os.wait()[1], os.wait()[1], ask()] == [0, 0, own]
print(own, flush=True)
os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="the state of a process is read from /proc")
def test_forked_workers_get_their_own_processes_and_a_killed_server_leaves_nothing(tmp_path):
    own_run("weight * os.getpid()")
    Path("scratch").mkdir()
    done = subprocess.run(
        [sys.executable, "-c", SERVER],
        env=os.environ | {"TMPDIR": str(tmp_path / "scratch")},
        capture_output=True,
        text=True,
        timeout=HANG_SECONDS,
        check=False,
    )
    assert done.returncode == -signal.SIGKILL, done.stderr

    def has_ended():
        try:
            return ") Z " in Path(f"/proc/{int(done.stdout)}/stat").read_text()
        except OSError:
            return True

    eventually(has_ended, "the model's process ends")
    assert list(Path("scratch").iterdir()) == []
