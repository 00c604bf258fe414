"""Rounds on request, as an aggregator asks for them. The test plays the aggregator and its learners."""

from collections.abc import Callable
from typing import Any

import grpc.aio
import numpy as np
import pytest
import safetensors.numpy

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.state.store import Store
from tests.integration.controller.conftest import MODEL
from tests.support.waiting import until

GROUP = {"parent": {"federation": "whole", "group": "north"}, "training": {"proximalMu": "0.1"}}
TRAINING = {"round": 7, "epochs": 3, "batchSize": 16, "learningRate": 1e-05, "proximalMu": 0.5, "seed": 99}

Scenes = Callable[..., Any]


def drawn(rng: np.random.Generator) -> dict[str, np.ndarray]:
    return {
        "w": rng.normal(size=(3, 4)).astype(np.float32),
        "steps": np.array(rng.integers(100)),
        "none": MODEL["none"],
    }


async def until_ended(table: Any) -> dict[str, Any]:
    return (await until(lambda: table.get("/v1/rounds/requested"), accept=lambda page: page.json()["ended"])).json()


async def enter(table: Any, *names: str) -> list[Any]:
    players = [table.player(name) for name in names]
    for player in players:
        await player.enter()
    await players[0].delivers(await players[0].task("INITIALISE"))
    await table.until_status(lambda status: status["globalModel"])
    return players


async def test_a_requested_round_returns_the_weighted_means_of_updates_and_metrics(served: Scenes) -> None:
    rng = np.random.default_rng(1)
    async with served(**GROUP) as table:
        assert (await table.post("/v1/rounds", b"", id="1")).status_code == 409
        players = await enter(table, "a-0", "a-1")
        assert (await table.get("/v1/rounds/requested")).status_code == 404
        assert (await table.get("/v1/tensors")).json() == {
            "sent": list(MODEL),
            "notTrainable": ["steps"],
            "frozen": [],
            "ties": {},
            "declared": list(MODEL),
            "declaredTies": {},
            "frameworks": ["numpy"],
            "inputNames": "{}",
        }
        for number in range(2):
            given, updates, weights = drawn(rng), [drawn(rng), drawn(rng)], rng.integers(1, 1000, 2)
            asked = {"id": str(number), **TRAINING}
            assert (await table.post("/v1/rounds", safetensors.numpy.save(given), **asked)).status_code == 202
            for player, update, weight, accuracy in zip(players, updates, weights, (0.25, 1.0), strict=True):
                task = await player.task("TRAIN")
                assert (task.round, task.model_version) == (7, 2 * number + 1)
                assert task.training == pb.Training(
                    epochs=3, batch_size=16, learning_rate=1e-05, seed=99, proximal_mu=0.5
                )
                np.testing.assert_array_equal((await player.model(task.model_version))["w"], given["w"])
                await player.evaluate(task, examples=int(weight), accuracy=accuracy)
                await player.delivers(task, update, examples=int(weight))
            found = await until_ended(table)
            total = int(weights.sum())
            assert found["evaluation"]["examples"] == found["result"]["examples"] == total
            assert found["evaluation"]["metrics"]["accuracy"] == pytest.approx(np.average([0.25, 1.0], weights=weights))
            assert (found["result"]["version"], found["result"]["contributors"]) == (2 * number + 2, 2)
            mean = safetensors.numpy.load((await table.get(f"/v1/models/{found['result']['version']}")).content)
            exact = np.average([update["w"].astype(np.float64) for update in updates], axis=0, weights=weights)
            np.testing.assert_array_equal(mean["w"], exact.astype(np.float32))
        # Asked once more, it has the answer.
        again = await table.post("/v1/rounds", safetensors.numpy.save(given), **asked)
        assert again.json() == found
        # The other half of the rounds are the models that were given.
        rounds = (await table.get("/v1/rounds")).json()
        assert [len(entry["contributors"]) for entry in rounds] == [0, 2, 0, 2]


@pytest.mark.parametrize(
    ("content", "why"),
    [
        (b"nothing", "no safetensors file"),
        (safetensors.numpy.save({**MODEL, "w": np.zeros(3, np.float32)}), "tensor 'w' is float32[3]"),
        (safetensors.numpy.save({**MODEL, "w": np.full((3, 4), np.nan, np.float32)}), "nan or infinity"),
        (safetensors.numpy.save({**MODEL, "v": MODEL["w"]}), "tensor 'v' is not part"),
    ],
    ids=["file", "shape", "values", "names"],
)
async def test_a_model_that_does_not_fit_is_refused(served: Scenes, content: bytes, why: str) -> None:
    async with served(**GROUP, learnerGroups=[{"name": "a"}]) as table:
        await enter(table, "a-0")
        refused = await table.post("/v1/rounds", content, id="1")
        assert refused.status_code == 422
        assert why in refused.json()["detail"]


async def test_other_controllers_take_no_requests(served: Scenes) -> None:
    async with served() as table:
        assert (await table.post("/v1/rounds", b"", id="1")).status_code == 405


async def test_a_killed_controller_goes_on_with_the_requested_round(controller: Scenes) -> None:
    process = controller(**GROUP)
    table = await process.start()
    one, two = await enter(table, "a-0", "a-1")
    given = {**MODEL, "w": np.full((3, 4), 5, np.float32)}
    await table.post("/v1/rounds", safetensors.numpy.save(given), id="1", **TRAINING)
    tasks = [await player.task("TRAIN") for player in (one, two)]
    await one.delivers(tasks[0], {**MODEL, "w": np.full((3, 4), 1, np.float32)}, examples=30)
    await process.kill()

    table = await process.start()
    one, two = table.player("a-0"), table.player("a-1")
    await one.enter(held=[tasks[0].task_id])
    await two.enter(running=tasks[1].task_id)
    await one.delivers(await one.task("RESEND"), {**MODEL, "w": np.full((3, 4), 1, np.float32)}, examples=30)
    await two.delivers(tasks[1], {**MODEL, "w": np.full((3, 4), 9, np.float32)}, examples=10)
    found = await until_ended(table)
    assert (found["id"], found["result"]["version"], found["result"]["examples"]) == ("1", 2, 40)
    await process.kill()

    table = await process.start()
    assert await until_ended(table) == found
    mean = safetensors.numpy.load((await table.get("/v1/models/2")).content)
    np.testing.assert_array_equal(mean["w"], np.full((3, 4), 3, np.float32))


async def test_the_group_ends_with_its_parent(served: Scenes) -> None:
    async with served(**GROUP) as table:
        players = await enter(table, "a-0", "a-1")
        await table.post("/v1/rounds", safetensors.numpy.save(MODEL), id="1")
        for player in players:
            await player.task("TRAIN")
        ended = await table.post("/v1/federation/end", document={"complete": True, "message": "target reached"})
        assert ended.status_code == 204
        for player in players:
            await player.task("DISCARD")
            assert (await player.task("STOP")).reason == "Complete: target reached"
        assert (await table.post("/v1/rounds", b"", id="2")).status_code == 409


async def test_a_request_with_a_proximal_term_refuses_learners_that_would_ignore_it(served: Scenes) -> None:
    async with served(parent=GROUP["parent"], learnerGroups=[{"name": "a"}]) as table:
        (player,) = await enter(table, "a-0")
        await table.post("/v1/rounds", safetensors.numpy.save(MODEL), id="1", **TRAINING)
        with pytest.raises(grpc.aio.AioRpcError, match=r"proximalMu is 0\.5"):
            await player.join(capabilities=[])


@pytest.mark.parametrize("unopened", [None, "a masked sum"])
async def test_a_failed_round_is_repeated_unless_it_left_a_masked_sum(served, monkeypatch, unopened) -> None:
    async with served(**GROUP, learnerGroups=[{"name": "a"}]) as table:
        await enter(table, "a-0")
        await table.post("/v1/rounds", safetensors.numpy.save(MODEL), id="1", deadlineSeconds=0.001)
        assert (await until_ended(table))["message"]
        monkeypatch.setattr(Store, "masked_sum", lambda _: unopened)
        again = await table.post("/v1/rounds", safetensors.numpy.save(MODEL), id="1")
        assert again.json()["ended"] == bool(unopened)
