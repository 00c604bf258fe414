"""A site with few events sends no loss of its own, with a real controller and real sessions in this process."""

import asyncio
import threading
import time
from dataclasses import replace

import numpy as np
import pytest
from safetensors.numpy import save_file
from sklearn.metrics import log_loss

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.policy import PolicySpec
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.adapters.numpy import NumpyLearner
from metisfl_learner.pooling import PooledMetrics
from tests.support.external_sites import ALLOWING, OWN, PLAIN, SITE, join, status_of, study, values
from tests.support.in_process import controller
from tests.support.masked_runs import warnings_of
from tests.support.site_policies import entries
from tests.support.waiting import until

ROWS, ROUNDS = 200, 6


def with_events(*events):
    """Return a learner that predicts the same risk for all rows, a lower one in each round."""

    class Constant(Learner):
        train_examples, test_examples = 20, ROWS

        def initial_weights(self):
            return {"w": np.zeros(1, np.float32)}

        def train(self, weights, task):
            return TrainingResult({"w": weights["w"] + 0.5}, 20, batches=1, metrics={"loss": 0.25})

        def evaluate(self, weights):
            y = outcomes(events[self.context.partition.index])
            logits = np.full(ROWS, -round(2 * float(weights["w"][0])), float)
            pooled = PooledMetrics(["auc", "calibration", "confusion_matrix"])
            pooled.add_logits(y, logits)
            pooled.add_decisions(y, logits > 0)
            return Evaluation(ROWS, {"loss": float(np.mean(np.logaddexp(0, logits) - y * logits))}, sums=pooled.sums)

    return Constant


def outcomes(events):
    return (np.arange(ROWS) < events).astype(int)


def true_loss(version, events):
    y = np.concatenate([outcomes(count) for count in events])
    return log_loss(y, np.full(len(y), 1 / (1 + np.exp(version))))


async def run(folder, events, gates=None, rounds=ROUNDS, environment=None, **spec):
    gates = gates or [SITE] * len(events)
    async with controller(folder, study(len(events), rounds, **spec), **environment or {}) as addresses:
        sessions = (join(addresses, folder, site, each, with_events(*events)) for site, each in enumerate(gates))
        await asyncio.gather(*sessions, return_exceptions=True)
        return await status_of(addresses)


def versions_with(name, folder, site):
    """Return the versions of which a site has sent its own value of a metric."""
    sent = entries(folder / str(site), "evaluation")
    return {int(each.get("modelVersion", 0)) for each in sent if name in [m["name"] for m in each.get("metrics", [])]}


def training_losses(folder, site):
    return sum(bool(each.get("metrics")) for each in entries(folder / str(site), "update"))


def assert_best_by_true_loss(status, events):
    best = int(np.argmin([true_loss(version, events) for version in range(ROUNDS + 1)]))
    assert 0 < status["result"]["version"] == best < ROUNDS
    assert values(status["result"])["loss"] == pytest.approx(true_loss(best, events))


@pytest.mark.parametrize("events", [(4, 4, 3), (4, 0, 30), (196, 170, 180)], ids=["all", "some", "few_others"])
async def test_only_totals_of_the_loss_arrive_and_they_choose_the_best_version(tmp_path, caplog, events):
    status = await run(tmp_path, events)

    if max(events) < ROWS / 2:
        assert_best_by_true_loss(status, events)
    assert values(status)["loss"] == pytest.approx(true_loss(ROUNDS, events))
    assert not status["warnings"], warnings_of(status)
    assert "BestVersionMissing" not in caplog.text
    for site, count in enumerate(events):
        # A site with many events learns in the first round that another has few. Version 0 then gets no total.
        is_large = min(count, ROWS - count) > 10
        for name in ("loss", "calibration"):
            assert versions_with(name, tmp_path, site) == ({0} if is_large else set())
        assert training_losses(tmp_path, site) == is_large
        totals = [each["modelVersion"] for each in entries(tmp_path / str(site), "total") if each["names"] == ["loss"]]
        assert totals == list(range(max(events) > 10, ROUNDS + 1))


@pytest.mark.parametrize("events", [(4, 10, 3), (11, 20, 30)])
async def test_an_adapter_counts_the_events_without_pooled_metrics(tmp_path, events):
    class Intercept(NumpyLearner):
        def __init__(self, context):
            data = np.zeros((ROWS, 1), np.float32), outcomes(events[context.partition.index])
            super().__init__(context, {"w": np.zeros(1, np.float32)}, data, data)

        def gradient(self, weights, inputs, targets):
            return {"w": 1 / (1 + np.exp(-weights["w"])) - targets.mean(dtype=np.float32)}

        def measure(self, weights, inputs, targets):
            return {"loss": log_loss(targets, np.full(ROWS, 1 / (1 + np.exp(-weights["w"][0]))))}

    groups = [{"name": "site", "external": True, "maxLearners": 3}]
    async with controller(tmp_path, study(3, rounds=2, learnerGroups=groups)) as addresses:
        await asyncio.gather(*(join(addresses, tmp_path, site, SITE, Intercept) for site in range(3)))
        status = await status_of(addresses)

    assert 0 < values(status)["loss"] < np.log(2)
    for site in range(3):
        assert versions_with("loss", tmp_path, site) == (set() if events[0] < 11 else {0, 1, 2})


@pytest.mark.parametrize(("events", "gates"), [((11, 20, 30), [SITE] * 3), ((4, 20, 30), [ALLOWING, SITE, SITE])])
async def test_sites_send_their_own_losses_if_none_hides_a_small_count(tmp_path, events, gates):
    status = await run(tmp_path, events, gates)

    assert_best_by_true_loss(status, events)
    for site in range(3):
        assert versions_with("loss", tmp_path, site) == set(range(ROUNDS + 1))
        assert training_losses(tmp_path, site) == ROUNDS


@pytest.mark.parametrize(("events", "has_own_loss"), [((4, 20, 30), False), ((11, 20, 30), True)])
async def test_no_interval_has_a_loss_that_could_be_subtracted_from_the_total(tmp_path, events, has_own_loss):
    validating = SITE | {"policy": PolicySpec(intervals=True, masked_metrics=["calibration"])}
    status = await run(tmp_path, events, [validating] * 3, rounds=2)

    own = status["result"]["validations"][0]["sites"][2]["metrics"]
    assert "observed_expected" in own
    assert ("log_loss" in own) == has_own_loss


async def test_all_learners_that_train_are_in_the_total(tmp_path):
    events = (4, 20, 30, 12)
    privacy = {"secureAggregation": {"type": "Masks", "minContributors": 4}}
    assert_best_by_true_loss(await run(tmp_path, events, [SITE, SITE, ALLOWING, OWN], privacy=privacy), events)


async def test_sites_go_on_keeping_their_losses_after_a_restart(tmp_path):
    events = (4, 20, 30)
    await run(tmp_path, events, rounds=1)
    status = await run(tmp_path, events, environment={"METISFL_CONTINUE_BEFORE": str(time.time())})

    assert_best_by_true_loss(status, events)
    assert versions_with("loss", tmp_path, 2) == {0}


@pytest.mark.parametrize("interrupted", [1, 3], ids=["before the first total", "later"])
async def test_a_site_that_restarts_in_the_middle_of_a_round_sends_no_training_loss(tmp_path, interrupted):
    learner = with_events(4, 20, 30)
    is_stopped = threading.Event()

    class Interrupted(learner):
        def train(self, weights, task):
            if task.round == interrupted:
                is_stopped.wait()
            return super().train(weights, task)

    def is_evaluated(status):
        return any(metric["version"] == interrupted - 1 for metric in status["metrics"])

    async with controller(tmp_path, study(3, rounds=3)) as addresses, asyncio.TaskGroup() as group:
        first = group.create_task(join(addresses, tmp_path, 0, SITE, Interrupted))
        for site in (1, 2):
            group.create_task(join(addresses, tmp_path, site, SITE, learner))
        try:
            # The controller does not ask again for the evaluation that it has.
            await until(lambda: status_of(addresses), accept=is_evaluated)
            first.cancel()
        finally:
            is_stopped.set()
        await asyncio.wait([first])
        await join(addresses, tmp_path, 0, SITE, learner)

    assert len(entries(tmp_path / "0", "update")) >= 3
    assert training_losses(tmp_path, 0) == 0


async def test_the_earlier_result_is_compared_again_when_a_site_is_added(tmp_path):
    await run(tmp_path, (4, 20, 30))
    events = (4, 20, 30, 5)
    status = await run(tmp_path, events, rounds=8, environment={"METISFL_CONTINUE_BEFORE": str(time.time())})

    assert status["result"]["version"] == 2
    assert values(status["result"])["loss"] == pytest.approx(true_loss(2, events))
    assert not versions_with("loss", tmp_path, 3)


async def test_a_given_initial_model_can_be_the_result(tmp_path):
    events = (4, 20, 30)
    save_file({"w": np.ones(1, np.float32)}, tmp_path / "initial.safetensors")
    groups = [{"name": "site", "external": True, "maxLearners": 3}]
    initial = {"from": "File", "file": str(tmp_path / "initial.safetensors")}
    status = await run(tmp_path, events, rounds=2, initialModel=initial, learnerGroups=groups)

    assert status["result"]["version"] == 0
    assert values(status["result"])["loss"] == pytest.approx(true_loss(2, events))
    assert not versions_with("loss", tmp_path, 2)


async def test_without_enough_sites_for_a_total_the_mean_leaves_out_the_site_and_says_so(tmp_path):
    withholding = SITE | {"policy": PolicySpec(metrics=["auc"])}
    status = await run(tmp_path, (4, 20, 30), [SITE, SITE, withholding])

    assert_best_by_true_loss(status, [20])
    assert "too few sites" in warnings_of(status)["MetricsWithheld", "site-0"]
    assert not versions_with("loss", tmp_path, 0)


async def test_a_version_does_not_win_because_a_site_has_withheld_its_loss(tmp_path):
    events = (60, 20, 30)

    class Withholding(with_events(*events)):
        """The site with the highest loss leaves it out of one version, as it does while the sites' releases differ."""

        def evaluate(self, weights):
            evaluation = super().evaluate(weights)
            withholds = self.context.partition.index == 0 and weights["w"][0] == 1.5
            return replace(evaluation, metrics={}) if withholds else evaluation

    async with controller(tmp_path, study(3, ROUNDS)) as addresses:
        await asyncio.gather(*(join(addresses, tmp_path, site, SITE, Withholding) for site in range(3)))
        status = await status_of(addresses)

    assert true_loss(3, events[1:]) < min(true_loss(version, events) for version in range(ROUNDS + 1))
    assert_best_by_true_loss(status, events)


async def test_a_site_that_shows_its_updates_also_shows_its_loss(tmp_path):
    assert_best_by_true_loss(await run(tmp_path, (4, 3), privacy=PLAIN), (4, 3))


async def test_an_evaluator_with_few_events_sends_no_loss(tmp_path, caplog):
    groups = [{"name": "site", "replicas": 1}, {"name": "judge", "role": "Evaluator"}]
    async with controller(tmp_path, study(1, 1, privacy=PLAIN, learnerGroups=groups)) as addresses:
        judge = join(addresses, tmp_path / "judge", 0, SITE, with_events(4), group="judge")
        await asyncio.gather(join(addresses, tmp_path, 0, OWN, with_events(4)), judge)
        status = await status_of(addresses)

    assert {metric["name"] for metric in status["result"]["evaluatorMetrics"]} == {"auc"}
    assert ("MetricsWithheld", "judge-0") in warnings_of(status)
    assert "small number of events" in caplog.text


async def test_an_evaluator_that_is_not_in_the_mean_loss_causes_one_warning(tmp_path):
    groups = [{"name": "site", "replicas": 1}, {"name": "judge", "role": "Evaluator", "replicas": 2}]
    async with controller(tmp_path, study(1, 1, privacy=PLAIN, learnerGroups=groups)) as addresses:
        judges = [
            join(addresses, tmp_path / "judge", judge, SITE, with_events(events, events), group="judge")
            for judge, events in enumerate((4, 30))
        ]
        await asyncio.gather(join(addresses, tmp_path, 0, OWN, with_events(4)), *judges)
        status = await status_of(addresses)

    assert "loss" in {metric["name"] for metric in status["result"]["evaluatorMetrics"]}
    assert [reason for reason, learner in warnings_of(status) if learner == "judge-0"] == ["MetricsWithheld"]


async def test_a_controller_that_cannot_add_up_losses_gets_none(tmp_path, monkeypatch):
    earlier = [number for number in pb.Capability.values() if number != pb.CAPABILITY_MASKED_LOSSES]
    monkeypatch.setattr(pb.Capability, "values", lambda: earlier)
    status = await run(tmp_path, (4, 3, 3))

    assert (status["state"], status["reason"]) == ("Failed", "TerminationMetricMissing")
    assert "few events" in status["message"]
    assert not versions_with("loss", tmp_path, 0)
