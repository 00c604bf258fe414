"""`metisfl.run` in scripts and notebooks, with real processes."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from queue import Empty
from typing import Any

import pytest
from jupyter_client.manager import KernelManager, start_new_kernel

import metisfl
from metisfl.user_code import given_class
from tests.support import commands
from tests.support.local_runs import processes_of
from tests.support.waiting import HANG_SECONDS, eventually

LEARNER = """
import numpy as np
import metisfl
from metisfl_learner.adapters.numpy import NumpyLearner

SLOPE = np.float32(2)

def predicted(weights, x):
    return x @ weights["w"]

class Line(NumpyLearner):
    def __init__(self, context):
        x = np.random.default_rng(context.partition.index).random((20, 1), np.float32)
        super().__init__(context, {"w": np.zeros(1, np.float32)}, (x, SLOPE * x[:, 0]), (-x, -SLOPE * x[:, 0]))
    def gradient(self, weights, x, y):
        return {"w": x.T @ (predicted(weights, x) - y) / len(y)}
    def measure(self, weights, x, y):
        return {"loss": float(((predicted(weights, x) - y) ** 2).mean())}
"""
FEDERATION = """
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: lines}
spec:
  learner: {entrypoint: "program:Line"}
  training: {epochs: 20, learningRate: "1"}
  termination: {maxRounds: 3}
  learnerGroups: [{name: silo, replicas: 2}]
"""


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """With a federation whose learner is in program.py."""
    (tmp_path / "federation.yaml").write_text(FEDERATION)
    return tmp_path


def program(folder: Path, text: str) -> subprocess.Popen[str]:
    """Run it as `python program.py`."""
    (folder / "program.py").write_text(LEARNER + text)
    return subprocess.Popen(
        [sys.executable, "program.py"], cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )


@pytest.mark.quick
def test_a_script_runs_the_learner_that_it_defines(folder: Path) -> None:
    """Without a guard, learners that imported the script would start it again."""
    process = program(
        folder,
        """
result = metisfl.run("federation.yaml", overrides={"termination.maxRounds": 2, "training.learningRate": 0.5})
print(abs(result.model["w"] - 2).max() < 0.05, result.rounds, *result.metrics["round"], result.report.exists())
try:
    metisfl.run("federation.yaml", overrides={"training.epochs": 0})
except metisfl.RunError as error:
    print(error)
""",
    )
    out, err = process.communicate(timeout=HANG_SECONDS)
    assert process.returncode == 0, err
    assert "\nround 2/2: " in out
    assert out.splitlines()[-2] == "True 2 1 2 True"
    assert out.splitlines()[-1].startswith("federation.yaml: spec.training.epochs: 0 ")


PREDICTOR = """
    @classmethod
    def create_predictor(cls, trained):
        from metisfl_learner import NewExample, Predictor
        def read(path):
            return [NewExample("one", np.ones(1, np.float32))]
        return Predictor(lambda inputs: predicted(trained.weights, np.stack(inputs)), read=read)
"""


def test_a_class_of_another_python_is_refused_and_kept_and_a_project_can_provide_it(folder: Path) -> None:
    def run(resume: bool) -> str:
        call = f'print(metisfl.run("federation.yaml", Line, output="out", resume={resume}).rounds)'
        out, err = program(folder, PREDICTOR + call).communicate(timeout=HANG_SECONDS)
        return err or out.splitlines()[-1]

    assert run(resume=False) == "3"
    (stored,) = (folder / "out" / "source").glob(given_class.PICKLES)
    earlier = stored.read_bytes().replace(given_class.MARK, b"cpython-311")
    stored.write_bytes(earlier)
    with pytest.raises(metisfl.PredictionError, match=r"stored by another version of Python.* resume=True$"):
        metisfl.load(folder / "out")
    with pytest.raises(metisfl.PredictionError, match="another version of Python"), metisfl.open_model(folder / "out"):
        pass

    # The script may have been edited since, so its class must not replace the one that made the model.
    assert "nothing to resume" in run(resume=True)
    assert stored.read_bytes() == earlier

    (folder / "given_learner.py").write_text(LEARNER + PREDICTOR)
    done = commands.run(["predict", "out", "federation.yaml", "--current-code"], folder)
    assert done.returncode == 0, done.stderr
    assert float(done.stdout.removeprefix("one: ")) == pytest.approx(2, abs=0.01)


def test_each_version_predicts_with_the_class_that_made_it(folder: Path) -> None:
    def run(text: str, rounds: int, *, resume: bool) -> str:
        overrides = {"termination.maxRounds": rounds, "controller.keepVersions": 10}
        call = f'metisfl.run("federation.yaml", Line, output="out", resume={resume}, overrides={overrides})'
        out, err = program(folder, f"{text}print({call}.summary)").communicate(timeout=HANG_SECONDS)
        assert err == ""
        return out

    def predicted(model: str) -> float:
        done = commands.run(["predict", model, "federation.yaml"], folder)
        assert "warning" not in done.stderr
        return float(done.stdout.removeprefix("one: "))

    run(PREDICTOR, 3, resume=False)
    assert "CodeChanged" in run(PREDICTOR.replace("np.ones(1, ", "np.full(1, 5, "), 4, resume=True)
    assert predicted("out/models/v000003.safetensors") == pytest.approx(2, abs=0.05)
    assert predicted("out") == pytest.approx(10, abs=0.05)


def test_the_export_of_a_scripts_class_does_not_have_the_scripts_beside_it(folder: Path) -> None:
    (folder / "unrelated.py").write_text("import this")
    script = program(folder, PREDICTOR + 'metisfl.run("federation.yaml", Line, output="out")')
    assert script.communicate(timeout=HANG_SECONDS)[1] == ""
    done = commands.run(["model", "export", "out", "-o", "exported"], folder)
    assert done.returncode == 0, done.stderr
    assert list((folder / "exported").glob("*.safetensors"))
    assert not list((folder / "exported").rglob("*.py"))


def test_ctrl_c_in_a_script_ends_the_run_and_then_the_script(folder: Path) -> None:
    process = program(
        folder, 'metisfl.run("federation.yaml", output="out", overrides={"termination.maxRounds": 100000})\n'
    )
    eventually(lambda: len(processes_of(folder / "out")) == 3, "controller and learners run", needs=[process])
    process.send_signal(signal.SIGINT)
    _, err = process.communicate(timeout=HANG_SECONDS)
    assert "KeyboardInterrupt: interrupted" in err
    assert "continue with: metisfl.run(…, output='out', resume=True)" in err
    assert not processes_of(folder / "out")


def test_learners_that_import_a_program_do_not_start_it_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("METISFL_CONTROLLER", "127.0.0.1:1")
    with pytest.raises(metisfl.RunError, match="put the call under `if __name__"):
        metisfl.run("federation.yaml")


@pytest.mark.parametrize(
    ("spec", "message"),
    [({"learnerGroups": []}, "spec.learnerGroups"), ({"learner": Path("learner.py")}, "is no plain dictionary")],
)
def test_a_dictionary_that_is_no_federation_is_refused(spec: dict[str, Any], message: str) -> None:
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "a"}, "spec": spec}
    with pytest.raises(metisfl.RunError, match=message):
        metisfl.run(document)


class Notebook:
    """A kernel, whose cells run one after the other."""

    def __init__(self, folder: Path) -> None:
        self.manager: KernelManager
        self.manager, self._client = start_new_kernel(cwd=str(folder), kernel_name="python3")

    def close(self) -> None:
        self._client.stop_channels()
        self.manager.shutdown_kernel(now=True)

    def cell(self, code: str, meanwhile: Callable[[], None] = lambda: None) -> list[dict[str, Any]]:
        """What it shows, each output as it is at the end."""
        request = self._client.execute(code)
        meanwhile()
        outputs: dict[Any, dict[str, Any]] = {}
        while True:
            try:
                message = self._client.get_iopub_msg(timeout=HANG_SECONDS)
            except Empty:
                pytest.fail(f"the cell does not end: {outputs}")
            if message["parent_header"].get("msg_id") != request:
                continue
            kind, content = message["msg_type"], message["content"]
            if kind == "status" and content["execution_state"] == "idle":
                return list(outputs.values())
            if kind in ("display_data", "update_display_data", "execute_result", "error", "stream"):
                place = content.get("transient", {}).get("display_id", len(outputs))
                outputs[place] = content.get("data", content)


@pytest.fixture
def notebook(folder: Path) -> Iterator[Notebook]:
    kernel = Notebook(folder)
    yield kernel
    kernel.close()


def test_a_notebook_shows_progress_and_the_result_and_can_be_stopped(notebook: Notebook, folder: Path) -> None:
    assert notebook.cell(LEARNER) == []
    (progress,) = notebook.cell('result = metisfl.run("federation.yaml", Line)')
    assert "complete" in progress["text/plain"]
    assert "3/3 rounds" in progress["text/plain"]
    assert progress["text/html"].startswith("<pre")
    (metrics,) = notebook.cell("result.metrics")
    assert metrics["text/html"].count("<tr>") == 3
    (model,) = notebook.cell("abs(result.model['w'] - 2).max() < 0.01")
    assert "True" in model["text/plain"]

    def stop() -> None:
        eventually(lambda: len(processes_of(folder / "out")) == 3, "controller and learners run")
        notebook.manager.interrupt_kernel()

    endless = 'metisfl.run("federation.yaml", Line, output="out", overrides={"termination.maxRounds": 100000})'
    assert notebook.cell(endless, stop)[-1]["ename"] == "KeyboardInterrupt"
    assert not processes_of(folder / "out")
    _note_on_code, failure = notebook.cell('metisfl.run("federation.yaml", int, output="new", progress=False)')
    assert "int is not a learner" in failure["evalue"]


def test_metisfl_is_imported_without_what_runs_need() -> None:
    program = "import sys, metisfl; print([m for m in ('numpy', 'rich', 'pydantic') if m in sys.modules], metisfl.run)"
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, env=environment, timeout=HANG_SECONDS
    )
    assert done.stdout.startswith("[] <function run"), done.stderr
