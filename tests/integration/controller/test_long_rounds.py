"""Work of hours with the default time limits. The test advances the controller's clock."""

import asyncio
import threading

import numpy as np
import pytest
import safetensors.numpy

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.state.registry import Registry
from metisfl_learner import Evaluation, Learner, TrainingResult
from tests.integration.controller.conftest import MODEL, Table
from tests.support import in_process
from tests.support.waiting import until

STEP_MINUTES = 5
LEASE = {"lease_seconds": 400}
"""A lease outlasts one step of the clock, but not two."""

ONE_ROUND = {"termination": {"maxRounds": 1}, **LEASE}
ASYNCHRONOUS = {"protocol": {"type": "Asynchronous"}, "termination": {"maxRounds": 50}, **LEASE}
WITH_JUDGE = {"learnerGroups": [{"name": "a", "replicas": 1}, {"name": "judge", "role": "Evaluator"}]}


class Time:
    """Lets minutes pass for the newest controller of this process, while players send their heartbeats."""

    def __init__(self, clock):
        self.clock = clock
        self.conductor = None

    async def passes(self, minutes, *doings):
        """Each of `doings` maps the share of the time that has passed to a player and its heartbeat."""
        for minute in range(0, minutes + 1, STEP_MINUTES):
            self.clock.advance(60 * STEP_MINUTES if minute else 0.001)
            await asyncio.gather(*(self._beat(*doing(minute / minutes)) for doing in doings))
            self.conductor.learners.connections.end_expired()
            self.conductor.monitoring.long_work.watch()
            self.conductor.tick()
            if self.conductor.machine.phase == "ended":
                return

    async def _beat(self, player, beat):
        await player.tell(pb.LearnerMessage(heartbeat=beat))
        learner = self.conductor.registry.learners[player.id]
        await until(lambda: learner.last_seen == self.clock() or self.conductor.machine.phase == "ended")


@pytest.fixture
def time(stopped_clock, monkeypatch):
    passing = Time(stopped_clock)
    create = Conductor.__post_init__

    def remember(conductor):
        create(conductor)
        passing.conductor = conductor

    monkeypatch.setattr(Conductor, "__post_init__", remember)
    return passing


def idle(player):
    return lambda _: (player, pb.Heartbeat(activity=pb.ACTIVITY_IDLE))


def works(player, task, start=0.0, end=0.0, activity=None, **fields):
    activities = {pb.TASK_KIND_TRAIN: pb.ACTIVITY_TRAINING, pb.TASK_KIND_EVALUATE: pb.ACTIVITY_EVALUATING}
    fields |= {"activity": activity or activities.get(task.kind, pb.ACTIVITY_INITIALISING), "task_id": task.task_id}
    return lambda share: (player, pb.Heartbeat(progress=start + share * (end - start), **fields))


async def ended(table):
    return await table.until_status(lambda status: status["state"] in ("Complete", "Failed"))


async def first_round(table):
    await table.until_status(lambda status: status["committedRounds"])
    first = (await table.get("/v1/rounds")).json()[0]
    return first["contributors"], first["attempts"]


async def gauges(table):
    lines = (await table.get("/metrics")).text.splitlines()
    return {line.partition("{")[0]: float(line.rpartition(" ")[2]) for line in lines if line.startswith("metisfl_")}


def stalled(status):
    return {
        warning["learner"]: warning["message"] for warning in status["warnings"] if warning["reason"] == "NoProgress"
    }


@pytest.mark.parametrize("protocol", ["Synchronous", "SemiSynchronous"])
async def test_a_round_of_three_hours_shows_its_progress_and_completes(training, time, protocol):
    async with training("a-0", "a-1", protocol={"type": protocol}, **LEASE) as (table, (fast, slow), (first, second)):
        await fast.delivers(first)
        await time.passes(135, idle(fast), works(slow, second, 0, 0.75))
        status = await table.status()
        assert "work" not in status["learners"][0]
        assert status["learners"][1]["work"]["secondsLeft"] == 45 * 60
        assert not status["warnings"]
        values = await gauges(table)
        assert (values["metisfl_work_progress_ratio"], values["metisfl_work_stalled"]) == (0.75, 0)
        deadline = "metisfl_round_deadline_timestamp_seconds"
        await until(lambda: gauges(table), accept=lambda values: values[deadline] > time.clock())

        await time.passes(45, idle(fast), works(slow, second, 0.75, 1))
        await slow.delivers(second)
        assert await first_round(table) == (["a-0", "a-1"], 1)


async def test_a_deadline_in_the_spec_ends_the_run_although_the_learner_advances(training, time):
    protocol = {"synchronous": {"roundDeadlineSeconds": 600}}
    async with training(protocol=protocol, **LEASE) as (table, (slow,), (task,)):
        await time.passes(30, works(slow, task, 0, 0.5))
        assert "3 attempts of 600 s (roundDeadlineSeconds)" in (await ended(table))["message"]


async def test_a_hang_is_named_after_half_an_hour_and_ends_the_run_after_a_day(training, time):
    async with training(**LEASE) as (table, (hanging,), (task,)):
        await time.passes(10, works(hanging, task, 0, 0.25))
        await time.passes(25, works(hanging, task, 0.25, 0.25))
        assert "secondsLeft" not in (await table.status())["learners"][0]["work"]
        assert not stalled(await table.status())
        await time.passes(5, works(hanging, task, 0.25, 0.25))
        assert "training: 25 %, no progress for 30 min" in stalled(await table.status())["a-0"]
        assert (await gauges(table))["metisfl_work_stalled"] == 1

        await time.passes(5, works(hanging, task, 0.25, 0.5))
        assert not stalled(await table.status())

        await time.passes(25 * 60, works(hanging, task, 0.5, 0.5))
        status = await ended(table)
        assert status["reason"] == "QuorumNotReached"
        assert "a-0 is training: 50 %, no progress for 24 h" in status["message"]


@pytest.mark.parametrize("advanced", [False, True])
async def test_code_without_a_fraction_gets_advice_only_if_it_reports_nothing(training, time, advanced):
    async with training(**LEASE) as (table, (slow,), (task,)):
        await time.passes(355, works(slow, task, advanced=advanced))
        assert not stalled(await table.status())
        await time.passes(10, works(slow, task, advanced=advanced))
        assert ("task.report(fraction)" in stalled(await table.status()).get("a-0", "")) != advanced
        await slow.delivers(task)
        assert await first_round(table) == (["a-0"], 1)


async def test_a_round_with_its_quorum_waits_ten_minutes_for_the_others(training, time):
    protocol = {"synchronous": {"quorumPercent": 50}}
    async with training("a-0", "a-1", protocol=protocol, **LEASE) as (table, (fast, slow), (first, second)):
        await time.passes(65, works(fast, first), works(slow, second))
        await fast.delivers(first)
        await time.passes(5, idle(fast), works(slow, second))
        assert (await table.status())["round"]["number"] == 1
        await time.passes(5, idle(fast), works(slow, second))
        assert await first_round(table) == (["a-0"], 1)


async def test_only_a_stalled_participant_is_replaced(served, time):
    selection = {"type": "RoundRobin", "roundRobin": {"learners": 2}, "minLearners": 4}
    async with served(learnerGroups=[{"name": "a", "replicas": 4}], selection=selection, **LEASE) as table:
        slow, hanging, *spares = players = [table.player(f"a-{ordinal}") for ordinal in range(4)]
        for player in players:
            await player.enter()
        await slow.delivers(await slow.task("INITIALISE"))
        first, second = await slow.task("TRAIN"), await hanging.task("TRAIN")
        await time.passes(60, works(slow, first), works(hanging, second, 0, 0.5), *map(idle, spares))
        assert (await table.status())["round"]["participants"] == 2
        await time.passes(30, works(slow, first), works(hanging, second, 0.5, 0.5), *map(idle, spares))
        assert (await table.status())["round"]["participants"] == 3


async def test_a_learner_that_crashes_in_every_attempt_ends_the_run(training, time):
    async with training(**LEASE) as (table, (crashing,), (task,)):
        for _ in range(4):
            await time.passes(20, works(crashing, task, 0, 0.5))
            await crashing.enter()
            task = await crashing.task("TRAIN")
        await time.passes(30, works(crashing, task, 0, 0.5))
        assert (await ended(table))["reason"] == "QuorumNotReached"


async def test_a_connection_that_drops_for_ten_minutes_costs_no_training(training, time):
    protocol = {"synchronous": {"quorumPercent": 50}}
    async with training("a-0", "a-1", protocol=protocol, **LEASE) as (table, (one, two), (first, second)):
        await time.passes(60, works(one, first), works(two, second))
        two.hang_up()
        await time.passes(10, works(one, first))
        await one.delivers(first)
        await two.enter(held=[second.task_id])
        await two.task("RESEND")
        await two.delivers(second)
        assert await first_round(table) == (["a-0", "a-1"], 1)


async def test_restarts_of_the_controller_cancel_neither_training_nor_evaluation(training, served, time):
    async with training("a-0", "a-1", **ONE_ROUND) as (table, (fast, slow), (first, second)):
        await fast.delivers(first)
        await time.passes(90, idle(fast), works(slow, second, 0, 0.5))

    async with served(**ONE_ROUND) as table:
        fast, slow = table.player("a-0"), table.player("a-1")
        await fast.enter(held=[first.task_id])
        await slow.enter(running=second.task_id)
        await fast.task("RESEND")
        await fast.delivers(first)
        await time.passes(45, idle(fast), works(slow, second, 0.5, 0.75))
        assert (await table.status())["learners"][1]["work"]["secondsLeft"] == 45 * 60
        await slow.delivers(second)
        evaluation = await slow.task("EVALUATE")

    async with served(**ONE_ROUND) as table:
        fast, slow = table.player("a-0"), table.player("a-1")
        await fast.enter()
        await slow.enter(running=evaluation.task_id)
        assert (await slow.task("EVALUATE")).task_id == evaluation.task_id
        await fast.evaluate(await fast.task("EVALUATE"), loss=1)
        await time.passes(20, idle(fast), works(slow, evaluation))
        await slow.evaluate(evaluation, loss=3)
        assert (await ended(table))["metrics"][0]["value"] == 2


async def test_the_last_evaluation_waits_for_code_that_finishes_a_cancelled_task(training, time):
    async with training("a-0", "a-1", **ONE_ROUND) as (table, (fast, slow), (first, second)):
        await fast.delivers(first)
        await slow.delivers(second)
        await fast.evaluate(await fast.task("EVALUATE"), loss=1)
        task = await slow.task("EVALUATE")
        await time.passes(60, idle(fast), works(slow, task, activity=pb.ACTIVITY_UNRESPONSIVE))
        await time.passes(5, idle(fast), works(slow, task))
        await slow.evaluate(task, loss=3)
        assert (await ended(table))["metrics"][0]["value"] == 2


async def test_asynchronous_training_waits_for_loading_and_for_the_initial_model(served, time):
    async with served(**ASYNCHRONOUS) as table:
        slow, fast = table.player("a-0"), table.player("a-1")
        await slow.join()
        await fast.enter()
        await time.passes(120, idle(fast))
        assert (await table.status())["learners"][0]["work"]["activity"] == "Loading"
        await slow.open()
        task = await slow.task("INITIALISE")
        await time.passes(40, idle(fast), works(slow, task))
        await slow.delivers(task)


async def test_loading_that_hangs_ends_the_run(served, time):
    async with served(**LEASE) as table:
        await table.player("a-0").join()
        await time.passes(25 * 60)
        assert "a-0 is loading its data: no progress for 24 h" in (await ended(table))["message"]


async def test_asynchronous_learners_wait_for_a_slow_one_until_it_stalls(training, time):
    async with training("a-0", "a-1", **ASYNCHRONOUS) as (table, (fast, slow), (task, long_task)):
        await time.passes(45, works(fast, task), works(slow, long_task))
        while task.kind == pb.TASK_KIND_TRAIN:
            await fast.delivers(task)
            task = await fast.receive()
        await time.passes(135, idle(fast), works(slow, long_task, 0, 0.5))
        assert (await table.status())["round"]["participants"] == 1
        # Its longest pause so far was 50 minutes.
        await time.passes(190, idle(fast), works(slow, long_task, 0.5, 0.5))
        await fast.task("TRAIN")


async def test_a_slow_evaluator_evaluates_the_best_version_that_it_had_skipped(served, time):
    evaluation = {"best": {"metric": "loss", "goal": "Minimise"}}
    async with served(evaluation=evaluation, **WITH_JUDGE, **LEASE) as table:
        learner, judge = table.player("a-0"), table.player("judge-0")
        await judge.enter()
        await learner.enter()
        await learner.delivers(await learner.task("INITIALISE"))
        for version, loss in enumerate([3, 1]):
            task = await learner.task("TRAIN")
            await learner.evaluate(task, loss=loss)
            await table.until_status(lambda status, loss=loss: [m["value"] for m in status["metrics"]] == [loss])
            await learner.delivers(task, {**MODEL, "w": MODEL["w"] + version + 1})
        await learner.evaluate(await learner.task("EVALUATE"), loss=2)

        for version in (0, 2, 1):
            task = await judge.task("EVALUATE")
            assert task.model_version == version
            await time.passes(20, idle(learner), works(judge, task))
            await judge.evaluate(task, weight=(await judge.model(version))["w"].mean())
        result = (await ended(table))["result"]
        assert (result["version"], result["evaluatorMetrics"][0]["value"]) == (1, 1)


@pytest.mark.parametrize(
    ("quorum", "deadline"), [(100, {"deadlineSeconds": 540}), (1, {})], ids=["rounds", "no rounds"]
)
async def test_a_group_waits_for_its_learners_and_tells_its_aggregator(served, time, quorum, deadline):
    protocol = {"synchronous": {"quorumPercent": quorum}}
    async with served(parent={"federation": "whole", "group": "north"}, protocol=protocol, **LEASE) as table:
        fast, slow = table.player("a-0"), table.player("a-1")
        await fast.enter()
        await slow.enter()
        await fast.delivers(await fast.task("INITIALISE"))
        await table.until_status(lambda status: status["globalModel"])
        await table.post("/v1/rounds", safetensors.numpy.save(MODEL), id="1", overtimeSeconds=1800, **deadline)
        await fast.delivers(await fast.task("TRAIN"))
        task = await slow.task("TRAIN")
        await time.passes(135, idle(fast), works(slow, task, 0, 0.75))
        requested = (await table.get("/v1/rounds/requested")).json()
        assert (requested["working"], requested["secondsLeft"]) == (True, 45 * 60)
        await slow.delivers(task)


async def test_a_learner_that_stalls_behind_an_aggregator_causes_the_alert_and_ends_the_estimate(training, time):
    async with training(**LEASE) as (table, (aggregator,), (task,)):
        await time.passes(30, works(aggregator, task, 0, 0.25))
        beat = works(aggregator, task, 0.25, 0.25)
        warning = pb.LearnerWarning(reason="NoProgress", member="ward-1", message="it is training")
        await aggregator.tell(pb.LearnerMessage(heartbeat=beat(0)[1], warnings=[warning]))
        await time.passes(5, beat)
        assert "secondsLeft" not in (await table.status())["learners"][0]["work"]
        assert 'learner="a-0/ward-1"} 1.0' in (await table.get("/metrics")).text


@pytest.mark.parametrize("deadline", [{}, {"roundDeadlineSeconds": 400}])
async def test_secret_rounds_show_no_work_and_say_if_their_deadline_is_too_short(training, time, deadline):
    spec = {
        "protocol": {"synchronous": deadline},
        "termination": {"maxRounds": 1},
        "privacy": {"differentialPrivacy": {"unit": "Learner", "epsilon": "3", "clipNorm": "0.5"}},
        "selection": {"type": "Poisson", "poisson": {"probability": "1"}},
        "aggregation": {"weighting": "Participants"},
    }
    async with training("a-0", "a-1", arrays={"w": MODEL["w"]}, **spec, **LEASE) as (table, players, tasks):
        await time.passes(5, *map(works, players, tasks, strict=True))
        assert ("over 600 s is dropped" in (await table.status())["message"]) == (not deadline)
        assert not any("work" in learner for learner in (await table.status())["learners"])
        assert not any(name.startswith("metisfl_work") for name in await gauges(table))
        await time.passes(5, *map(works, players, tasks, strict=True))
        status = await table.until_status(lambda status: status["committedRounds"])
        assert [warning["learner"] for warning in status["warnings"] if "only noise" in warning["message"]] == [""]


async def test_a_validation_waits_for_its_evaluator(served, time, tmp_path):
    safetensors.numpy.save_file(dict(MODEL), tmp_path / "given.safetensors")
    spec = {
        "initialModel": {"from": "File", "file": str(tmp_path / "given.safetensors")},
        "learnerGroups": [{"name": "judge", "role": "Evaluator"}],
        "termination": {},
    }
    async with served(**spec, **LEASE) as table:
        judge = table.player("judge-0")
        await judge.enter()
        task = await judge.task("EVALUATE")
        await time.passes(180, works(judge, task))
        await judge.evaluate(task, loss=1)
        assert (await ended(table))["reason"] == "ModelEvaluated"


async def test_masked_updates_are_uploaded_once_in_a_round_of_three_hours(time, tmp_path, monkeypatch):
    monkeypatch.setattr(Registry, "expired", lambda *_: [])  # These learners send heartbeats in real time.
    release = threading.Event()

    class Marking(Learner):
        train_examples = test_examples = 10

        def initial_weights(self):
            return {"w": np.zeros(3, np.float32)}

        def train(self, weights, task):
            index = self.context.partition.index
            if index == 2:
                release.wait()
            return TrainingResult({"w": weights["w"] + np.eye(3, dtype=np.float32)[index]}, examples=10)

        def evaluate(self, weights):
            return Evaluation(10, {"loss": 1.0})

    def only_one_trains(status):
        return [learner["activity"] for learner in status["learners"]] == ["Idle", "Idle", "Training"]

    document = in_process.federation(3, 1, privacy={"secureAggregation": {"type": "Masks"}})
    async with in_process.controller(tmp_path, document) as addresses:
        table = Table(**addresses)
        learners = asyncio.gather(*(in_process.learn(table.grpc, index, Marking, tmp_path) for index in range(3)))
        try:
            await table.until_status(lambda status: only_one_trains(status) and status["round"]["contributions"] == 2)
            await time.passes(180)
        finally:
            release.set()
        await learners
        assert await first_round(table) == (["site-0", "site-1", "site-2"], 1)
        # The fourth upload is the initial model.
        assert 'metisfl_uploads_total{federation="test",outcome="accepted"} 4.0' in (await table.get("/metrics")).text
        model = safetensors.numpy.load((await table.get("/v1/models/latest")).content)
        np.testing.assert_allclose(model["w"], 1 / 3, atol=1e-4)
