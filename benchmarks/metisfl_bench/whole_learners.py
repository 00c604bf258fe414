"""The load of `metisfl bench privacy`: one process with many learners that do all that real ones do, but for training.
`python -m metisfl_bench.whole_learners` with a JSON argument.

They receive, encode, mask, encrypt, merge and send with the code of real learners. Only a few do so at a time, so that
memory does not grow with their number. The last line on standard output is a JSON object with the figures.
"""

import asyncio
import json
import sys
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field, replace
from typing import Any

import numpy as np
import uvloop
from numpy.typing import NDArray

from metisfl import logs
from metisfl.encryption.keys import ModelKey
from metisfl.host.allocator import keep_chunk_memory
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.schemes import Scheme
from metisfl.wire.capabilities import announced
from metisfl.wire.ckks import CHECKSUM_BYTES, checksum
from metisfl.wire.layout import Buffer, Layout, aligned_zeros
from metisfl.wire.limits import PROTOCOL_VERSION
from metisfl.wire.transport import Transport, supported_codecs, supported_compressions
from metisfl_bench.cpu_time import cpu_seconds
from metisfl_bench.layouts import LAYOUTS
from metisfl_bench.load import GROUP
from metisfl_bench.payload import whole_model
from metisfl_learner.connection.client import GrpcClient, TaskStream
from metisfl_learner.connection.transfers import Download, UpdateDownload
from metisfl_learner.privacy.ckks import Ckks
from metisfl_learner.privacy.masking import Masks
from metisfl_learner.privacy.protection import Clear, Protection
from metisfl_learner.privacy.swarm import Swarm
from metisfl_learner.terms import Terms
from metisfl_learner.updates.encoder import Content, Stores, UpdateEncoder
from metisfl_learner.updates.results import Result

AT_A_TIME = 2
"""Learners that hold models."""

CHANGE = 0.01
"""Standard deviation of what the learner with the largest change adds to the model."""


@dataclass(frozen=True)
class WholeLearners:
    """The settings of the load.

    With masks, `lost` learners fail in every round but the first, as soon as they could send their update.
    """

    controller: str
    controller_process: int
    learners: int
    layout: str
    parameters: int
    lost: int = 0
    encrypted: bool = False
    """Whether the learners have a model key."""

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
    """The measurements of all learners together, from the second round on."""

    controller_process: int
    learner_cpu_seconds: float = 0.0
    controller_cpu_seconds: float = 0.0
    exchanged_bytes: int = 0
    """The size of the messages of secure aggregation, both ways."""
    largest_error: float = 0.0
    """The largest difference between a committed model's parameters and the mean computed in float64."""
    upload_bytes: int = 0
    """The size of one update."""
    line_bytes: dict[int, dict[int, int]] = field(default_factory=dict)
    """The models that each learner has received and sent, by round and ordinal."""
    _aside: float = 0.0
    _begun: tuple[float, float] | None = None

    @contextmanager
    def aside(self) -> Iterator[None]:
        """Leave the CPU time of this thread in the block out, because it is training or part of the measurement."""
        before = time.thread_time()
        yield
        self._aside += time.thread_time() - before

    def transferred(self, task: pb.Task, ordinal: int, nbytes: int) -> None:
        if task.round > 1 and task.kind != pb.TASK_KIND_EVALUATE:
            of_round = self.line_bytes.setdefault(task.round, {})
            of_round[ordinal] = of_round.get(ordinal, 0) + nbytes

    def begin(self) -> None:
        if self._begun is None:
            self._begun = time.process_time() - self._aside, cpu_seconds(self.controller_process)
            self.exchanged_bytes = 0

    def end(self) -> None:
        if self._begun is not None and not self.learner_cpu_seconds:
            self.learner_cpu_seconds = time.process_time() - self._aside - self._begun[0]
            self.controller_cpu_seconds = cpu_seconds(self.controller_process) - self._begun[1]


def _for_task(update: Content, task_id: str) -> Content:
    """A copy of a CKKS update, with the checksum for another task."""
    content = update.buffers[0].copy()
    content.data[-CHECKSUM_BYTES:] = checksum(task_id, [content[:-CHECKSUM_BYTES].view(np.uint64)])
    return Content.of(update.kind, update.sections, content)


@dataclass
class _Training:
    """What each learner adds to the model: a share of one vector, so that their mean is a share of it, too."""

    load: WholeLearners
    vector: NDArray[np.float32]
    base: Buffer | None = None
    """The model that the current round trains from."""
    warm_up: Content | None = None
    """With CKKS, all learners send this in the first round, which is not measured."""

    def examples(self, ordinal: int) -> int:
        return 100 + ordinal

    def trained(self, ordinal: int, model: Buffer) -> Buffer:
        change = self.vector * np.float32((ordinal + 1) / self.load.learners)
        return (model.view(np.float32) + change).view(np.uint8)

    def error(self, before: Buffer, after: Buffer, lost: int) -> float:
        """Return the largest error of the version `after`, in whose round the first `lost` learners took no part."""
        ordinals = range(lost, self.load.learners)
        weights = [self.examples(ordinal) for ordinal in ordinals]
        share = np.average([(ordinal + 1) / self.load.learners for ordinal in ordinals], weights=weights)
        largest = 0.0
        block = 1 << 20
        for at in range(0, self.vector.size, block):
            part = slice(at, at + block)
            expected = before.view(np.float32)[part].astype(np.float64) + share * self.vector[part]
            largest = max(largest, float(np.abs(after.view(np.float32)[part] - expected).max()))
        return largest


@dataclass
class _Learner:
    """One learner of the load. The last one compares each version with the one before."""

    load: WholeLearners
    ordinal: int
    layout: Layout
    training: _Training
    figures: Figures
    turn: asyncio.Semaphore
    client: GrpcClient
    key: ModelKey | None
    start: Callable[[Coroutine[Any, Any, None]], object]
    """Runs something beside the Tasks stream."""
    _lease: str = ""
    _encoder: UpdateEncoder | None = None
    _protection: Protection = field(default_factory=Clear)
    _masker: _Masker | None = None
    _trained: pb.Task | None = None
    _seen: tuple[int, Buffer] | None = None
    _is_lost: bool = False
    """Whether it fails in this round."""

    async def live(self) -> None:
        """Join, and do tasks until STOP."""
        async with self.client:
            await self._take_part()

    async def _take_part(self) -> None:
        request = pb.JoinRequest(
            protocol_version=PROTOCOL_VERSION,
            group=GROUP,
            ordinal=self.ordinal,
            framework="load",
            codecs=supported_codecs(),
            compressions=supported_compressions(),
            # These learners take turns, so they download a model when they can hold it.
            capabilities=[number for number in announced() if number != pb.CAPABILITY_ATTACHMENTS],
            key_fingerprint="" if self.key is None else self.key.fingerprint,
        )
        terms = await self.client.join(request)
        self._lease = terms.lease.id
        self._encoder = UpdateEncoder(Transport.of(terms), self.layout, Stores())
        if terms.HasField("secure_aggregation"):
            self._protection = self._masker = _Masker(terms.secure_aggregation, 1, _log_warning)
        elif self.key is not None:
            scheme = Swarm if terms.encryption.scheme == Scheme.SWARM else Ckks
            self._protection = scheme(self.key, Terms.of(terms))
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
                return
            await self._take(task, stream)

    async def _take(self, task: pb.Task, stream: TaskStream) -> None:
        if task.kind == pb.TASK_KIND_INITIALISE:
            assert self._encoder is not None
            content = self._encoder.whole(whole_model(self.layout).content)
            await self._send(task, Result(task.task_id, 0, 0, content, pb.TrainingReport()))
        elif task.kind == pb.TASK_KIND_TRAIN:
            if task.round == 2:
                self.figures.begin()
            self._is_lost = self.ordinal < self.load.lost and task.round > 1
            if self._masker is not None:
                await self._reply(stream, self._masker.begin(task.task_id))
            if not self._is_lost:
                self.start(self._train(task))
        elif task.kind == pb.TASK_KIND_MASKING:
            assert self._masker is not None
            self.figures.exchanged_bytes += task.ByteSize()
            if reply := self._masker.respond(task):
                await self._reply(stream, reply)
            if self._is_lost and task.masking.HasField("shares"):
                # A learner that left and joined again would get a second attempt, and so would not be lost.
                failure = pb.TaskFailure(task_id=task.task_id, message="the benchmark drops this update")
                await stream.send(pb.LearnerMessage(failure=failure))
        elif task.kind == pb.TASK_KIND_MERGE:
            self.start(self._merge(task))
        elif task.kind == pb.TASK_KIND_EVALUATE:
            self.figures.end()
            if self._compares:
                await self._receive(task)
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
            self.training.base = await self._receive(task)
            self._trained = task
            result = await self._result(task, self.training.base)
            warms_up = task.round == 1 and isinstance(self._protection, Ckks)
            if warms_up and self.training.warm_up is not None:
                result = replace(result, content=_for_task(self.training.warm_up, task.task_id))
            else:
                result = await self._protection.protect(result, self._encoder)
                self.training.warm_up = result.content if warms_up else None
            self.figures.upload_bytes = await self._send(task, result)
            if self._masker is not None:
                self._masker.let_go()

    async def _result(self, task: pb.Task, model: Buffer) -> Result:
        assert self._encoder is not None
        trained_from = await self._protection.describe_training(task, model, self.layout)
        trained = await asyncio.to_thread(self._aside, lambda: self.training.trained(self.ordinal, model))
        content = await asyncio.to_thread(self._encoder.trained, task.task_id, trained, model)
        report = pb.TrainingReport(examples=self.training.examples(self.ordinal), batches=1, epochs=1, seconds=0.1)
        return Result(task.task_id, task.model_version, task.round, content, report, trained_from=trained_from)

    async def _merge(self, task: pb.Task) -> None:
        swarm = self._protection
        encoder = self._encoder
        assert isinstance(swarm, Swarm)
        assert encoder is not None
        assert self._trained is not None
        assert self.training.base is not None
        # A real learner still has its own update, and does not download it. This one has to make it again.
        own = await self._result(self._trained, self.training.base)
        self._aside(lambda: swarm.encrypt(own, self.layout))

        async def update(task_id: str) -> Buffer:
            download = UpdateDownload(task_id, task.model_version, encoder.uploads, aligned_zeros)
            await self.client.download(self._lease, download)
            self.figures.transferred(task, self.ordinal, encoder.uploads.nbytes)
            return download.buffer

        content = encoder.whole(await swarm.merge(task, self.layout, update, lambda: self._receive(task)))
        merged = Result(task.task_id, task.model_version, task.round, content, pb.TrainingReport(), merged=True)
        await self._send(task, await swarm.protect(merged, encoder))

    async def _receive(self, task: pb.Task) -> Buffer:
        assert self._encoder is not None
        version = task.model_version
        sections = self._encoder.download_of(version)
        download = Download(version, sections)
        await self.client.download(self._lease, download)
        self.figures.transferred(task, self.ordinal, sections.nbytes)
        received = await asyncio.to_thread(download.received)
        model = (await self._protection.read(received, version, self.layout)).model
        if self._compares:
            await asyncio.to_thread(self._aside, lambda: self._compare(version, model))
        return model

    async def _send(self, task: pb.Task, result: Result) -> int:
        """Upload a result, and return its size in bytes."""
        assert self._encoder is not None
        receipt = await self.client.upload(self._lease, result, self._encoder.transport.packer)
        if receipt.outcome != pb.OUTCOME_ACCEPTED:
            raise RuntimeError(f"the upload was not accepted: {receipt}")
        nbytes = sum(result.content.sections.sizes)
        self.figures.transferred(task, self.ordinal, nbytes)
        return nbytes

    @property
    def _compares(self) -> bool:
        return self.ordinal == self.load.learners - 1

    def _compare(self, version: int, model: Buffer) -> None:
        # Version 1 comes from the round that warms up.
        if version > 1 and self._seen is not None and self._seen[0] == version - 1:
            error = self.training.error(self._seen[1], model, self.load.lost)
            self.figures.largest_error = max(self.figures.largest_error, error)
        self._seen = version, model.copy()

    def _aside[T](self, call: Callable[[], T]) -> T:
        with self.figures.aside():
            return call()


async def run(load: WholeLearners) -> dict[str, Any]:
    """Run all learners until STOP, and return the figures. Raises what one of them raises."""
    layout = LAYOUTS[load.layout](load.parameters)
    vector = np.random.default_rng(1).normal(0, CHANGE, layout.nbytes // 4).astype(np.float32)
    figures = Figures(load.controller_process)
    turn = asyncio.Semaphore(AT_A_TIME)
    training = _Training(load, vector)
    key = ModelKey.new() if load.encrypted else None
    async with asyncio.TaskGroup() as group:
        for ordinal in range(load.learners):
            client = GrpcClient(load.controller)
            learner = _Learner(load, ordinal, layout, training, figures, turn, client, key, group.create_task)
            group.create_task(learner.live())
    return {name: value for name, value in asdict(figures).items() if not name.startswith("_")}


def main() -> None:
    keep_chunk_memory(one_arena=True)
    print(json.dumps(uvloop.run(run(WholeLearners(**json.loads(sys.argv[1]))))))


if __name__ == "__main__":
    main()
