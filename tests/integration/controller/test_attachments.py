"""Models and grants that come with a task, and uploads that use them. Messages are built with plain protobuf."""

import asyncio
import time
from collections import Counter
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import grpc
import numpy as np
import pytest
from safetensors.numpy import load

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.wire import frames
from metisfl.wire.limits import CHUNK_BYTES
from metisfl_controller.aggregation import memory
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.server import upload_call
from metisfl_controller.transfers.downloads import Download
from metisfl_controller.transfers.uploads import Upload
from metisfl_learner import Evaluation, Learner, LearnerContext, TrainingResult
from metisfl_learner.connection import transfers
from metisfl_learner.session import handlers
from tests.support import in_process
from tests.support.controller_rest import plain_client
from tests.support.waiting import HANG_SECONDS

SMALL = {"w": np.arange(1000, dtype=np.float32)}
LARGE = {"w": np.arange(600_000, dtype=np.float32)}


def whole_upload(player: Any, task: pb.Task, values: np.ndarray) -> pb.UploadRequest:
    data = values.tobytes()
    request = player.header(task, granted=True)
    chunk = model_pb2.Chunk(checksum=frames.checksum(data), data=data)
    finish = model_pb2.Finish(section_checksums=[frames.section_checksum(memoryview(data))])
    request.attached.append(pb.UploadRequest(chunk=chunk).SerializeToString())
    request.attached.append(pb.UploadRequest(finish=finish).SerializeToString())
    return request


async def outcome(player: Any, request: pb.UploadRequest) -> int:
    call = player.upload_call()
    await call.send(request)
    return (await call.reply()).receipt.outcome


def attached_values(task: pb.Task) -> np.ndarray:
    header, chunk, finish = map(pb.DownloadResponse.FromString, task.download)
    assert (header.header.model_version, finish.HasField("finish")) == (task.model_version, True)
    return np.frombuffer(chunk.chunk.data, np.float32)


async def test_a_round_of_a_small_model_is_one_message_each_way(training: Any) -> None:
    async with training("a-0", "a-1", attachments=True, arrays=SMALL) as (_, players, tasks):
        assert [(task.granted, len(task.download)) for task in tasks] == [(True, 0)] * 2
        first = whole_upload(players[0], tasks[0], SMALL["w"] + 1)
        assert [await outcome(players[0], first) for _ in range(2)] == [pb.OUTCOME_ACCEPTED, pb.OUTCOME_DUPLICATE]
        assert await outcome(players[1], whole_upload(players[1], tasks[1], SMALL["w"] + 3)) == pb.OUTCOME_ACCEPTED
        np.testing.assert_array_equal(attached_values(await players[0].task("TRAIN")), SMALL["w"] + 2)


async def test_a_broken_attached_upload_has_no_effect(training: Any) -> None:
    async with training(attachments=True, arrays=SMALL) as (_, (player,), (task,)):
        short, flipped, garbled = (whole_upload(player, task, SMALL["w"] + 100) for _ in range(3))
        del short.attached[-1]
        flipped.attached[0] = flipped.attached[0][:-1] + b"?"
        garbled.attached[0] = b"\xff"
        for request in (short, flipped, garbled):
            call = player.upload_call()
            await call.send(request)
            assert await call.code() is grpc.StatusCode.DATA_LOSS
        assert await outcome(player, whole_upload(player, task, SMALL["w"] + 1)) == pb.OUTCOME_ACCEPTED
        np.testing.assert_array_equal(attached_values(await player.task("TRAIN")), SMALL["w"] + 1)


async def test_attached_values_that_are_not_finite_are_rejected(training: Any) -> None:
    async with training("a-0", "a-1", attachments=True, arrays=SMALL) as (_, players, tasks):
        assert await outcome(players[0], whole_upload(players[0], tasks[0], SMALL["w"] * np.nan)) == pb.OUTCOME_REJECTED


async def test_a_granted_upload_replaces_the_part_that_an_earlier_process_has_sent(training: Any) -> None:
    async with training(attachments=True, arrays=LARGE) as (table, (player,), (task,)):
        old, new = player.upload_call(), player.upload_call()
        await old.send(player.header(task, granted=True))
        await old.content(player.layout.pack({"w": LARGE["w"] + 100}), stop=CHUNK_BYTES)
        await table.until_status(lambda status: status["bytesReceived"] >= LARGE["w"].nbytes + CHUNK_BYTES)
        buffer = player.layout.pack({"w": LARGE["w"] + 1})
        await new.send(player.header(task, granted=True))
        await new.content(buffer)
        await new.finish(frames.section_checksum(buffer.data))
        assert (await new.reply()).receipt.outcome == pb.OUTCOME_ACCEPTED
        following = await player.task("TRAIN")
        assert (following.granted, len(following.download)) == (True, 0)
        np.testing.assert_array_equal((await player.model(1))["w"], LARGE["w"] + 1)


async def test_a_complete_upload_does_not_count_once_a_granted_one_may_overwrite_it(
    training: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The second one takes over while the first one waits for the disk."""
    waiting: asyncio.Queue[None] = asyncio.Queue()
    written = asyncio.Event()

    async def settled(upload: Upload) -> None:
        if upload.arriving.received:
            waiting.put_nowait(None)
            await written.wait()

    async with training(attachments=True, arrays=SMALL) as (_, (player,), (task,)):
        monkeypatch.setattr(Upload, "settled", settled)
        old, broken = player.upload_call(), player.upload_call()
        unfinished = whole_upload(player, task, SMALL["w"] + 100)
        del unfinished.attached[-1]
        for call, request in ((old, whole_upload(player, task, SMALL["w"] + 1)), (broken, unfinished)):
            await call.send(request)
            await asyncio.wait_for(waiting.get(), HANG_SECONDS)
        written.set()
        await old.reply()
        assert await broken.code() is grpc.StatusCode.DATA_LOSS
        await outcome(player, whole_upload(player, task, SMALL["w"] + 1))
        np.testing.assert_array_equal(attached_values(await player.task("TRAIN")), SMALL["w"] + 1)


async def test_an_upload_that_stalls_in_its_only_message_can_be_repeated(
    training: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with training(attachments=True, arrays=SMALL) as (_, (player,), (task,)):
        with monkeypatch.context() as patch:
            patch.setattr(upload_call, "first_message", partial(upload_call.first_message, seconds=0.05))
            assert await player.upload_call().code() is grpc.StatusCode.DEADLINE_EXCEEDED
        assert await outcome(player, whole_upload(player, task, SMALL["w"])) == pb.OUTCOME_ACCEPTED


@pytest.mark.parametrize(("budget", "granted"), [("1G", 4), ("5.3M", 2), ("1M", 0)])
async def test_no_more_is_granted_than_slots_and_budget_allow(
    training: Any, monkeypatch: pytest.MonkeyPatch, budget: str, granted: int
) -> None:
    """Models and sums take 2 MB, four slots 1.6 MB, and each grant 0.8 MB."""
    monkeypatch.setattr(memory, "SMALL_BYTES", 0)
    names = [f"a-{number}" for number in range(6)]
    arrays = {"w": np.zeros(100_000, np.float32)}
    async with training(*names, attachments=True, arrays=arrays, controller={"memoryBudget": budget}) as (
        _,
        players,
        tasks,
    ):
        for player, task in zip(players, tasks, strict=True):
            await player.delivers(task)
        following = [await player.task("TRAIN") for player in players]
        assert [sum(task.granted for task in each) for each in (tasks, following)] == [granted, granted]
        assert sum(bool(task.download) for task in following) == granted


class Adding(Learner):
    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        self.train_examples, self.test_examples, self._step = 10, 1, 1 + 2 * context.partition.index

    def initial_weights(self) -> dict[str, np.ndarray]:
        return dict(SMALL)

    def train(self, weights: Any, task: Any) -> TrainingResult:
        return TrainingResult({"w": weights["w"] + self._step}, examples=10)

    def evaluate(self, weights: Any) -> Evaluation:
        return Evaluation(1, {"loss": 1.0})


@pytest.mark.parametrize("damaged", [False, True])
async def test_learners_with_and_without_the_capability_train_together(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, damaged: bool
) -> None:
    calls: Counter[str] = Counter()
    receive, receive_attached, send = transfers.receive, transfers.receive_attached, transfers.send

    def downloading(*arguments: Any) -> Any:
        calls["downloaded"] += 1
        return receive(*arguments)

    def taking(attached: Any, into: Any) -> Any:
        calls["attached"] += 1
        header, chunk, finish = attached
        return receive_attached([header, chunk[:-1] + b"?" if damaged else chunk, finish], into)

    def sending(call: Any, first: pb.UploadRequest, *more: Any) -> Any:
        calls["granted"] += first.header.granted
        return send(call, first, *more)

    monkeypatch.setattr(transfers, "receive", downloading)
    monkeypatch.setattr(handlers, "receive_attached", taking)
    monkeypatch.setattr(transfers, "send", sending)
    document = in_process.federation(2, 3, transport={"compression": {"type": "Zstd"}})
    async with in_process.controller(tmp_path, document) as endpoints:
        await asyncio.gather(
            in_process.learn(endpoints["grpc"], 0, Adding, tmp_path),
            in_process.learn(endpoints["grpc"], 1, Adding, tmp_path, capabilities=()),
        )
        async with plain_client() as client:
            model = load((await client.get(f"http://{endpoints['http']}/v1/models/latest")).content)
    np.testing.assert_array_equal(model["w"], SMALL["w"] + 6)
    # Three tasks to train and one to evaluate for each learner.
    assert calls == {"attached": 2, "downloaded": 8 if damaged else 6, "granted": 3}


async def test_fetching_frozen_tensors_once_does_not_shorten_later_deadlines(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    skipped, left = [0.0], {}

    async def fetching_for_ten_minutes(_: Any, running: handlers.RunningTask) -> None:
        if running.task.round == 1:
            skipped[0] = 600.0

    class Watching(Adding):
        def train(self, weights: Any, task: Any) -> TrainingResult:
            left[task.round] = task.deadline - handlers.time.monotonic()
            return super().train(weights, task)

    monkeypatch.setattr(handlers, "time", SimpleNamespace(monotonic=lambda: time.monotonic() + skipped[0]))
    monkeypatch.setattr(handlers.TaskHandlers, "_ensure_frozen", fetching_for_ten_minutes)
    document = in_process.federation(1, 3, protocol={"synchronous": {"roundDeadlineSeconds": 3600}})
    async with in_process.controller(tmp_path, document) as endpoints:
        await in_process.learn(endpoints["grpc"], 0, Watching, tmp_path)
    assert left == pytest.approx({1: 3000, 2: 3600, 3: 3600}, abs=100)


@pytest.mark.parametrize(
    ("attachments", "queued", "left"), [(False, 3, [7, 7]), (True, 3, [7, 5]), (True, 9, [1, 0.001])]
)
async def test_a_deadline_is_the_time_that_is_left_when_the_task_is_sent(
    training: Any,
    stopped_clock: Any,
    monkeypatch: pytest.MonkeyPatch,
    attachments: bool,
    queued: int,
    left: list[float],
) -> None:
    """Each task waits in its queue, and the second one waits two more seconds for its model."""
    send, attachment = Connections.send, Download.attachment

    def send_behind_others(connections: Connections, learner: str, task: pb.Task) -> None:
        send(connections, learner, task)
        if task.kind == pb.TASK_KIND_TRAIN:
            stopped_clock.advance(queued)

    async def slow_attachment(model: Download) -> Any:
        stopped_clock.advance(2)
        return await attachment(model)

    monkeypatch.setattr(Connections, "send", send_behind_others)
    monkeypatch.setattr(Download, "attachment", slow_attachment)
    protocol = {"synchronous": {"roundDeadlineSeconds": 10}}
    async with training(attachments=attachments, arrays=SMALL, protocol=protocol) as (_, (player,), (first,)):
        assert await outcome(player, whole_upload(player, first, SMALL["w"] + 1)) == pb.OUTCOME_ACCEPTED
        second = await player.task("TRAIN")
        assert [first.deadline_seconds, second.deadline_seconds] == pytest.approx(left, abs=1e-5)


async def test_a_learner_whose_first_download_was_cancelled_still_keeps_time_for_its_transfers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first round closes without site-0, whose transfers take 100 s. The others close without site-1."""
    now, left = [0.0], []
    download, has_begun = handlers.TaskHandlers._download, asyncio.Event()
    train = handlers.TaskHandlers._train

    async def training(self: Any, running: handlers.RunningTask) -> Any:
        if "site-1" in running.task.task_id:
            await (has_begun.wait() if running.task.round == 1 else asyncio.Future())
        return await train(self, running)

    async def downloading(self: Any, running: handlers.RunningTask, into: Any) -> None:
        if "site-0" in running.task.task_id:
            now[0] += 100
            if running.task.round == 1:
                has_begun.set()
                await asyncio.Future()
        await download(self, running, into)

    class Watching(Adding):
        def train(self, weights: Any, task: Any) -> TrainingResult:
            left.append(task.deadline - now[0])
            return super().train(weights, task)

    monkeypatch.setattr(handlers, "time", SimpleNamespace(monotonic=lambda: now[0]))
    monkeypatch.setattr(handlers.TaskHandlers, "_train", training)
    monkeypatch.setattr(handlers.TaskHandlers, "_download", downloading)
    protocol = {"synchronous": {"roundDeadlineSeconds": 3600, "overSelect": 1}}
    selection = {"type": "RoundRobin", "roundRobin": {"learners": 1}}
    document = in_process.federation(2, 3, protocol=protocol, selection=selection)
    async with in_process.controller(tmp_path, document) as endpoints:
        await asyncio.gather(
            in_process.learn(endpoints["grpc"], 0, Watching, tmp_path),
            in_process.learn(endpoints["grpc"], 1, Adding, tmp_path),
        )
    assert left == pytest.approx([3400, 3400], abs=50)
