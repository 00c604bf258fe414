"""MetisFL 1.0's learners, all of them in this process. They do no training, and as little else as they can.

There, learners are servers: the controller calls each with `Train`, and is called with `TrainDone` for an answer.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import grpc
import grpc.aio
import numpy as np
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.message_factory import GetMessages

from benchmarks.compare import arrays, times
from benchmarks.compare.attempts import AttemptError
from benchmarks.compare.children import CompareError
from benchmarks.compare.work import Work

OPTIONS = (("grpc.max_receive_message_length", -1), ("grpc.max_send_message_length", -1))
"""A whole model is one message."""

SILENT_SECONDS = 60.0
"""A controller that says nothing for so long has lost an update: rounds take some seconds."""

MAX_ERROR = 1e-6

Messages = Mapping[str, Any]
"""Protobuf classes by name, such as "metisfl.Model"."""


async def rounds(work: Work, controller: str, descriptors: bytes) -> dict[str, Any]:
    """Seconds from the first `Train` of a round to the first of the next, and the `span` of those rounds as two values
    of `time.time`. `descriptors`: a FileDescriptorSet of the controller's messages.

    Raises AttemptError when the controller fails, and CompareError when its model does not come from the updates.
    """
    messages: Messages = GetMessages(FileDescriptorSet.FromString(descriptors).file)
    update = arrays.models(replace(work, learners=1))[0]
    options = (*OPTIONS, ("grpc.use_local_subchannel_pool", 1))
    async with contextlib.AsyncExitStack() as stack:
        channels = [
            await stack.enter_async_context(grpc.aio.insecure_channel(controller, options=options))
            for _ in range(work.learners)
        ]
        learners = [Learner(channel, messages, update) for channel in channels]
        for learner in learners:
            stack.push_async_callback(learner.server.stop, None)
        last = await _last_model(work, learners, messages, update)
    _check(messages["metisfl.TrainRequest"].FromString(last).model, update, work.learners)
    calls = [learner.called for learner in learners]
    borders = [min(of_round) for of_round in zip(*calls, strict=True)]
    return {**times.seconds_between(borders), "span": (borders[1], borders[-1])}


async def _last_model(work: Work, learners: Sequence[Learner], messages: Messages, update: arrays.Model) -> bytes:
    """The `Train` after the last round. Raises AttemptError."""
    try:
        for learner in learners:
            await learner.join()
        # Other values than the updates', so that these can only come back by way of the aggregation.
        await learners[0].call("SetInitialModel", _model(messages, [np.zeros_like(array) for array in update]))
        await learners[0].call("StartTraining", messages["metisfl.Empty"]())
        last, *_ = await asyncio.gather(*(learner.work(work.repetitions + 1) for learner in learners))
    except grpc.aio.AioRpcError as error:
        raise AttemptError(f"a call to its controller failed: {error.code().name}: {error.details()}") from error
    except TimeoutError:
        raise AttemptError("its controller lost an update") from None
    return last


class Learner:
    """Answers every `Train` with the same `update`."""

    def __init__(self, controller: grpc.aio.Channel, messages: Messages, update: arrays.Model) -> None:
        self.called: list[float] = []
        """The `time.time` at which each `Train` had arrived."""
        self._controller = controller
        self._messages = messages
        done = messages["metisfl.TrainDoneRequest"](model=_model(messages, update))
        done.results.metadata["num_training_examples"] = 100
        self._answer: bytes = done.SerializeToString()
        self._requests: asyncio.Queue[bytes] = asyncio.Queue()
        self.server = grpc.aio.server(options=OPTIONS)

    async def join(self) -> None:
        """Begin to serve, and tell the controller where."""
        calls = {"Train": self._train, "Evaluate": self._evaluate}
        handlers = {name: grpc.unary_unary_rpc_method_handler(call) for name, call in calls.items()}
        service = grpc.method_handlers_generic_handler("metisfl.LearnerService", handlers)
        self.server.add_generic_rpc_handlers((service,))
        port = self.server.add_insecure_port("127.0.0.1:0")
        await self.server.start()
        await self.call("JoinFederation", self._messages["metisfl.Learner"](hostname="127.0.0.1", port=port))

    async def work(self, rounds: int) -> bytes:
        """Take part in so many rounds. Returns the next one's `Train`, with the model that came of them."""
        for _ in range(rounds):
            await self._send("TrainDone", self._answer + _task(await self._next()))
        return await self._next()

    async def call(self, name: str, message: Any) -> None:
        """Call the controller. Raises AioRpcError."""
        await self._send(name, message.SerializeToString())

    async def _send(self, name: str, message: bytes) -> None:
        await self._controller.unary_unary(f"/metisfl.ControllerService/{name}")(message, timeout=SILENT_SECONDS)

    async def _next(self) -> bytes:
        async with asyncio.timeout(SILENT_SECONDS):
            return await self._requests.get()

    async def _train(self, request: bytes, context: object) -> bytes:
        self.called.append(time.time())
        self._requests.put_nowait(request)
        acknowledged: bytes = self._messages["metisfl.Ack"](status=True).SerializeToString()
        return acknowledged

    async def _evaluate(self, request: bytes, context: object) -> bytes:
        return _task(request)


def _task(request: bytes) -> bytes:
    """The field `task`, as it was sent. Requests begin with it, and answers have it under the same number, so that no
    model need be parsed. Its own length is the second byte."""
    return request[: 2 + request[1]]


def _model(messages: Messages, model: Sequence[arrays.Singles]) -> Any:
    """With float64, which is all that the controller takes."""
    message = messages["metisfl.Model"]()
    for array in model:
        message.tensors.add(length=array.size, dimensions=array.shape, value=array.astype(np.float64).tobytes())
    return message


def _check(model: Any, update: arrays.Model, learners: int) -> None:
    """All learners send the same update, so it is their mean. Release 1.0.0 leaves it at the share of one of them."""
    values = np.frombuffer(b"".join(tensor.value for tensor in model.tensors))
    mean = np.concatenate([array.ravel() for array in update])
    if values.shape != mean.shape or not any(
        np.allclose(values, expected, rtol=0, atol=MAX_ERROR) for expected in (mean, mean / learners)
    ):
        raise CompareError("its new model does not come from the updates")
