"""`metisfl run` with a real MLflow server on loopback, and TensorBoard's own reader. `make tracking` installs both."""

import json
import os
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import httpx
import pytest

from tests.support.local_runs import processes_of
from tests.support.waiting import HANG_SECONDS, eventually

TOOLS = Path(sys.prefix) / "tracking" / "bin"
OFFLINE = {
    "MLFLOW_DISABLE_TELEMETRY": "true",
    "DO_NOT_TRACK": "true",
    "MLFLOW_MODEL_CATALOG_URI": "",
    "MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false",
}
EXPERIMENT = "<b>it's ours</b>"
ROUNDS = 9

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not TOOLS.exists(), reason="run make tracking"),
]

LEARNER = """
import time
from pathlib import Path
import numpy as np
from metisfl_learner import Evaluation, Learner, TrainingResult

class Counter(Learner):
    train_examples = test_examples = 1

    def initial_weights(self):
        print(dict(self.context.parameters))
        return {"w": np.zeros(1, np.float32)}

    def train(self, weights, task):
        Path(f"round-{task.round}").touch()
        while task.round % 3 == 0 and not Path(f"continue-{task.round}").exists():
            task.report(0)
            time.sleep(0.05)
        return TrainingResult({"w": weights["w"] + 1}, 1, metrics={"loss": 1 / task.round})

    def evaluate(self, weights):
        return Evaluation(1, {"w": weights["w"][0]})
"""

READER = """
import json, sys
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator
events = EventAccumulator(sys.argv[1], purge_orphaned_data=False).Reload()
print(json.dumps({tag: [[each.step, each.value] for each in events.Scalars(tag)] for tag in events.Tags()["scalars"]}))
"""


@contextmanager
def started(command, folder, log, **variables):
    """The process gets a group of its own, which is stopped at the end."""
    with (folder / log).open("ab") as output:
        environment = {**os.environ, **variables}
        process = subprocess.Popen(command, cwd=folder, env=environment, stdout=output, stderr=output, process_group=0)
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait(HANG_SECONDS)


@contextmanager
def mlflow_server(folder, port):
    options = [
        "--host",
        "127.0.0.1",
        "--port",
        str(port),
        "--workers",
        "1",
        "--backend-store-uri",
        "sqlite:///mlflow.db",
    ]
    with (
        started([TOOLS / "mlflow", "server", *options], folder, "mlflow.log", **OFFLINE),
        httpx.Client(
            base_url=f"http://127.0.0.1:{port}/api/2.0/mlflow/", trust_env=False, timeout=HANG_SECONDS
        ) as client,
    ):

        def answers():
            with suppress(httpx.TransportError):
                return client.get(f"http://127.0.0.1:{port}/health").is_success

        eventually(answers, "MLflow starts", pause=0.5, state=(folder / "mlflow.log").read_text)
        yield client


def runs(client):
    found = client.get("experiments/get-by-name", params={"experiment_name": EXPERIMENT}).json().get("experiment")
    return (
        client.post("runs/search", json={"experiment_ids": [found["experiment_id"]]}).json().get("runs")
        if found
        else []
    )


def history(client, key):
    query = {"metric_key": key, "max_results": 100}
    pages = [
        client.get("metrics/get-history", params={**query, "run_id": run["info"]["run_id"]})
        for run in runs(client) or []
    ]
    return sorted([each.get("step", 0), each["value"]] for page in pages for each in page.json().get("metrics", []))


def test_one_run_has_each_point_once_after_killed_controllers_and_an_unreachable_server(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    spec = {
        "learner": {"entrypoint": "counter:Counter", "parameters": {"empty": "", "a..b": "<i>"}},
        "learnerGroups": [{"name": "site"}, {"name": "judge", "role": "Evaluator"}],
        "termination": {"maxRounds": ROUNDS},
        "tracking": {
            "mlflow": {"url": f"http://127.0.0.1:{port}/", "experiment": EXPERIMENT},
            "tensorBoard": {"directory": "board"},
        },
    }
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "count"}, "spec": spec}
    (tmp_path / "federation.yaml").write_text(json.dumps(document))
    (tmp_path / "counter.py").write_text(LEARNER)
    output, log = tmp_path / "out", tmp_path / "run.log"

    def wait_for_round(number):
        eventually((tmp_path / f"round-{number}").exists, f"round {number}", state=log.read_text)

    def kill_controller_and_continue(number):
        os.kill(processes_of(output)["controller"], signal.SIGKILL)
        (tmp_path / f"continue-{number}").touch()

    command = [sys.executable, "-m", "metisfl", "run", "federation.yaml", "--output", "out"]
    with started(command, tmp_path, "run.log") as run:
        with mlflow_server(tmp_path, port) as client:
            wait_for_round(3)
            eventually(lambda: len(history(client, "w")) == 2, "the first points", pause=0.5, state=log.read_text)
            kill_controller_and_continue(3)
        wait_for_round(6)
        kill_controller_and_continue(6)
        wait_for_round(ROUNDS)
        with mlflow_server(tmp_path, port) as client:
            (tmp_path / f"continue-{ROUNDS}").touch()
            assert run.wait(HANG_SECONDS) == 0, log.read_text()
            (found,) = runs(client)
            (folder,) = (output / "board").iterdir()
            board = json.loads(subprocess.check_output([TOOLS / "python", "-c", READER, folder], timeout=HANG_SECONDS))
            assert history(client, "w") == board["w"] == [[n, n] for n in range(ROUNDS + 1)]
            assert history(client, "training/loss") == [[n, 1 / n] for n in range(1, ROUNDS + 1)]
            assert history(client, "evaluators/w") == board["evaluators/w"]
    assert board["evaluators/w"][-1] == [ROUNDS, ROUNDS]
    assert [step for step, _ in board["round/seconds"]] == list(range(1, ROUNDS + 1))
    assert (found["info"]["status"], found["info"]["run_name"]) == ("FINISHED", "count")
    assert {"key": "learnerGroups.site.replicas", "value": "1"} in found["data"]["params"]
    assert "TrackingFailed" in log.read_text()
    assert json.loads((output / "summary.json").read_text())["warnings"] == []
