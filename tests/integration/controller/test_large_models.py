"""Rounds of a large model, of which the controller holds few copies."""

import asyncio
import hashlib
import threading
import weakref

import grpc
import grpc.aio
import numpy as np
import pytest
from safetensors.numpy import load

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire import frames, rpc
from metisfl.wire.layout import aligned_zeros
from metisfl_controller.aggregation import memory, spare_memory
from metisfl_controller.aggregation.memory import LARGE_MODEL_BYTES, SLOTS
from metisfl_controller.state import models, store
from metisfl_controller.transfers import staging
from tests.support.waiting import HANG_SECONDS, until

PARAMETERS = LARGE_MODEL_BYTES // 4 + 1000
START = {"w": np.random.default_rng(0).standard_normal(PARAMETERS, np.float32)}


@pytest.fixture
def peak_models(monkeypatch):
    """Returns the most memory that the controller's buffers have had together, in models."""
    sizes, peaks = {}, []

    def counted(nbytes):
        buffer = np.frombuffer(aligned_zeros(nbytes).data, np.uint8)
        sizes[id(buffer)] = nbytes
        weakref.finalize(buffer, sizes.pop, id(buffer))
        peaks.append(sum(sizes.values()))
        return buffer

    for module in (memory, spare_memory, staging):
        monkeypatch.setattr(module, "aligned_zeros", counted)
    return lambda: round(max(peaks, default=0) / (4 * PARAMETERS), 1)


async def play_round(players, tasks, model):
    """Deliver a model from each player, and return their mean in float64 and the next tasks."""
    examples = np.arange(1, len(players) + 1)
    trained = [model * np.float32(0.9) + np.float32(1 / count) for count in examples]
    for player, task, weights, count in zip(players, tasks, trained, examples, strict=True):
        await player.delivers(task, {"w": weights}, examples=int(count))
    mean = sum(count * weights.astype(np.float64) for count, weights in zip(examples, trained, strict=True))
    return (mean / examples.sum()).astype(np.float32), [await player.task("TRAIN") for player in players]


def rounds(most, **controller):
    return {"termination": {"maxRounds": most}, "evaluation": {"everyRounds": 1000}, "controller": controller}


@pytest.mark.parametrize(
    ("learners", "budget_models", "most_models"),
    [(2, 20, 3), (2, 3.2, 3), (5, 20, 3 + SLOTS), (3, 3.2, 3), (2, 1, 0)],
    ids=["no sums", "a small budget", "sums", "sums in a file", "everything in files"],
)
async def test_versions_are_exact_means_within_the_memory(training, peak_models, learners, budget_models, most_models):
    names = [f"a-{number}" for number in range(learners)]
    spec = rounds(3, memoryBudget=f"{int(budget_models * 64)}Mi")
    async with training(*names, arrays=START, **spec) as (_, players, tasks):
        model = START["w"]
        await players[0].evaluate(tasks[0], accuracy=0.5)
        for version in (1, 2):
            model, tasks = await play_round(players, tasks, model)
            np.testing.assert_array_equal((await players[-1].model(version))["w"], model)
    assert peak_models() <= most_models


async def test_a_download_that_a_commit_interrupts_continues_from_the_file(training):
    evaluators = {"learnerGroups": [{"name": "a", "replicas": 1}, {"name": "e", "replicas": 1, "role": "Evaluator"}]}
    async with training("a-0", arrays=START, **rounds(3), **evaluators) as (table, players, tasks):
        evaluator = table.player("e-0", START, ())
        await evaluator.enter()
        await evaluator.task("EVALUATE")
        call = rpc.DOWNLOAD.stub(evaluator.channel)(timeout=HANG_SECONDS)
        await call.write(pb.DownloadRequest(lease_id=evaluator.lease, codec=evaluator.transport.codec.number))
        await call.read()

        await play_round(players, tasks, START["w"])

        received = bytearray()
        with pytest.raises(grpc.aio.AioRpcError) as interruption:  # noqa: PT012
            while isinstance(chunk := await call.read(), frames.ChunkFrame):
                received += chunk.data
        assert interruption.value.code() == grpc.StatusCode.UNAVAILABLE
        rest = (await evaluator.download(0, len(received)))[len(received) :]
        assert bytes(received) + rest.tobytes() == START["w"].tobytes()


async def test_an_unchanged_model_is_noticed_although_the_earlier_one_has_left_the_memory(training):
    async with training(arrays=START, **rounds(3)) as (table, (player,), (task,)):
        await player.delivers(task, {"w": np.append(START["w"][:-1], np.float32(7))})
        task = await player.task("TRAIN")
        assert not (await table.status()).get("warnings")

        await player.delivers(task, await player.model(1))
        await player.task("TRAIN")
        assert [warning["reason"] for warning in (await table.status())["warnings"]] == ["ModelUnchanged"]


async def test_learners_do_not_wait_for_the_checksum_and_nobody_sees_a_version_without_it(training, monkeypatch):
    go_on, in_thread = threading.Event(), models.in_hashing_thread
    async with training(arrays=START, **rounds(3)) as (table, players, tasks):
        monkeypatch.setattr(
            models, "in_hashing_thread", lambda call: in_thread(lambda: go_on.wait(HANG_SECONDS) and call())
        )
        before = (await table.status())["globalModel"]
        try:
            model, _ = await play_round(players, tasks, START["w"])
            fetching = asyncio.create_task(table.get("/v1/models/1"))
            np.testing.assert_array_equal((await players[0].model(1))["w"], model)
            status = await table.status()
            assert (status["committedRounds"], status["globalModel"]) == (1, before)
        finally:
            go_on.set()
        file = await fetching
        status = await until(table.status, accept=lambda status: status["globalModel"] != before)

    assert status["globalModel"]["sha256"] == hashlib.sha256(file.content).hexdigest()
    assert status["globalModel"]["sha256"] in file.headers.values()


@pytest.mark.parametrize(("keep", "expected"), [(1, [1, 1, 1]), (3, [1, 2, 2])])
async def test_the_oldest_version_is_removed_before_the_next_is_written(training, monkeypatch, keep, expected):
    earlier_files, write = [], store.write_while_hashing

    def count_and_write(path, *arguments):
        earlier_files.append(len(list(path.parent.glob("v*.safetensors"))))
        return write(path, *arguments)

    monkeypatch.setattr(store, "write_while_hashing", count_and_write)
    async with training(arrays=START, **rounds(4, keepVersions=keep)) as (table, players, tasks):
        model = START["w"]
        for _ in range(3):
            model, tasks = await play_round(players, tasks, model)
        file = await table.get("/v1/models/3")

    assert earlier_files == expected
    assert hashlib.sha256(file.content).hexdigest() in file.headers.values()
    np.testing.assert_array_equal((await asyncio.to_thread(load, file.content))["w"], model)
