"""The load of `metisfl bench privacy`: one process with many learners that do all that real ones do, but for training.
`python -m metisfl_bench.whole_learners` with a JSON argument.

They receive, encode, mask and send with the code of real learners. Only a few do so at a time, so that memory does not
grow with their number. The last line on standard output is a JSON object with the figures.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, TypeVar

import grpc.aio
import numpy as np
import uvloop
from numpy.typing import NDArray

from metisfl import logs
from metisfl.host.allocator import keep_chunk_memory
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.wire.capabilities import ATTACHMENTS, announced
from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.limits import PROTOCOL_VERSION
from metisfl.wire.transport import Transport, supported_codecs, supported_compressions
from metisfl_bench.layouts import LAYOUTS
from metisfl_bench.load import GROUP
from metisfl_bench.payload import whole_model
from metisfl_learner.connection.client import ControllerClient, TaskStream
from metisfl_learner.connection.transfers import Download
from metisfl_learner.privacy.masking import Masks
from metisfl_learner.tasks.execution import Result
from metisfl_learner.updates.encoder import Stores, UpdateEncoder

AT_A_TIME = 2
"""Learners that hold models."""

CHANGE = 0.01
"""Standard deviation of what the learner with the largest change adds to the model."""

T = TypeVar("T")


@dataclass(frozen=True)
class WholeLearners:
    """`lost` learners leave in every round but the first, as soon as they could send their update."""

    controller: str
    controller_process: int
    learners: int
    layout: str
    parameters: int
    lost: int = 0

    def to_json(self) -> str:
        return json.dumps(asdict(self))


def _log_warning(reason: str, message: str, *, private: str = "") -> None:
    logs.logger("bench").warning("%s", message)


class _Masker(Masks):
    def let_go(self) -> None:
        """The masked update is with the controller. A real learner keeps it until its next task."""
        if self._session is not None:
            self._session.content = None


@dataclass
class Figures:
    """Of all learners together, from the second round on."""

    controller_process: int
    learner_cpu_seconds: float = 0.0
    controller_cpu_seconds: float = 0.0
    exchanged_bytes: int = 0
    """Messages of secure aggregation, both ways."""
    largest_error: float = 0.0
    """Of a committed model's parameters, from the mean computed in float64."""
    _aside: float = 0.0
    _begun: tuple[float, float] | None = None

    @contextmanager
    def aside(self) -> Iterator[None]:
        """What is done here, in one thread, is training or part of the measurement."""
        before = time.thread_time()
        yield
        self._aside += time.thread_time() - before

    def begin(self) -> None:
        if self._begun is None:
            self._begun = time.process_time() - self._aside, cpu_seconds(self.controller_process)
            self.exchanged_bytes = 0

    def end(self) -> None:
        if self._begun is not None and not self.learner_cpu_seconds:
            self.learner_cpu_seconds = time.process_time() - self._aside - self._begun[0]
            self.controller_cpu_seconds = cpu_seconds(self.controller_process) - self._begun[1]


def cpu_seconds(process: int) -> float:
    """User and system time; proc(5) says which fields these are."""
    fields = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


@dataclass
class _Training:
    """What each learner adds to the model: a share of one vector, so that their mean is a share of it, too."""

    load: WholeLearners
    vector: NDArray[np.float32]

    def examples(self, ordinal: int) -> int:
        return 100 + ordinal

    def trained(self, ordinal: int, model: Buffer) -> Buffer:
        change = self.vector * np.float32((ordinal + 1) / self.load.learners)
        return (model.view(np.float32) + change).view(np.uint8)

    def error(self, before: Buffer, after: Buffer, lost: int) -> float:
        """The largest one, where the first `lost` learners took no part."""
        ordinals = range(lost, self.load.learners)
        weights = [self.examples(ordinal) for ordinal in ordinals]
        share = np.average([(ordinal + 1) / self.load.learners for ordinal in ordinals], weights=weights)
        largest, block = 0.0, 1 << 20
        for at in range(0, self.vector.size, block):
            part = slice(at, at + block)
            expected = before.view(np.float32)[part].astype(np.float64) + share * self.vector[part]
            largest = max(largest, float(np.abs(after.view(np.float32)[part] - expected).max()))
        return largest


@dataclass
class _Learner:
    """One of them. The last one compares each version with the one before."""

    load: WholeLearners
    ordinal: int
    layout: Layout
    training: _Training
    figures: Figures
    turn: asyncio.Semaphore
    client: ControllerClient
    start: Callable[[Coroutine[Any, Any, None]], object]
    """Runs something beside the Tasks stream."""
    _lease: str = ""
    _encoder: UpdateEncoder | None = None
    _masker: _Masker | None = None
    _seen: tuple[int, Buffer] | None = None
    _is_lost: bool = False
    """In this round."""
    _leaving: bool = False

    async def live(self) -> None:
        """From Join to STOP, with a new Join after leaving."""
        async with self.client:
            while not await self._take_part():
                pass

    async def _take_part(self) -> bool:
        """Returns whether the federation has ended."""
        request = pb.JoinRequest(
            protocol_version=PROTOCOL_VERSION,
            group=GROUP,
            ordinal=self.ordinal,
            framework="load",
            codecs=supported_codecs(),
            compressions=supported_compressions(),
            # These learners take turns, so they download a model when they can hold it.
            capabilities=[number for number in announced() if number != ATTACHMENTS.number],
        )
        terms = await self.client.join(request)
        self._lease, self._leaving = terms.lease.id, False
        self._encoder = UpdateEncoder(Transport.of(terms), self.layout, Stores())
        if terms.HasField("secure_aggregation"):
            self._masker = _Masker(terms.secure_aggregation, 1, _log_warning)
        stream = self.client.tasks()
        ready = pb.Ready(
            lease_id=self._lease,
            train_examples=self.training.examples(self.ordinal),
            test_examples=1,
            layout=self.layout.to_proto(),
        )
        await stream.send(pb.LearnerMessage(ready=ready))
        while True:
            task = await stream.receive()
            if task.kind == pb.TASK_KIND_STOP:
                self.figures.end()
                return True
            await self._take(task, stream)
            if self._leaving:
                stream.close()
                # A lost learner need not say so: its lease ends, too.
                with suppress(grpc.aio.AioRpcError):
                    await self.client.leave(self._lease)
                return False

    async def _take(self, task: pb.Task, stream: TaskStream) -> None:
        if task.kind == pb.TASK_KIND_INITIALISE:
            assert self._encoder is not None
            content = self._encoder.whole(whole_model(self.layout).content)
            await self._send(Result(task.task_id, 0, 0, content, pb.TrainingReport()))
        elif task.kind == pb.TASK_KIND_TRAIN:
            if task.round == 2:
                self.figures.begin()
            self._is_lost = self.ordinal < self.load.lost and task.round > 1
            if self._masker is not None:
                await self._reply(stream, self._masker.begin(task.task_id))
            self._leaving = self._is_lost and self._masker is None
            if not self._is_lost:
                self.start(self._train(task))
        elif task.kind == pb.TASK_KIND_MASKING:
            assert self._masker is not None
            self.figures.exchanged_bytes += task.ByteSize()
            if reply := self._masker.respond(task):
                await self._reply(stream, reply)
            self._leaving = self._is_lost and task.masking.HasField("shares")
        elif task.kind == pb.TASK_KIND_EVALUATE:
            self.figures.end()
            if self._compares:
                await self._receive(task.model_version)
            metric = model_pb2.Metric(name="accuracy", value=0.5)
            evaluation = pb.Evaluation(
                task_id=task.task_id, model_version=task.model_version, examples=1, metrics=[metric]
            )
            await stream.send(pb.LearnerMessage(evaluation=evaluation))

    async def _reply(self, stream: TaskStream, reply: pb.LearnerMessage) -> None:
        self.figures.exchanged_bytes += reply.ByteSize()
        await stream.send(reply)

    async def _train(self, task: pb.Task) -> None:
        assert self._encoder is not None
        async with self.turn:
            model = await self._receive(task.model_version)
            trained = await asyncio.to_thread(self._aside, lambda: self.training.trained(self.ordinal, model))
            content = await asyncio.to_thread(self._encoder.trained, task.task_id, trained, model)
            report = pb.TrainingReport(examples=self.training.examples(self.ordinal), batches=1, epochs=1, seconds=0.1)
            result = Result(task.task_id, task.model_version, task.model_version + 1, content, report)
            if self._masker is not None:
                result = await self._masker.protect(result, self._encoder)
            await self._send(result)
            if self._masker is not None:
                self._masker.let_go()

    async def _receive(self, version: int) -> Buffer:
        assert self._encoder is not None
        download = Download(version, self._encoder.downloads)
        await self.client.download(self._lease, download)
        model = (await asyncio.to_thread(download.received)).model
        if self._compares:
            await asyncio.to_thread(self._aside, lambda: self._compare(version, model))
        return model

    async def _send(self, result: Result) -> None:
        assert self._encoder is not None
        receipt = await self.client.upload(self._lease, result, self._encoder.transport.packer)
        if receipt.outcome != pb.OUTCOME_ACCEPTED:
            raise RuntimeError(f"the upload was not accepted: {receipt}")

    @property
    def _compares(self) -> bool:
        return self.ordinal == self.load.learners - 1

    def _compare(self, version: int, model: Buffer) -> None:
        if self._seen is not None and self._seen[0] == version - 1:
            lost = self.load.lost if version > 1 else 0
            self.figures.largest_error = max(
                self.figures.largest_error, self.training.error(self._seen[1], model, lost)
            )
        self._seen = version, model.copy()

    def _aside(self, call: Callable[[], T]) -> T:
        with self.figures.aside():
            return call()


async def run(load: WholeLearners) -> dict[str, Any]:
    """All learners until STOP. Raises what one of them raises."""
    layout = LAYOUTS[load.layout](load.parameters)
    vector = np.random.default_rng(1).normal(0, CHANGE, layout.nbytes // 4).astype(np.float32)
    figures, turn = Figures(load.controller_process), asyncio.Semaphore(AT_A_TIME)
    training = _Training(load, vector)
    async with asyncio.TaskGroup() as group:
        for ordinal in range(load.learners):
            client = ControllerClient(load.controller)
            learner = _Learner(load, ordinal, layout, training, figures, turn, client, group.create_task)
            group.create_task(learner.live())
    return {name: value for name, value in asdict(figures).items() if not name.startswith("_")}


def main() -> None:
    keep_chunk_memory(one_arena=True)
    print(json.dumps(uvloop.run(run(WholeLearners(**json.loads(sys.argv[1]))))))


if __name__ == "__main__":
    main()
