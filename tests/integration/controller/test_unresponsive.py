"""Learners that are there while their code goes on with a cancelled task: nobody waits for them."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from tests.support.waiting import HANG_SECONDS

Scenes = Callable[..., Any]

LEASE_SECONDS = 2
ROUNDS = {
    "Synchronous": {"synchronous": {"quorumPercent": 60, "roundDeadlineSeconds": 600}},
    "SemiSynchronous": {"semiSynchronous": {"quorumPercent": 60, "roundDeadlineSeconds": 600}},
}
SAYS_SO = {"activity": pb.ACTIVITY_UNRESPONSIVE}


async def tell(player: Any, **beat: Any) -> None:
    await player.tell(pb.LearnerMessage(heartbeat=pb.Heartbeat(**beat)))


async def hangs(table: Any, player: Any, others: Sequence[Any], group: str = "learners", **beat: Any) -> dict[str, Any]:
    """Heartbeats like this come until the controller shows the learner as unresponsive."""
    async with asyncio.timeout(HANG_SECONDS):
        while True:
            await tell(player, **beat)
            for each in others:
                await tell(each, activity=pb.ACTIVITY_TRAINING)
            found = next(each for each in (await table.status())[group] if each["id"] == player.id)
            if found["activity"] == "Unresponsive":
                return found
            await asyncio.sleep(0.1)


@pytest.mark.parametrize("protocol", ROUNDS)
@pytest.mark.usefixtures("without_pauses")
async def test_rounds_go_on_without_a_learner_whose_code_hangs(training: Scenes, protocol: str) -> None:
    async with training(
        "a-0",
        "a-1",
        "a-2",
        lease_seconds=LEASE_SECONDS,
        protocol={"type": protocol, **ROUNDS[protocol]},
        termination={"maxRounds": 3},
    ) as (table, (one, two, hanging), (first, second, old)):
        shown = await hangs(table, hanging, [one, two], task_id=old.task_id, **SAYS_SO)
        assert shown["connected"]
        assert "is still running a cancelled task" in shown["message"]
        # The first round, in which it has a part, does not wait for the deadline.
        await one.delivers(first)
        await two.delivers(second)
        assert (await hanging.task("DISCARD")).task_id == old.task_id
        # In the second it has none.
        first, second = await one.task("TRAIN"), await two.task("TRAIN")
        status = await table.status()
        assert (status["round"]["number"], status["round"]["participants"], status["round"]["quorum"]) == (2, 2, 2)
        # Its code returns, and begins with what has waited.
        await tell(hanging, activity=pb.ACTIVITY_EVALUATING, task_id=old.task_id)
        assert (await hanging.receive()).kind == pb.TASK_KIND_WAIT
        await one.delivers(first)
        await two.delivers(second)
        for player in (one, two, hanging):
            assert (await player.task("TRAIN")).round == 3
        assert (await hanging.task("DISCARD")).task_id == old.task_id
        (shown,) = (each for each in (await table.status())["learners"] if each["id"] == "a-2")
        assert shown["message"] == ""


async def test_a_learner_that_returns_in_time_has_its_part_in_the_round_again(training: Scenes) -> None:
    protocol = {"type": "Synchronous", **ROUNDS["Synchronous"]}
    async with training("a-0", "a-1", "a-2", protocol=protocol) as (table, (one, two, hanging), (first, second, late)):
        await hangs(table, hanging, [], task_id=late.task_id, **SAYS_SO)
        await tell(hanging, activity=pb.ACTIVITY_TRAINING, task_id=late.task_id)
        await table.until_status(lambda s: all(each["activity"] != "Unresponsive" for each in s["learners"]))
        await one.delivers(first)
        await two.delivers(second)
        assert (await table.status())["round"]["number"] == 1, "it is waited for"
        await hanging.delivers(late)
        await hanging.task("TRAIN")
        assert (await table.get("/v1/rounds")).json()[0]["contributors"] == ["a-0", "a-1", "a-2"]


async def test_without_rounds_it_gets_no_task_before_it_returns(training: Scenes) -> None:
    """And an evaluation does not wait for it."""
    protocol = {"type": "Asynchronous", "asynchronous": {"maxStaleness": 1, "roundDeadlineSeconds": 600}}
    termination = {"maxRounds": 9}
    async with training("a-0", "a-1", protocol=protocol, termination=termination) as (table, players, (task, _)):
        fast, hanging = players
        await hangs(table, hanging, [], **SAYS_SO)
        await fast.evaluate(task, accuracy=0.5)
        for _ in range(3):
            await fast.delivers(task)
            task = await fast.task("TRAIN")
        status = await table.until_status(lambda s: s["metrics"])
        assert status["metrics"][0]["version"] == 0
        await tell(hanging, activity=pb.ACTIVITY_IDLE)
        await hanging.task("DISCARD")
        assert (await hanging.task("TRAIN")).model_version == 3


async def test_the_end_does_not_wait_for_an_evaluator_whose_code_hangs(served: Scenes, stopped_clock: Any) -> None:
    stopped_clock.start()
    groups = [{"name": "a", "replicas": 1}, {"name": "judge", "role": "Evaluator"}]
    async with served(learnerGroups=groups, termination={"maxRounds": 1}) as table:
        learner, judge = table.player("a-0"), table.player("judge-0")
        await judge.enter()
        await learner.enter()
        await learner.delivers(await learner.task("INITIALISE"))
        await judge.task("EVALUATE")
        await hangs(table, judge, [], group="evaluators", **SAYS_SO)
        await learner.delivers(await learner.task("TRAIN"))
        await learner.evaluate(await learner.task("EVALUATE"), accuracy=0.5)
        stopped_clock.advance(15)  # An evaluator has this long to return.
        await learner.task("STOP")
        assert "judge-0 did not evaluate the last version" in (await table.status())["message"]
