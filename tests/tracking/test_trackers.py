"""A controller in this process sends its history to a fake MLflow server and to an event file."""

import asyncio
import sys
import tarfile
import threading

import numpy as np
import pytest
from click.testing import CliRunner
from tensorboard.compat.proto.event_pb2 import Event

from metisfl.spec import Federation
from metisfl_cli.main import main
from metisfl_controller.tracking import tensorboard, trackers
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError
from tests.integration.released.archives import STORED_0_2_DEV, STORED_ROUNDS
from tests.support.controller_rest import get
from tests.support.in_process import controller, federation, learn
from tests.support.steppers import Stepper, stepper
from tests.support.trackers import (
    TRACKING,
    event_file,
    in_mlflow,
    server,  # noqa: F401 - fixture
)
from tests.support.waiting import HANG_SECONDS, until
from tests.support.written_runs import write_run
from tests.tracking.fake_mlflow import response


def track(folder, *options):
    return CliRunner().invoke(main, ["track", str(folder), *options])


def in_file(folder, key):
    events = map(Event.FromString, tensorboard._complete_records(event_file(folder)))
    return [(event.step, each.simple_value) for event in events for each in event.summary.value if each.tag == key]


async def test_each_point_arrives_once_despite_lost_answers_a_torn_file_and_a_restart(tmp_path, server, monkeypatch):  # noqa: F811
    monkeypatch.setenv("MLFLOW_TRACKING_TOKEN", "opensesame\n")
    server.lose_answers_to = {"experiments/create", "runs/create", "runs/log-batch"}
    document = federation(1, 4, tracking=TRACKING, controller={"env": [{"name": "KEY", "value": "hunter2"}]})
    released = threading.Event()
    waiting = stepper(before_training=lambda _, task: task.round == 3 and released.wait(HANG_SECONDS))
    async with controller(tmp_path, document) as addresses:
        session = asyncio.create_task(learn(addresses["grpc"], 0, waiting, tmp_path))
        await until(lambda: len(in_mlflow(server, "w")) == 2 and len(in_file(tmp_path, "w")) == 2)
        session.cancel()
        await asyncio.gather(session, return_exceptions=True)
        released.set()
    event_file(tmp_path).write_bytes(event_file(tmp_path).read_bytes()[:-7])
    document["spec"]["termination"]["maxRounds"] = 5
    async with controller(tmp_path, document) as addresses:
        await learn(addresses["grpc"], 0, Stepper, tmp_path)
        assert (await get(addresses, "/v1/federation")).json()["warnings"] == []
    assert in_mlflow(server, "w") == in_file(tmp_path, "w") == [(n, n) for n in range(6)]
    assert in_mlflow(server, "training/auc") == in_file(tmp_path, "training/auc") == [(n, 0.5) for n in range(1, 6)]
    (run,) = server.runs
    assert (run["info"]["status"], server.experiments, server.authorization) == (
        "FINISHED",
        ["test"],
        "Bearer opensesame",
    )
    assert {"key": "termination.maxRounds", "value": "4"} in run["data"]["params"]
    assert {"key": "metisfl.changed.termination.maxRounds", "value": "5"} in run["data"]["tags"]
    assert "hunter2" not in str(run)


@pytest.mark.usefixtures("without_pauses")
async def test_a_run_completes_without_its_trackers_and_they_catch_up_later(tmp_path, server, monkeypatch):  # noqa: F811
    monkeypatch.setattr(trackers, "FINAL_SECONDS", 0.1)
    server.refusal = response(403, "Invalid Host header")
    (tmp_path / "state").mkdir()
    (tmp_path / "state" / "board").touch()
    async with controller(tmp_path, federation(1, 2, tracking=TRACKING)) as addresses:
        await learn(addresses["grpc"], 0, Stepper, tmp_path)
        found = (await get(addresses, "/v1/federation")).json()
        (warning,) = found["warnings"]
        assert (found["state"], warning["reason"]) == ("Complete", "TrackingFailed")
        assert "--allowed-hosts" in warning["message"]
        assert "cannot be written: Not a directory" in warning["message"]
        server.refusal = None
        (tmp_path / "state" / "board").unlink()
        await until(lambda: get(addresses, "/v1/federation"), accept=lambda found: not found.json()["warnings"])
    assert in_mlflow(server, "w") == in_file(tmp_path, "w") == [(0, 0), (1, 1), (2, 2)]


async def test_rounds_do_not_wait_for_a_server_that_never_answers(tmp_path, server, monkeypatch, request):  # noqa: F811
    monkeypatch.setattr(trackers, "FINAL_SECONDS", 0.1)
    released = threading.Event()
    request.addfinalizer(released.set)
    monkeypatch.setattr(server, "send", lambda *_, **__: released.wait())
    async with controller(tmp_path, federation(1, 3, tracking=TRACKING)) as addresses:
        await learn(addresses["grpc"], 0, Stepper, tmp_path)
        found = (await get(addresses, "/v1/federation")).json()
    assert (found["state"], found["committedRounds"]) == ("Complete", 3)
    assert "too slow" in found["warnings"][0]["message"]


async def test_the_last_step_has_the_metrics_of_the_result(tmp_path, server):  # noqa: F811
    best = {"best": {"metric": "w", "goal": "Minimise"}}
    async with controller(tmp_path, federation(1, 2, tracking=TRACKING, evaluation=best)) as addresses:
        await learn(addresses["grpc"], 0, stepper(initial_weights=lambda _: {"w": np.full(1, 7, "f")}), tmp_path)
    assert in_mlflow(server, "result_version") == in_file(tmp_path, "result_version") == [(2, 1)]
    assert in_mlflow(server, "result/w") == in_file(tmp_path, "result/w") == [(2, 8)]


def test_a_local_run_does_not_begin_without_the_library_of_a_tracker(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "mlflow", None)
    with pytest.raises(RunFolderError, match=r"spec.tracking requires mlflow, .*\[tracking\]"):
        prepare_run(RunFolder(tmp_path), Federation.model_validate(federation(1, 1, tracking=TRACKING)), resume=False)
    assert not any(tmp_path.iterdir())


def test_track_sends_the_points_that_a_run_could_not_send(tmp_path, server):  # noqa: F811
    """The history is that of an earlier release, which lacks some tables."""
    run = write_run(tmp_path / "state", STORED_ROUNDS, tracking=TRACKING)
    with tarfile.open(STORED_0_2_DEV) as stored:
        history = stored.extractfile("masks/run/history.sqlite").read()
    (run / "history.sqlite").write_bytes(history)
    server.refusal = response(503)
    refused = track(run)
    assert refused.exit_code == 1
    assert "MLflow: http://127.0.0.1 failed" in refused.output
    assert "503" in refused.output
    assert len(list(run.glob(f"board/*/{tensorboard.EVENT_FILE}"))) == 1
    server.refusal = None
    assert track(run).exit_code == 0
    assert track(run).output.count("points added: 0") == 2
    assert in_mlflow(server, "round/contributors") == [(n + 1, 3) for n in range(STORED_ROUNDS)]
    assert [each["info"]["status"] for each in server.runs] == ["FINISHED"]
    assert (run / "history.sqlite").read_bytes() == history


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ([], "has no spec.tracking"),
        (["--mlflow", "localhost:5000"], "needs a URL"),
        (["--mlflow", "http://127.0.0.1"], "history.sqlite cannot be read"),
    ],
)
def test_track_says_what_is_missing(tmp_path, server, options, message):  # noqa: F811
    result = track(write_run(tmp_path / "run", 1), *options)
    assert result.exit_code != 0
    assert message in result.output
