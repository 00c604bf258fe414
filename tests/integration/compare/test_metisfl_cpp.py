"""The learners that MetisFL 1.0 is measured with, against a stand-in for its controller, and the real one where it can
be installed."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import numpy as np
import pytest
import uvloop
from click.testing import CliRunner
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.message_factory import GetMessages
from grpc_tools import protoc

from benchmarks.compare.__main__ import main
from benchmarks.compare.attempts import AttemptError
from benchmarks.compare.children import CompareError
from benchmarks.compare.environments import python_of
from benchmarks.compare.results import file_of, read_runs
from benchmarks.compare.systems import metisfl_cpp_learners as learners
from benchmarks.compare.work import Work
from tests.support.waiting import HANG_SECONDS

WORK = Work(3, 20, "uniform16", ((4, 3), (5,), ()), repetitions=4)

# The learners get to know the messages from their controller. Of these they know names, and that tasks come first.
MESSAGES = """
syntax = "proto3";
package metisfl;
message Empty {}
message Ack { bool status = 1; }
message Learner { string hostname = 1; uint32 port = 2; }
message Task { string id = 1; }
message Tensor { uint32 length = 1; repeated uint32 dimensions = 2; bytes value = 3; }
message Model { repeated Tensor tensors = 1; }
message TrainRequest { Task task = 1; Model model = 2; }
message Results { map<string, double> metadata = 1; }
message TrainDoneRequest { Task task = 1; Model model = 2; Results results = 3; }
"""

Mean = Callable[[list[Any]], Any]
"""Makes one array of the learners'."""


@pytest.fixture
def descriptors(tmp_path: Path) -> bytes:
    (tmp_path / "messages.proto").write_text(MESSAGES)
    path = tmp_path / "descriptors"
    assert protoc.main(["protoc", f"-I{tmp_path}", f"--descriptor_set_out={path}", "messages.proto"]) == 0
    return path.read_bytes()


class StandIn:
    """Calls all learners with the mean of what they sent, as soon as it has something of each."""

    def __init__(self, descriptors: bytes, mean: Mean) -> None:
        self._messages: learners.Messages = GetMessages(FileDescriptorSet.FromString(descriptors).file)
        self._mean = mean
        self._model: Any = None
        self._learners: list[grpc.aio.Channel] = []
        self._done: dict[str, Any] = {}
        self._calls: set[asyncio.Task[None]] = set()
        self._server = grpc.aio.server()

    async def serve(self) -> str:
        """Returns its address."""
        behaviours = {
            "JoinFederation": (self._join, "Learner"),
            "SetInitialModel": (self._set, "Model"),
            "StartTraining": (self._start, "Empty"),
            "TrainDone": (self._train_done, "TrainDoneRequest"),
        }
        handlers = {}
        for name, (behaviour, message) in behaviours.items():
            decode = self._messages[f"metisfl.{message}"].FromString
            handlers[name] = grpc.unary_unary_rpc_method_handler(behaviour, request_deserializer=decode)
        service = grpc.method_handlers_generic_handler("metisfl.ControllerService", handlers)
        self._server.add_generic_rpc_handlers((service,))
        port = self._server.add_insecure_port("127.0.0.1:0")
        await self._server.start()
        return f"127.0.0.1:{port}"

    async def stop(self) -> None:
        for call in list(self._calls):
            call.cancel()
        await asyncio.gather(*self._calls, return_exceptions=True)
        for learner in self._learners:
            await learner.close()
        await self._server.stop(None)

    async def _join(self, learner: Any, context: object) -> bytes:
        self._learners.append(grpc.aio.insecure_channel(f"{learner.hostname}:{learner.port}"))
        return b""

    async def _set(self, model: Any, context: object) -> bytes:
        self._model = model
        return b""

    async def _start(self, request: Any, context: object) -> bytes:
        self._done.clear()
        for number, learner in enumerate(self._learners):
            for name in ("Train", "Evaluate"):
                call = asyncio.create_task(self._call(learner, name, str(number)))
                self._calls.add(call)
                call.add_done_callback(self._calls.discard)
        return b""

    async def _call(self, learner: grpc.aio.Channel, name: str, task: str) -> None:
        request = self._messages["metisfl.TrainRequest"](model=self._model)
        request.task.id = task
        ask = learner.unary_unary(f"/metisfl.LearnerService/{name}")
        await ask(request.SerializeToString(), timeout=HANG_SECONDS)

    async def _train_done(self, update: Any, context: object) -> bytes:
        assert update.results.metadata["num_training_examples"] > 0
        self._done[update.task.id] = update.model
        if len(self._done) == len(self._learners):
            for number, tensor in enumerate(self._model.tensors):
                arrays = [np.frombuffer(model.tensors[number].value) for model in self._done.values()]
                tensor.value = self._mean(arrays).tobytes()
            await self._start(update, context)
        return b""


def measure(descriptors: bytes, mean: Mean) -> dict[str, Any]:
    async def run() -> dict[str, Any]:
        controller = StandIn(descriptors, mean)
        try:
            return await asyncio.wait_for(learners.rounds(WORK, await controller.serve(), descriptors), HANG_SECONDS)
        finally:
            await controller.stop()

    return uvloop.run(run())


def test_rounds_last_from_task_to_task(descriptors: bytes) -> None:
    measured = measure(descriptors, lambda arrays: sum(arrays) / len(arrays))
    assert len(measured["seconds"]) == WORK.repetitions
    assert 0 < measured["seconds_min"] <= measured["seconds_median"]


def test_a_model_that_has_nothing_of_the_updates_does_not_count(descriptors: bytes) -> None:
    with pytest.raises(CompareError, match=r"^its new model does not come from the updates$"):
        measure(descriptors, lambda arrays: arrays[0] * 0)


def test_a_controller_that_fails_may_be_tried_again(descriptors: bytes) -> None:
    with pytest.raises(AttemptError, match="a call to its controller failed: UNKNOWN"):
        measure(descriptors, lambda arrays: 1 / 0)


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_release_is_run(tmp_path: Path) -> None:
    """Slow, as it is installed from PyPI when it has not been before."""
    try:
        python_of("metisfl_cpp", print)
    except CompareError as error:
        pytest.skip(str(error))
    arguments = ["--quick", "--only", "metisfl_cpp", "--output", str(tmp_path)]
    outcome = CliRunner().invoke(main, arguments)
    assert outcome.exit_code == 0, outcome.output
    assert not file_of(tmp_path, "aggregate").exists()
    (rounds,) = read_runs(file_of(tmp_path, "stress"))
    assert rounds.versions["metisfl_cpp"]["metisfl"] == "1.0.0"
    assert not rounds.skipped
    assert [result["repetitions"] for result in rounds.results] == [1]
