"""Results that are no use, in part or as a whole: what the others' round becomes."""

from collections.abc import Callable
from typing import Any

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2

Scenes = Callable[..., Any]


async def test_a_metric_without_a_value_is_left_out_of_the_mean_and_counted(training: Scenes) -> None:
    async with training("a-0", "a-1") as (table, (one, other), tasks):
        for player, task in zip((one, other), tasks, strict=True):
            known = {"accuracy": 0.5} if player is one else {"accuracy": 1.0, "auc": 0.75}
            evaluation = pb.Evaluation(
                task_id=task.task_id,
                examples=10,
                metrics=[model_pb2.Metric(name=name, value=value) for name, value in known.items()],
                undefined_metrics=["auc"] if player is one else [],
            )
            await player.tell(pb.LearnerMessage(evaluation=evaluation))
        status = await table.until_status(lambda s: s["metrics"])
        found = {metric["name"]: (metric["value"], metric["examples"]) for metric in status["metrics"]}
        assert found == {"accuracy": (0.75, 20), "auc": (0.75, 10)}
        report = pb.TrainingReport(examples=10, batches=1, undefined_metrics=["noise", "loss"])
        await one.delivers(tasks[0], report=report)
        text = (await table.get("/metrics")).text
        assert 'metisfl_undefined_metrics_total{federation="test"} 3.0' in text


async def test_a_round_without_a_lost_learner_is_a_warning(training: Scenes) -> None:
    spec = {"protocol": {"synchronous": {"quorumPercent": 50}}, "termination": {"maxRounds": 5}}
    async with training("a-0", "a-1", "a-2", "a-3", **spec) as (table, players, tasks):
        failing, leaving, *others = players
        for player, task in zip(players, tasks, strict=True):
            await player.delivers(task)
        tasks = [await player.task("TRAIN") for player in others]
        await failing.leave("out of memory")
        await leaving.leave()
        for player, task in zip(others, tasks, strict=True):
            await player.delivers(task)
        await others[0].task("TRAIN")
        lost = [each for each in (await table.status())["warnings"] if each["reason"] == "LearnerLost"]
    assert [(each["learner"], each["lastRound"], each["message"]) for each in lost] == [
        ("a-0", 2, "training went on without it: out of memory")
    ]
