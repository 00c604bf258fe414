"""Votes on the best version while masked metrics have no total, with a real controller and sessions in this process."""

import json
import sqlite3
from contextlib import closing

import numpy as np
import pytest
from safetensors.numpy import save_file
from sklearn.datasets import make_classification
from sklearn.metrics import log_loss

from metisfl.secure_aggregation.roster import alias_of
from metisfl.sites.record import Record
from metisfl_controller.conductor.tables.sums.attempt import MaskedAttempt
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.privacy.metric_totals import MetricTotals
from tests.support.masked_runs import ALLOWING, BY_LOSS, Steepening, loss, run, warnings_of
from tests.support.site_policies import entries

VOTING = ALLOWING | {"maskedVotes": True}


def away(learner, rounds):
    """Return a class whose sites have no metrics in these rounds, which is an absence for totals and votes."""

    class Away(learner):
        trained = 0

        def train(self, weights, task):
            self.trained = task.round
            return super().train(weights, task)

        def evaluate(self, weights):
            return Evaluation(1, {}) if self.trained in rounds.get(self.site, ()) else super().evaluate(weights)

    return Away


def preferred(sites, versions):
    """The version that remains if each one replaces the best so far when most of these sites prefer it."""
    best, *later = versions
    for version in later:
        if sum(np.sign(loss(best, site) - loss(version, site)) for site in sites) > 0:
            best = version
    return best


async def test_the_other_sites_choose_the_result_and_end_the_plateau_after_a_departure(tmp_path):
    termination = {"maxRounds": 20, "plateau": {**BY_LOSS, "rounds": 2}}
    status, metrics = await run(tmp_path, [VOTING] * 4, away(Steepening, {3: range(2, 99)}), termination=termination)

    best = preferred([0, 1, 2], range(1, 20))
    assert best > 2
    assert (status["reason"], status["globalModel"]["version"]) == ("Plateau", best + 2)
    assert (status["best"]["version"], status["best"]["metric"], status["best"]["voters"]) == (best, "votes", 3)
    assert status["best"]["remark"].endswith(f"of 3 sites find its loss better than version {best - 1}'s")
    assert (status["result"]["version"], status["result"].get("metrics", [])) == (best, [])
    assert metrics["loss"].keys() == {0, 1}
    ((key, message),) = warnings_of(status).items()
    assert (key, "the sites that are present vote" in message) == (("PooledMetricsIncomplete", "site-3"), True)
    assert [entry["modelVersion"] for entry in entries(tmp_path / "0", "vote")] == list(range(2, best + 3))
    assert len(entries(tmp_path / "0", "maskedVote")) == best + 1


@pytest.mark.parametrize("back_in", [9, 12], ids=["during the run", "at the end"])
async def test_the_result_gets_its_total_when_all_sites_are_back(tmp_path, back_in):
    learner = away(Steepening, {3: range(2, back_in)})
    status, metrics = await run(tmp_path, [VOTING] * 4, learner, rounds=12, evaluation={"best": BY_LOSS})

    best = preferred([0, 1, 2], range(1, 9))
    assert metrics["loss"] == pytest.approx({v: loss(v, 0, 1, 2, 3) for v in (0, 1, best, *range(back_in, 13))})
    assert [status["best"].get(field) for field in ("version", "metric", "voters", "remark")] == [
        best,
        "loss",
        None,
        None,
    ]
    assert status["best"]["value"] == pytest.approx(loss(best, 0, 1, 2, 3))
    assert {metric["name"] for metric in status["result"]["metrics"]} == {"loss", "auc"}
    assert {reason for reason, _ in warnings_of(status)} == {"PooledMetricsIncomplete"}


@pytest.mark.parametrize("voters", [0, 2])
async def test_without_enough_voters_the_result_says_among_which_versions_it_is_the_best(tmp_path, voters):
    policies = [*[VOTING] * voters, *[ALLOWING] * (4 - voters)]
    learner = away(Steepening, {3: range(3, 99)})
    status, _ = await run(tmp_path, policies, learner, rounds=5, evaluation={"best": BY_LOSS})

    assert status["best"]["version"] == 2
    assert status["best"]["remark"] == "best of the 2 versions that have metrics, and the last one may be better"
    assert "maskedVotes" in warnings_of(status)["BestVersionMissing", "site-3"]
    assert not entries(tmp_path / "0", "vote")


async def test_the_votes_go_on_after_a_restart_of_the_controller_and_of_the_sites(tmp_path):
    learner = away(Steepening, {3: range(2, 99)})
    await run(tmp_path, [VOTING] * 4, learner, rounds=3, evaluation={"best": BY_LOSS})
    with closing(sqlite3.connect(tmp_path / "state/history.sqlite")) as history, history:
        history.execute("UPDATE federation SET state = '', completed_at = NULL, published_version = NULL")

    class Absent(learner):
        trained = 3

    status, _ = await run(tmp_path, [VOTING] * 4, Absent, rounds=8, evaluation={"best": BY_LOSS})
    assert status["best"]["version"] == preferred([0, 1, 2], range(1, 9)) > 3
    assert "may be better" not in status["best"]["remark"]


async def test_a_late_site_votes(tmp_path):
    learner = away(Steepening, {2: range(3, 99), 3: range(2)})
    status, _ = await run(tmp_path, [VOTING] * 4, learner, rounds=8, evaluation={"best": BY_LOSS})
    assert status["best"]["version"] == preferred([0, 1, 3], range(2, 9)) > 3


@pytest.fixture
def opened(monkeypatch):
    """Every sum that a controller opens, as its question and its learners."""
    sums, total_of_all = [], MaskedAttempt.total_of_all

    async def record(attempt):
        total = await total_of_all(attempt)
        sums.append((json.loads(attempt._question), set(attempt._members), total))
        return total

    monkeypatch.setattr(MaskedAttempt, "total_of_all", record)
    return sums


def recoverable_sites(opened):
    """The sites whose score is a linear combination of the totals, even if all versions had the same scores."""
    sites = sorted(set().union(*(members for _, members, _ in opened)))
    totals = np.array([[site in members for site in sites] for question, members, _ in opened if "sizes" in question])
    rank = np.linalg.matrix_rank
    return [site for site, unit in zip(sites, np.eye(len(sites)), strict=True) if rank([*totals, unit]) == rank(totals)]


def end_study(folder):
    """Only the records of the data sets remain, because each study has state directories of its own."""
    (folder / "state").rename(folder / "first")
    for file in (*folder.glob("*/metric-totals.json"), *folder.glob("*/own-scores.jsonl")):
        file.unlink()


async def second_study(folder, sites, weight, policy=VOTING):
    """Run another federation on the same data sets, from a given model."""
    end_study(folder)
    save_file({"w": np.float32([weight])}, folder / "given.safetensors")
    given = {"from": "File", "file": str(folder / "given.safetensors")}
    return await run(folder, [policy] * sites, rounds=6, evaluation={"best": BY_LOSS}, initialModel=given)


@pytest.mark.parametrize(("first", "second", "version"), [(4, 3, 3), (3, 4, 1)])
async def test_two_studies_of_one_model_reveal_no_score_of_a_site(tmp_path, opened, first, second, version):
    await run(tmp_path, [VOTING] * first, away(Steepening, {3: [3]}), rounds=3, evaluation={"best": BY_LOSS})
    status, metrics = await second_study(tmp_path, second, weight=version / 2)

    assert recoverable_sites(opened) == []
    for question, members, total in opened:
        assert "sizes" in question or (sum(total.wide) <= len(members) and not total.counts.size)
    if second < first:
        assert not metrics
        assert status["best"]["version"] == preferred(range(second), range(version, version + 7)) - version
        ((key, message),) = warnings_of(status).items()
        assert (key, "invite those sites" in message) == (("PooledMetricsIncomplete", ""), True)
    else:
        assert metrics["loss"] == pytest.approx({v: loss(v + version, *range(first)) for v in range(7)})


@pytest.mark.parametrize("unaware", [[3], [2, 3]])
async def test_a_second_study_has_metrics_with_a_new_site_and_with_those_that_missed_the_model(
    tmp_path, opened, unaware
):
    await run(tmp_path, [VOTING] * 4, rounds=2)
    for site in unaware:
        Record(tmp_path / str(site) / "records").totals_file.unlink()
    _, metrics = await second_study(tmp_path, 5, weight=1)

    assert metrics["loss"] == pytest.approx({v: loss(v + 2, 0, 1, 2, 3) for v in range(7)})
    assert recoverable_sites(opened) == []


async def test_a_site_does_not_name_the_sites_of_an_earlier_study(tmp_path, monkeypatch):
    await run(tmp_path, [ALLOWING] * 4, rounds=2)
    sent, hold = [], MetricTotals.hold
    monkeypatch.setattr(MetricTotals, "hold", lambda *arguments: sent.append(hold(*arguments)) or sent[-1])
    totals = len(entries(tmp_path / "0", "total"))

    _, metrics = await second_study(tmp_path, 3, weight=1, policy=ALLOWING)
    assert not metrics
    assert sent
    assert not any(alias_of("site-3") in str(message) for message in sent)
    assert len(entries(tmp_path / "0", "total")) == totals > 0


async def test_a_study_with_the_same_initial_model_only_lacks_the_total_of_that_model(tmp_path):
    await run(tmp_path, [VOTING] * 4, rounds=1)

    class Slower(Steepening):
        def train(self, weights, task):
            return TrainingResult({"w": weights["w"] + 0.125}, 10, batches=1)

    end_study(tmp_path)
    status, metrics = await run(tmp_path, [VOTING] * 3, Slower, rounds=2, evaluation={"best": BY_LOSS})
    assert metrics["loss"] == pytest.approx({v: loss(v / 4, 0, 1, 2) for v in (1, 2)})
    assert (status["warnings"], status["best"]["version"], status["best"].get("remark")) == ([], 2, None)


@pytest.mark.slow
async def test_the_delivered_version_has_nine_tenths_of_the_best_ones_gain(tmp_path):
    """Five sites of different sizes overfit a logistic regression. One joins late, one is away, and one leaves."""
    shares = []
    for seed in range(10):
        x, y = make_classification(1200, 60, n_informative=8, flip_y=0.1, weights=[0.8], random_state=seed)
        chance = np.random.default_rng(seed)
        rows = np.split(np.arange(len(y)), [120, 300, 540, 840])
        for part in rows:
            x[part] += chance.normal(0, 0.3, 60)
        x = np.column_stack([x, np.ones(len(y))])
        models = {}

        def pooled_loss(w, part, x=x, y=y):
            return log_loss(y[part], 1 / (1 + np.exp(-x[part] @ w)), labels=[0, 1])

        class Site(Learner):
            data = x, y, rows, models

            def __init__(self, context):
                super().__init__(context)
                self.site = context.partition.index
                self.own, self.held_out = np.array_split(self.data[2][self.site], 2)
                self.train_examples, self.test_examples = len(self.own), len(self.held_out)

            def initial_weights(self):
                return {"w": np.zeros(61, np.float32)}

            def train(self, weights, task):
                x, y, w = self.data[0][self.own], self.data[1][self.own], weights["w"].copy()
                self.data[3][task.round - 1] = w.copy()
                for _ in range(2):
                    w -= 0.08 * x.T @ (1 / (1 + np.exp(-x @ w)) - y) / len(y)
                return TrainingResult({"w": w}, len(y), batches=2)

            def evaluate(self, weights, pooled_loss=pooled_loss):
                return Evaluation(len(self.held_out), {"loss": pooled_loss(weights["w"], self.held_out)})

        story = {4: range(10), 1: range(4, 20), 2: range(25, 99)}
        folder = tmp_path / str(seed)
        folder.mkdir()
        status, _ = await run(folder, [VOTING] * 5, away(Site, story), rounds=40, evaluation={"best": BY_LOSS})
        held_out = np.concatenate([np.array_split(part, 2)[1] for part in rows])
        with closing(sqlite3.connect(folder / "state/history.sqlite")) as history:
            assert history.execute("SELECT count(*) FROM votes WHERE voters >= 3").fetchone()[0] > 30
        losses = {version: pooled_loss(w, held_out) for version, w in models.items()}
        delivered = losses[min(status["best"]["version"], 39)]
        shares.append((losses[0] - delivered) / (losses[0] - min(losses.values())))
        print(seed, status["best"]["version"], min(losses, key=losses.get), f"{shares[-1]:.3f}", losses[0] - losses[3])
    assert np.mean(shares) >= 0.9
