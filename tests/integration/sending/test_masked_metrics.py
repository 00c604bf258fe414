"""Masked metrics, with a real controller and real sessions in this process."""

import asyncio
import math

import numpy as np
import pytest
from sklearn.metrics import roc_auc_score

from metisfl_controller.conductor.learner_calls import LearnerCalls
from metisfl_learner import Evaluation
from metisfl_learner.pooling import PooledMetrics
from metisfl_learner.privacy.metric_totals import MetricTotals
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn
from tests.support.masked_runs import ALLOWING, BY_LOSS, MASKED, Steepening, held_out, loss, run, warnings_of
from tests.support.masking_sessions import identities
from tests.support.site_policies import entries, policy


async def test_totals_choose_the_best_version_and_end_the_run_and_no_value_of_a_site_arrives(tmp_path, monkeypatch):
    received = []
    take = LearnerCalls._evaluated
    monkeypatch.setattr(LearnerCalls, "_evaluated", lambda *given: (received.append(given[2]), take(*given)))
    termination = {"maxRounds": 20, "plateau": {**BY_LOSS, "rounds": 2}}
    status, metrics = await run(
        tmp_path, [ALLOWING] * 3, keys=identities(3), termination=termination, evaluation={"localBaseline": True}
    )

    assert not status["warnings"], warnings_of(status)
    best = int(np.argmin([loss(version, 0, 1, 2) for version in range(20)]))
    assert status["best"]["version"] == best > 1
    assert metrics.keys() == {"loss", "auc"}
    assert metrics["loss"] == pytest.approx({version: loss(version, 0, 1, 2) for version in range(best + 3)})
    assert metrics["auc"][best] == pytest.approx(roc_auc_score(*held_out(0, 1, 2)[::-1]), abs=1e-3)
    fields = {field.name for evaluation in received for field, _ in evaluation.ListFields()}
    assert fields == {"task_id", "model_version", "examples", "held"}
    assert [entry["modelVersion"] for entry in entries(tmp_path / "0", "total")] == list(range(best + 3))
    assert len(entries(tmp_path / "0", "maskedMetrics")) == best + 3


async def test_no_absence_opens_a_total_of_the_other_sites(tmp_path):
    class Absent(Steepening):
        def evaluate(self, weights):
            is_absent = self.site == 3 and round(2 * float(weights["w"][0])) in (1, 3, 4, 5, 7)
            return Evaluation(1, {}) if is_absent else super().evaluate(weights)

    status, metrics = await run(
        tmp_path, [*[ALLOWING] * 4, {"metrics": []}], Absent, rounds=7, evaluation={"best": BY_LOSS}
    )
    with_all = {version: loss(version, 0, 1, 2, 3) for version in (0, 2, 6)}
    assert metrics["loss"] == pytest.approx(with_all)
    assert metrics["auc"].keys() == with_all.keys()
    assert "may be better than the result" in warnings_of(status)["BestVersionMissing", "site-3"]
    assert "maskedMetrics" in warnings_of(status)["PooledMetricsIncomplete", "site-4"]
    assert not entries(tmp_path / "4", "maskedMetrics")


@pytest.mark.parametrize("privacy", [MASKED, {"secureAggregation": {}}])
async def test_a_run_without_metrics_names_the_criterion_that_cannot_work(tmp_path, privacy):
    status, metrics = await run(
        tmp_path, [{"metrics": []}] * 3, rounds=1, privacy=privacy, evaluation={"best": BY_LOSS}
    )
    assert not metrics
    assert "evaluation.best cannot work" in warnings_of(status)["NoMetrics", ""]


@pytest.mark.parametrize(
    ("last_policy", "accept", "ending"),
    [
        ({"metrics": []}, [], ("Failed", "TerminationMetricMissing")),
        ({"metrics": []}, ["TerminationMetricMissing"], ("Complete", "MaxRoundsReached")),
        ({}, [], ("Complete", "MaxRoundsReached")),
    ],
)
async def test_a_language_model_stops_early_only_if_no_site_sends_its_loss(tmp_path, last_policy, accept, ending):
    learner = {"entrypoint": "any:Class", "parameters": {"base": "tiny", "checksum": "0", "maxLength": "64"}}
    document = federation(2, 3, learner=learner, evaluation={"best": BY_LOSS}, accept=accept)
    async with controller(tmp_path, document) as addresses:
        async with asyncio.TaskGroup() as group:
            for site, fields in enumerate([{"metrics": []}, last_policy]):
                gate = policy(tmp_path / str(site), **fields)
                group.create_task(learn(addresses["grpc"], site, Steepening, tmp_path, gate=gate))
        async with plain_client(trust_env=False) as client:
            status = (await client.get(f"http://{addresses['http']}/v1/federation")).json()
    assert (status["state"], status["reason"]) == ending
    if status["state"] == "Failed":
        assert status["committedRounds"] <= 1
        assert "set privacy.secureAggregation.metrics to Masked" in status["message"]


async def test_a_site_that_refuses_a_total_is_named_and_the_run_goes_on(tmp_path, monkeypatch):
    begin = MetricTotals._begin

    def refuse_version_1(totals, task):
        total = begin(totals, task)
        if total.question.version == 1 and total.examples == len(held_out(3)[1]):
            raise ValueError("the ledger is full")
        return total

    monkeypatch.setattr(MetricTotals, "_begin", refuse_version_1)
    status, metrics = await run(tmp_path, [ALLOWING] * 4, rounds=2)
    assert metrics["loss"] == pytest.approx({version: loss(version, 0, 1, 2, 3) for version in (0, 2)})
    message = warnings_of(status)["PooledMetricsIncomplete", ""]
    assert "version 1 could not be added up: site-3" in message
    assert "the ledger is full" in message


async def test_a_total_with_few_events_or_with_an_undefined_part_is_left_out(tmp_path):
    class Sparse(Steepening):
        def evaluate(self, weights):
            """Each site has one event, and the first has no value of `ratio`."""
            times = np.arange(1.0, len(self.y) + 1)
            pooled = PooledMetrics(["c_index"])
            pooled.add_survival(np.column_stack([times, times == 1]), self.x)
            metrics = {"loss": 0.5, "ratio": 1.0 if self.site else math.nan}
            return Evaluation(len(self.y), metrics, sums=pooled.sums)

    allowing = {"maskedMetrics": ["c_index"]}
    status, metrics = await run(tmp_path, [allowing, allowing, allowing | {"table": {"minCount": 4}}], Sparse, rounds=1)
    assert metrics == {"loss": {0: 0.5, 1: 0.5}}
    assert "c_index is left out" in warnings_of(status)["MetricsWithheld", ""]
    assert "no total of ratio" in warnings_of(status)["MetricLeftOut", ""]
