"""A site's policy and ledger, with a real controller in this process."""

import asyncio
import hashlib

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.policy import PolicySpec
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.privacy.rules import PolicyError, PolicyRules
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn
from tests.support.site_policies import entries, policy

SPEC = {"learner": {"entrypoint": "any:Class", "parameters": {"data": "/other"}}, "training": {"batchSize": 8}}


class Adder(Learner):
    train_examples, test_examples = 20, 10

    def initial_weights(self):
        return {"w": np.zeros(16, np.float32)}

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + 1}, 15, metrics={"row": 0.5})

    def evaluate(self, weights):
        return Evaluation(10, {"accuracy": 0.25, "row": 0.5, "rare": 1.0}, metric_examples={"rare": 1})


async def status(addresses):
    async with plain_client(trust_env=False) as client:
        return (await client.get(f"http://{addresses['http']}/v1/federation")).text


@pytest.mark.parametrize(
    ("field", "value", "updates"),
    [
        ("parameters", {}, 0),
        ("parameters", {"data": ["/mine"]}, 0),
        ("secureAggregation", {}, 0),
        ("minExamples", 21, 0),
        ("minExamples", 16, 0),
        ("minBatchSize", 9, 0),
        ("maxTrainings", 2, 2),
        ("maxEvaluations", 1, 1),
    ],
)
async def test_a_refusal_names_the_field_and_nothing_more_is_sent(tmp_path, field, value, updates):
    async with controller(tmp_path, federation(1, 3, **SPEC)) as addresses:
        with pytest.raises(PolicyError, match=f"spec.{field}:"):
            await learn(addresses["grpc"], 0, Adder, tmp_path, gate=policy(tmp_path, **{field: value}))
        if entries(tmp_path, "ready"):
            assert f"spec.{field}:" in await status(addresses)
    assert sum(not entry["initial"] for entry in entries(tmp_path, "model")) == updates


async def test_trainings_are_counted_over_restarts_and_federations(tmp_path):
    async with controller(tmp_path / "first", federation(1, 2)) as addresses:
        await learn(addresses["grpc"], 0, Adder, tmp_path, gate=policy(tmp_path, maxTrainings=3))
    async with controller(tmp_path / "second", federation(1, 2)) as addresses:
        with pytest.raises(PolicyError, match="all 3 trainings"):
            await learn(addresses["grpc"], 0, Adder, tmp_path, gate=policy(tmp_path, maxTrainings=3))
        shown = await status(addresses)
    assert ("TaskRefused" in shown, "TaskFailed" in shown) == (True, False)
    assert len(entries(tmp_path, "training")) == 3


async def test_only_allowed_results_leave_the_site_and_the_ledger_lists_them(tmp_path):
    rules = {"parameters": {}, "metrics": ["accuracy", "rare"], "minExamples": 5, "sendInitialModel": False}
    site, other = tmp_path / "site", tmp_path / "other"
    async with controller(tmp_path, federation(2, 2, **SPEC)) as addresses:
        await asyncio.gather(
            learn(addresses["grpc"], 0, Adder, tmp_path, gate=policy(site, {"data": "/mine"}, **rules)),
            learn(addresses["grpc"], 1, Adder, tmp_path, gate=policy(other, metrics=[], parameters={"data": ["*"]})),
        )
        seen = await status(addresses)
    assert ['"accuracy"' in seen, '"row"' in seen, '"rare"' in seen] == [True, False, False]
    assert "MetricsWithheld" in seen
    assert entries(site, "terms")[0]["parameters"] == {"data": "/other"}
    assert "spec.sendInitialModel" in entries(site, "failure")[0]["message"]
    assert [entry["sha256"] for entry in entries(site, "model")] == [
        hashlib.sha256(np.full(16, value, np.float32)).hexdigest() for value in (1, 2)
    ]
    assert {metric["name"] for entry in entries(site, "evaluation") for metric in entry["metrics"]} == {"accuracy"}


def test_sums_of_pooled_metrics_follow_the_same_rules():
    sums = [pb.MetricSums(name="f1"), pb.MetricSums(name="r2"), pb.MetricSums(name="mae", examples=2)]
    evaluation = pb.Evaluation(examples=10, sums=sums)
    PolicyRules(PolicySpec(metrics=["f1", "mae"], min_examples=5)).drop_metrics(evaluation, lambda *_: None)
    assert [each.name for each in evaluation.sums] == ["f1"]
