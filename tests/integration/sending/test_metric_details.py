"""External sites keep the counts behind their metrics, with a real controller and real sessions in this process."""

import asyncio
import time

import numpy as np
import pytest
from sklearn import metrics as oracle

from metisfl.sites.policy import PolicySpec
from metisfl_controller.conductor.ending import Ending
from metisfl_controller.conductor.learner_calls import LearnerCalls
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.privacy.safeguards import Safeguards
from tests.support.external_sites import (
    ALLOWING,
    MASKS,
    OWN,
    PLAIN,
    ROUNDS,
    SITE,
    Classifier,
    join,
    logits,
    status_of,
    study,
    values,
)
from tests.support.in_process import controller
from tests.support.masked_runs import BY_LOSS, held_out, warnings_of
from tests.support.masking_sessions import identities
from tests.support.site_policies import entries

ROUNDED = 0.005
"""These sites send their own AUC with two decimals."""


def pooled(version, *sites):
    y, scores = held_out(*sites)[1], logits(version, *sites)
    return {
        "loss": oracle.log_loss(y, 1 / (1 + np.exp(-scores))),
        "auc": oracle.roc_auc_score(y, scores),
        "recall": oracle.recall_score(y, scores > 0),
        "f1": oracle.f1_score(y, scores > 0),
        "rmse": oracle.root_mean_squared_error(y, scores),
        "r2": oracle.r2_score(y, scores),
    }


def mean(name, version, *sites):
    sizes = [len(held_out(site)[1]) for site in sites]
    return np.average([pooled(version, site)[name] for site in sites], weights=sizes)


async def run(folder, gates, learner=Classifier, **spec):
    async with controller(folder, study(len(gates), **spec)) as addresses:
        await asyncio.gather(*(join(addresses, folder, site, each, learner) for site, each in enumerate(gates)))
        return await status_of(addresses)


def caveat(status):
    return " ".join(each["text"] for each in status["caveats"] if each["kind"].startswith("MeanOf"))


async def test_only_values_arrive_and_one_total_gives_the_results_pooled_metrics(tmp_path, monkeypatch):
    received = []
    take = LearnerCalls._evaluated
    monkeypatch.setattr(LearnerCalls, "_evaluated", lambda *given: (received.append(given[2]), take(*given)))
    evaluation = {"best": BY_LOSS, "localBaseline": True}
    status = await run(tmp_path, [SITE] * 3, evaluation=evaluation)

    best = int(np.argmin([pooled(version, 0, 1, 2)["loss"] for version in range(ROUNDS + 1)]))
    result = status["result"]
    assert 0 < result["version"] == best < ROUNDS
    assert values(result) == pytest.approx(pooled(best, 0, 1, 2), abs=2e-3)
    assert abs(values(result)["auc"] - mean("auc", best, 0, 1, 2)) > 0.01
    matrix = oracle.confusion_matrix(held_out(0, 1, 2)[1], logits(best, 0, 1, 2) > 0)
    assert [each["counts"] for each in result["confusionMatrices"]] == [matrix.tolist()]
    assert len(result["rocCurves"]) == 1
    assert not status["warnings"], warnings_of(status)
    assert not caveat(status)
    assert values(status)["auc"] == pytest.approx(mean("auc", ROUNDS, 0, 1, 2), abs=ROUNDED)

    assert {sums.name for each in received for sums in each.sums} == {"rmse"}
    names = {metric.name for each in received for metric in (*each.metrics, *each.local_baseline)}
    assert names == {"loss", "auc", "r2", "rmse"}
    assert {metric["name"] for entry in entries(tmp_path / "0", "update") for metric in entry["metrics"]} == {"loss"}
    assert [entry["modelVersion"] for entry in entries(tmp_path / "0", "total")] == [best]

    async with controller(tmp_path, study(3, evaluation=evaluation)) as addresses:
        assert (await status_of(addresses))["result"] == result


async def test_the_counts_of_other_learners_are_added_and_auc_chooses_by_the_mean(tmp_path):
    best = {"metric": "auc", "goal": "Maximise"}
    status = await run(tmp_path, [SITE, SITE, SITE, OWN, ALLOWING], rounds=2, evaluation={"best": best})

    version = status["result"]["version"]
    assert status["best"]["value"] == pytest.approx(mean("auc", version, *range(5)), abs=ROUNDED)
    assert values(status["result"]) == pytest.approx(pooled(version, *range(5)), abs=2e-3)
    assert values(status).keys() == {"loss", "auc", "r2", "rmse"}
    assert {reason for reason, _ in warnings_of(status)} <= {"ScoresNotMasked"}


@pytest.mark.parametrize(
    ("gates", "privacy", "cause"),
    [([SITE] * 3, PLAIN, "this study has no masks"), ([SITE, SITE, OWN], MASKS, "needs 3 such sites")],
)
async def test_without_a_total_the_result_has_the_mean_and_says_so(tmp_path, gates, privacy, cause):
    status = await run(tmp_path, gates, rounds=1, privacy=privacy)

    expected = pooled(1, 0, 1, 2)
    expected = {name: expected[name] for name in ("loss", "rmse")} | {
        name: mean(name, 1, 0, 1, 2) for name in ("auc", "r2")
    }
    assert values(status["result"]) == pytest.approx(expected, abs=2e-3)
    assert [metric["name"] for metric in status["result"]["metrics"] if metric["pooled"]] == ["rmse"]
    assert not status["result"]["rocCurves"]
    assert caveat(status).startswith("auc, r2: the mean of the sites' own values")
    assert cause in caveat(status)
    assert {reason for reason, _ in warnings_of(status)} <= {"ScoresNotMasked"}
    assert not entries(tmp_path / "0", "total")


async def test_a_site_that_is_away_at_the_end_is_not_awaited_and_no_total_lacks_it(tmp_path, monkeypatch):
    end = Ending.end

    async def end_without_last_site(ending, command):
        sessions[-1].cancel()
        streams = ending.masked_metrics._streams
        while "site-3" in streams.open:
            await streams.changed()
        await end(ending, command)

    monkeypatch.setattr(Ending, "end", end_without_last_site)
    async with controller(tmp_path, study(4, rounds=1)) as addresses:
        sessions = [asyncio.create_task(join(addresses, tmp_path, site, SITE)) for site in range(4)]
        await asyncio.wait(sessions)
        status = await status_of(addresses)

    assert status["state"] == "Complete"
    assert "the run ended without site-3" in caveat(status)
    assert not entries(tmp_path / "0", "total")


async def test_a_continued_run_has_a_total_only_with_the_same_sites(tmp_path):
    keys = identities(4)

    async def continued(sites, rounds):
        document = study(sites, rounds, evaluation={})
        async with controller(tmp_path, document, METISFL_CONTINUE_BEFORE=str(time.time())) as addresses:
            await asyncio.gather(
                *(join(addresses, tmp_path, site, SITE, safeguards=Safeguards(keys[site])) for site in range(sites))
            )
            return await status_of(addresses)

    for rounds in (1, 2):
        assert values((await continued(3, rounds))["result"]) == pytest.approx(pooled(rounds, 0, 1, 2), abs=2e-3)
    status = await continued(4, 4)
    assert values(status["result"])["auc"] == pytest.approx(mean("auc", 4, 0, 1, 2, 3), abs=ROUNDED)
    assert "other sites" in caveat(status)


async def test_a_total_has_no_metric_that_a_policy_withholds(tmp_path):
    policy = PolicySpec(metrics=["loss", "auc"], masked_metrics=["confusion_matrix", "recall"])
    status = await run(tmp_path, [SITE, SITE, SITE | {"policy": policy}], rounds=1)

    assert [entry["names"] for entry in entries(tmp_path / "2", "total")] == [["auc"]]
    assert values(status["result"])["auc"] == pytest.approx(pooled(1, 0, 1, 2)["auc"], abs=2e-3)
    assert "confusion_matrix, f1, recall: left out" in caveat(status)


@pytest.mark.parametrize(("gates", "state"), [([SITE, OWN], "Failed"), ([ALLOWING, OWN], "Complete")])
async def test_a_criterion_on_cells_needs_the_permission_of_every_site(tmp_path, gates, state):
    best = {"metric": "f1", "goal": "Maximise"}
    document = study(2, 2, privacy=PLAIN, evaluation={"best": best})
    async with controller(tmp_path, document) as addresses:
        sessions = (join(addresses, tmp_path, site, each) for site, each in enumerate(gates))
        await asyncio.gather(*sessions, return_exceptions=True)
        status = await status_of(addresses)

    assert status["state"] == state
    if state == "Failed":
        assert "metricDetails" in status["message"]
    else:
        assert values(status) == pytest.approx(pooled(2, 0, 1), abs=2e-3)


async def test_an_external_evaluator_sends_its_own_values(tmp_path):
    groups = [{"name": "site", "replicas": 1}, {"name": "judge", "role": "Evaluator"}]
    async with controller(tmp_path, study(1, 1, privacy=PLAIN, learnerGroups=groups)) as addresses:
        judge = join(addresses, tmp_path / "judge", 0, SITE, group="judge")
        await asyncio.gather(join(addresses, tmp_path, 0, OWN), judge)
        status = await status_of(addresses)

    assert {metric["name"] for metric in status["result"]["evaluatorMetrics"]} == {"loss", "auc", "r2", "rmse"}
    assert "evaluators have no masks" in caveat(status)


class Improving(Learner):
    """Each version has one error less, until the fourth. The first site has few errors, and the others have many."""

    train_examples, test_examples = 20, 100
    ERRORS = (8, 22, 33)

    def initial_weights(self):
        return {"w": np.zeros(1, np.float32)}

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + 0.5}, 20, batches=1)

    def evaluate(self, weights):
        gain = 4 - abs(round(2 * float(weights["w"][0])) - 4)
        errors = self.ERRORS[self.context.partition.index] - (0 if self.context.partition.index else gain)
        return Evaluation(100, {"accuracy": 1 - errors / 100, "loss": errors / 70})


@pytest.mark.parametrize("privacy", [MASKS, PLAIN], ids=["masks", "plain"])
async def test_a_sites_few_errors_stay_hidden_and_the_best_version_is_still_found(tmp_path, privacy):
    best = {"metric": "accuracy", "goal": "Maximise"}
    termination = {"maxRounds": ROUNDS, "targetMetric": {"name": "accuracy", "atLeast": "0.81"}}
    options = {"privacy": privacy, "evaluation": {"best": best}, "termination": termination}
    status = await run(tmp_path, [SITE] * 3, Improving, **options)

    assert (status["reason"], status["result"]["version"], status["warnings"]) == ("MaxRoundsReached", 4, [])
    assert "may have been reached" in status["message"]
    assert not caveat(status)
    sent = [entries(tmp_path / str(site), "evaluation")[-1]["metrics"] for site in range(3)]
    own = [next((each["value"] for each in metrics if each["name"] == "accuracy"), None) for metrics in sent]
    result = values(status["result"])
    if privacy is MASKS:
        assert own == [None, 0.8, 0.65]
        assert result == pytest.approx({"accuracy": 1 - 59 / 300, "loss": 59 / 210})
    else:
        assert own == [None, 0.78, 0.67]
        assert (result["accuracy_at_least"], result["accuracy_at_most"]) == pytest.approx((235 / 300, 244 / 300))
