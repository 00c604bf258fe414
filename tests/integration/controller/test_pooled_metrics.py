"""Pooled metrics in a controller: targets, restarts, and sites whose sums are missing."""

import asyncio

import numpy as np
import pytest
from sklearn.metrics import confusion_matrix, f1_score

from metisfl_learner import Evaluation
from metisfl_learner.pooling import PooledMetrics
from metisfl_learner.session.task_tracker import TaskTracker
from tests.support.controller_rest import get
from tests.support.in_process import controller, federation, learn
from tests.support.steppers import stepper

SCREENING, CLINIC = ([0] * 8, [0] * 7 + [1]), ([1, 1, 1, 0], [1, 1, 1, 0])


def site(targets, predicted, classes=2):
    def evaluate(_, weights):
        metrics = PooledMetrics(["f1", "confusion_matrix"])
        metrics.add_classes(targets, predicted if weights["w"][0] >= 2 else np.zeros(len(targets)), classes)
        return Evaluation(len(targets), {"loss": 1.0}, sums=metrics.sums)

    return stepper(evaluate=evaluate)


async def run(folder, sites, withholding=(), **termination):
    document = federation(len(sites), 3)
    document["spec"]["termination"] |= termination
    async with controller(folder, document) as addresses:
        await asyncio.gather(
            *(
                learn(addresses["grpc"], n, each, folder, share_sums=n not in withholding)
                for n, each in enumerate(sites)
            )
        )
    async with controller(folder, document) as addresses:
        return (await get(addresses, "/v1/federation")).json(), (await get(addresses, "/v1/evaluations")).json()


async def test_they_can_be_targets_and_survive_a_restart(tmp_path):
    found, own = await run(tmp_path, [site(*SCREENING), site(*CLINIC)], targetMetric={"name": "f1", "atLeast": "0.8"})
    targets, predicted = np.hstack([SCREENING, CLINIC])
    assert (found["reason"], found["warnings"]) == ("TargetMetricReached", [])
    assert found["metrics"] == [
        {"name": "f1", "value": f1_score(targets, predicted), "version": 2, "examples": 12, "pooled": True},
        {"name": "loss", "value": 1, "version": 2, "examples": 12, "pooled": False},
    ]
    counts = confusion_matrix(targets, predicted).tolist()
    assert found["confusionMatrices"] == [{"version": 2, "source": "Learners", "counts": counts}]
    assert [each["metrics"]["f1"] for each in own if each["version"] == 2] == [0, 1]


@pytest.mark.parametrize(
    ("other", "withholding"),
    [(site(*SCREENING), [1]), (stepper(evaluate=lambda *_: Evaluation(8, {"f1": 0.0, "loss": 1})), [])],
)
async def test_a_site_without_sums_is_left_out_and_named(tmp_path, other, withholding):
    found, own = await run(tmp_path, [site(*CLINIC), other], withholding)
    assert found["metrics"][0] == {"name": "f1", "value": 1, "version": 3, "examples": 4, "pooled": True}
    assert [(each["reason"], each["learner"]) for each in found["warnings"]] == [("PooledMetricsIncomplete", "site-1")]
    assert ("f1" in own[-1]["metrics"]) == (not withholding)


async def test_sums_of_different_classes_are_not_added(tmp_path):
    found, _ = await run(tmp_path, [site(*CLINIC), site(*CLINIC, classes=3)])
    assert [metric["name"] for metric in found["metrics"]] == ["loss"]
    assert "different numbers of classes" in found["warnings"][0]["message"]


async def test_an_evaluation_counts_if_the_update_overtakes_it(tmp_path, monkeypatch):
    send = TaskTracker.evaluated
    monkeypatch.setattr(TaskTracker, "evaluated", lambda *each: [] if "/train/" in each[1].task_id else send(*each))
    _, own = await run(tmp_path, [site(*SCREENING), site(*CLINIC)])
    assert [each["version"] for each in own] == [0, 0, 1, 1, 2, 2, 3, 3]
