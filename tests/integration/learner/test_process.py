"""The real learner process: how it ends, with which status, and what it says."""

import asyncio
import json
import signal
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from uuid import uuid4

import grpc
import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_driver.local.folder.certificates import CertificateFolder
from tests.support.waiting import HANG_SECONDS

LEARNER = """
import numpy as np
from metisfl_learner import Evaluation, Learner, TrainingResult

class Mine(Learner):
    train_examples = 10
    test_examples = 5

    def initial_weights(self):
        return {"w": np.zeros(4, np.float32)}

    def train(self, weights, task):
        BODY
        return TrainingResult({"w": weights["w"] + 1}, examples=10)

    def evaluate(self, weights):
        return Evaluation(5, {"accuracy": 0.5})
"""
TRAIN = pb.Task(
    task_id="t",
    kind=pb.TASK_KIND_TRAIN,
    round=3,
    model_version=2,
    training=pb.Training(epochs=1, batch_size=4, learning_rate=0.1, seed=1),
)


def learner(body: str = "pass") -> str:
    return LEARNER.replace("BODY", body)


async def test_stop_ends_with_0(controller: Any, launch: Any) -> None:
    process = launch(controller.address, "mine:Mine", learner())
    await controller.next_ready()
    controller.tasks.put_nowait(pb.Task(kind=pb.TASK_KIND_STOP, reason="all rounds are done"))
    assert (await controller.next_leave()).error == ""
    status, output = await process.finish()
    assert status == 0
    assert "all rounds are done" in output


async def test_parked_after_stop_until_sigterm(controller: Any, launch: Any) -> None:
    process = launch(controller.address, "mine:Mine", learner(), METISFL_PARK_AFTER_STOP="true")
    await controller.next_ready()
    controller.tasks.put_nowait(pb.Task(kind=pb.TASK_KIND_STOP))
    await controller.next_leave()
    assert process.process.poll() is None
    process.process.send_signal(signal.SIGTERM)
    assert (await process.finish())[0] == 0


@pytest.mark.parametrize(
    "body",
    ["while True: task.report(0.1)", "import time; time.sleep(60)"],
    ids=["training that listens", "training that does not listen"],
)
@pytest.mark.alone
async def test_sigterm_in_mid_training_leaves_at_once(controller: Any, launch: Any, body: str) -> None:
    controller.serve(2, {"w": np.zeros(4, np.float32)})
    process = launch(controller.address, "mine:Mine", learner(body))
    await controller.next_ready()
    controller.tasks.put_nowait(TRAIN)
    await controller.heartbeat(lambda beat: beat.activity == pb.ACTIVITY_TRAINING)
    process.process.send_signal(signal.SIGTERM)
    started = time.monotonic()
    assert (await controller.next_leave()).error == ""
    status, _ = await process.finish()
    assert status == 0
    assert time.monotonic() - started < 10


async def test_code_that_raises_is_reported_with_its_line_and_ends_the_learner_the_third_time(
    controller: Any, launch: Any, tmp_path: Path
) -> None:
    controller.serve(2, {"w": np.zeros(4, np.float32)})
    explanation = tmp_path / "termination-log"
    process = launch(
        controller.address,
        "mine:Mine",
        learner("raise RuntimeError('no such ward')"),
        METISFL_TERMINATION_LOG=str(explanation),
    )
    for _ in range(3):
        assert controller.leaves.empty()
        controller.tasks.put_nowait(TRAIN)
        failure = (await controller.next_message()).failure
        assert failure.task_id == "t"
    leave = await controller.next_leave()
    status, output = await process.finish()
    assert status == 4
    for text in (failure.message, leave.error, output, explanation.read_text()):
        assert "train() raised RuntimeError: no such ward (mine.py, line 13, in train)" in text
        assert "round 3" in text
    assert "raise RuntimeError('no such ward')" in output, "the traceback is in the log"


async def test_a_site_outside_of_the_cluster_tells_only_the_type_and_the_line(controller: Any, launch: Any) -> None:
    """The text may quote data."""
    controller.serve(2, {"w": np.zeros(4, np.float32)})
    body = "raise ValueError('patient 4711 has no age') from KeyError('age')"
    process = launch(controller.address, "mine:Mine", learner(body), METISFL_SHARE_ERRORS="")
    controller.tasks.put_nowait(TRAIN)
    told = (await controller.next_message()).failure.message
    assert told.startswith("ValueError; the message stays at the site")
    assert "4711" not in told
    assert "raised in mine.py, line 13" in told
    controller.tasks.put_nowait(pb.Task(kind=pb.TASK_KIND_STOP))
    assert "patient 4711 has no age" in (await process.finish())[1], "the site's own log has all of it"


async def test_a_site_may_keep_its_metrics_to_itself(controller: Any, launch: Any) -> None:
    controller.serve(2, {"w": np.zeros(4, np.float32)})
    body = "return TrainingResult({'w': weights['w'] + 1}, examples=10, metrics={'loss': 0.25})"
    process = launch(controller.address, "mine:Mine", learner(body), METISFL_SHARE_METRICS="false")
    task = pb.Task()
    task.CopyFrom(TRAIN)
    task.evaluate = True
    controller.tasks.put_nowait(task)
    evaluation = (await controller.next_message()).evaluation
    assert evaluation.only_for_means
    assert evaluation.metrics, "they count in the mean"
    assert not (await controller.next_receipted()).header.report.metrics
    controller.tasks.put_nowait(pb.Task(kind=pb.TASK_KIND_STOP))
    await process.finish()


async def test_a_result_of_nan_is_lost_and_the_learner_goes_on(controller: Any, launch: Any) -> None:
    controller.serve(2, {"w": np.zeros(4, np.float32)})
    body = "weights = {'w': weights['w'] * np.float32('nan' if task.round < 8 else 1)}"
    process = launch(controller.address, "mine:Mine", learner(body))
    task = pb.Task()
    task.CopyFrom(TRAIN)
    for number in range(4, 8):
        task.task_id, task.round = f"t{number}", number
        controller.tasks.put_nowait(pb.Task.FromString(task.SerializeToString()))
        failure = (await controller.next_message()).failure
        assert failure.task_id == task.task_id
        assert "nan or infinity in 4 of 4 values of tensor 'w'; usual causes are" in failure.message
    task.task_id, task.round = "t8", 8
    controller.tasks.put_nowait(task)
    assert (await controller.next_receipted()).header.task_id == "t8"
    controller.tasks.put_nowait(pb.Task(kind=pb.TASK_KIND_STOP))
    assert (await process.finish())[0] == 0


async def test_a_result_that_can_never_be_used_ends_the_learner_at_once(controller: Any, launch: Any) -> None:
    controller.serve(2, {"w": np.zeros(4, np.float32)})
    process = launch(controller.address, "mine:Mine", learner("weights = {'w': np.zeros(5, np.float32)}"))
    controller.tasks.put_nowait(TRAIN)
    assert "tensor 'w' is float32[5], expected float32[4]" in (await controller.next_leave()).error
    assert (await process.finish())[0] == 4


@pytest.mark.parametrize(
    ("entrypoint", "code", "message"),
    [
        ("not_there:Mine", "", "there is no module 'not_there'"),
        ("mine:Other", learner(), "has no class 'Other'; the learners in it are Mine"),
        ("mine:Mine", "class Mine: pass", "Mine is not a learner"),
        ("mine:Mine", "import not_installed", "needs the module 'not_installed'"),
        ("mine:Mine", learner().replace("train_examples", "spam"), "Mine does not set train_examples"),
        (
            "mine:Mine",
            learner() + "\n    def __init__(self, context):\n        1 / 0\n",
            "constructor raised ZeroDivisionError",
        ),
    ],
)
async def test_unusable_entrypoint_is_told_to_everyone(
    controller: Any, launch: Any, entrypoint: str, code: str, message: str
) -> None:
    process = launch(controller.address, entrypoint, code)
    assert message in (await controller.next_leave()).error
    status, output = await process.finish()
    assert status == 3
    assert message in output


async def test_refused_join(controller: Any, launch: Any, tmp_path: Path) -> None:
    controller.join_refusal = (grpc.StatusCode.FAILED_PRECONDITION, "no learner group 'silo'; there are: a, b")
    explanation = tmp_path / "termination-log"
    process = launch(controller.address, "mine:Mine", learner(), METISFL_TERMINATION_LOG=str(explanation))
    status, output = await process.finish()
    assert status == 5
    assert "no learner group 'silo'; there are: a, b" in output
    assert "no learner group 'silo'" in explanation.read_text()


@pytest.mark.parametrize(
    ("ending", "message"),
    [
        ("raise TableError('row 3: Ann Lee', 'age')", "column 'age' of the table cannot be used"),
        ("print('Ann Lee', flush=True); os._exit(9)", "killed or has crashed"),
    ],
)
async def test_the_termination_message_quotes_no_cell(
    controller: Any, launch: Any, tmp_path: Path, ending: str, message: str
) -> None:
    explanation = tmp_path / "termination-log"
    code = (
        "import os\nfrom metisfl_learner.adapters.statistics import StatisticsLearner\n"
        "from metisfl_reader.errors import TableError\n"
        f"class Mine(StatisticsLearner):\n    def __init__(self, context):\n        {ending}\n"
    )
    _, output = await launch(controller.address, "mine:Mine", code, METISFL_TERMINATION_LOG=str(explanation)).finish()
    assert "Ann Lee" in output
    assert message in explanation.read_text()
    assert "Ann Lee" not in explanation.read_text()


async def test_an_unexpected_error_is_explained_at_the_site_and_only_named_to_the_controller(
    controller: Any, launch: Any, tmp_path: Path
) -> None:
    explanation = tmp_path / "termination-log"
    bug = "from metisfl_learner.session.loop import Session\nSession._run_stream = lambda *_: int('Ann Lee')\n"
    variables = {"METISFL_TERMINATION_LOG": str(explanation), "METISFL_SHARE_ERRORS": "false"}
    status, output = await launch(controller.address, "mine:Mine", learner() + bug, **variables).finish()
    assert status == 1
    assert "Traceback" in output
    assert explanation.read_text().startswith("unexpected ValueError: ")
    told = (await controller.next_leave()).error
    assert told.startswith("ValueError")
    assert "Ann Lee" not in told


async def test_wrong_settings(launch: Any, tmp_path: Path) -> None:
    explanation = tmp_path / "termination-log"
    process = launch(
        "no-port",
        "mine:Mine",
        METISFL_LEARNER_ORDINAL="x",
        METISFL_LOG_FORMAT="xml",
        METISFL_TERMINATION_LOG=str(explanation),
    )
    status, output = await process.finish()
    assert "METISFL_CONTROLLER is 'no-port'" in explanation.read_text()
    assert status == 2
    assert "METISFL_CONTROLLER is 'no-port'; it must be host:port" in output
    assert "METISFL_LEARNER_ORDINAL is 'x'" in output
    assert "METISFL_LOG_FORMAT is 'xml'; it must be one of json, text" in output
    assert "Traceback" not in output


async def test_unreachable_controller(controller: Any, launch: Any) -> None:
    await controller.stop()
    process = launch(controller.address, "mine:Mine", learner(), METISFL_CONNECT_DEADLINE_SECONDS="1")
    status, output = await process.finish()
    assert status == 6
    assert "could not be reached" in output


async def test_failed_handshakes_cause_one_warning(launch: Any, tmp_path: Path) -> None:
    """A coordinator's service answers in this way while it restarts a study."""
    refused: asyncio.Queue[None] = asyncio.Queue()

    async def refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read(1 << 16)
        writer.write(b"\x15\x03\x03\x00\x02\x02\x70")  # the alert unrecognized_name
        writer.close()
        refused.put_nowait(None)

    certificates = CertificateFolder(tmp_path / "tls")
    certificates.prepare(str(uuid4()), ["silo"], datetime.now(UTC))
    tls = {"METISFL_TLS_DIR": str(certificates.learners("silo")), "METISFL_STATE_DIR": str(tmp_path / "state")}
    async with await asyncio.start_server(refuse, "127.0.0.1", 0) as server, asyncio.timeout(HANG_SECONDS):
        process = launch(f"127.0.0.1:{server.sockets[0].getsockname()[1]}", "mine:Mine", learner(), **tls)
        for _ in range(4):
            await refused.get()
        process.process.terminate()
        _, output = await process.finish()
    (line,) = (line for line in output.splitlines() if "handshake failed" in line.lower())
    assert "not connected" in line


async def test_learner_that_starts_before_its_controller(controller: Any, launch: Any) -> None:
    await controller.stop()
    process = launch(controller.address, "mine:Mine", learner())
    lines = process.process.stdout
    assert "not connected" in await asyncio.to_thread(lines.readline)
    await controller.start()
    await controller.next_ready()


async def test_every_line_of_a_log_says_who_and_where(controller: Any, launch: Any) -> None:
    controller.serve(2, {"w": np.zeros(4, np.float32)})
    process = launch(controller.address, "mine:Mine", learner(), METISFL_LOG_FORMAT="json")
    controller.tasks.put_nowait(TRAIN)
    await controller.next_receipted()
    controller.tasks.put_nowait(pb.Task(kind=pb.TASK_KIND_STOP))
    _, output = await process.finish()
    lines = [json.loads(line) for line in output.splitlines()]
    assert all(line["learner"] == "silo-0" for line in lines)
    trained = next(line for line in lines if "trained 3 batches of 10 examples" in line["message"])
    assert (trained["federation"], trained["round"]) == ("test", 3)
