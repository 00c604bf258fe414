"""Differential privacy with unit Learner, with a real controller and sessions in this process."""

import asyncio
import json
import re
import sqlite3
from contextlib import closing
from datetime import datetime, timedelta

import numpy as np
import pytest
import safetensors.numpy

from metisfl.differential_privacy.accountant import divergences, epsilon_of
from metisfl_controller.rounds.policies.selection.poisson import Poisson
from metisfl_controller.rounds.policies.selection.policy import Candidate
from metisfl_learner import Evaluation, Learner, TrainingResult
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn

SIZE, LEARNERS = 4000, 6


def central(rounds, probability="0.5", optimizer=None, **settings):
    return federation(
        LEARNERS,
        rounds,
        privacy={"differentialPrivacy": {"unit": "Learner", "epsilon": "3", "clipNorm": "2", **settings}},
        selection={"type": "Poisson", "poisson": {"probability": probability}},
        aggregation={"weighting": "Participants", "serverOptimizer": optimizer or {}},
        controller={"keepVersions": 50},
    )


async def run(folder, document, not_trainable=(), failing=()):
    """The learners that were asked in each round, the changes of the model, and all that the controller shows."""
    asked = {}

    class Pushing(Learner):
        """Moves its own value by 100, far more than the clipping allows."""

        train_examples = test_examples = 10

        def initial_weights(self):
            self.not_trainable = not_trainable
            return {"w": np.ones(SIZE, np.float32), "b": np.ones(1, np.float32)}

        def train(self, weights, task):
            index = self.context.partition.index
            asked.setdefault(task.round, []).append(index)
            if index in failing:
                self.context.warn("Unwell", "this learner has a problem")
                return TrainingResult({**weights, "w": weights["w"] * np.nan}, 10)
            return TrainingResult(
                {**weights, "w": weights["w"] + 100 * (np.arange(SIZE, dtype="f4") == index).astype("f4")}, 1 + index
            )

        def evaluate(self, weights):
            return Evaluation(10, {"size": 1.0})

    async with controller(folder, document) as addresses, plain_client(trust_env=False) as http:
        await asyncio.gather(*(learn(addresses["grpc"], index, Pushing, folder) for index in range(LEARNERS)))
        paths = ("federation", "rounds", "activities", "evaluations", "models")
        prometheus = (await http.get(f"http://{addresses['http']}/metrics")).text
        shown = {"metrics": prometheus} | {
            path: (await http.get(f"http://{addresses['http']}/v1/{path}")).json() for path in paths
        }
    models = [
        safetensors.numpy.load_file(file)["w"] for file in sorted((folder / "state" / "models").glob("v??????.*"))
    ]
    return asked, np.diff(models or [[]], axis=0), shown


@pytest.mark.parametrize("optimizer", [None, {"type": "Momentum", "momentum": "0", "learningRate": "0.5"}])
async def test_a_version_is_the_clipped_sum_with_noise_over_the_expected_count(tmp_path, optimizer):
    document = central(8, optimizer=optimizer, epsilon="1000000", noiseMultiplier="0.01")
    asked, changes, _ = await run(tmp_path, document, failing=[0])
    assert len(changes) == 8
    for number, change in enumerate(changes, 1):
        sample = asked.get(number, [])
        assert len(sample) == len(set(sample)), "nobody is asked again"
        noise = 3 * change / (0.5 if optimizer else 1) - 2 * np.isin(np.arange(SIZE), list(set(sample) - {0}))
        assert noise.std() == pytest.approx(0.02, rel=0.08)
        assert np.abs(noise).max() < 0.15
    assert abs(np.corrcoef(changes[0][LEARNERS:], changes[1][LEARNERS:])[0, 1]) < 0.11


async def test_no_output_names_a_participant(tmp_path):
    document = central(3, probability="1")
    document["spec"]["output"] = {"url": f"file://{tmp_path}/models"}
    _, _, shown = await run(tmp_path, document, failing=[0])
    status = shown["federation"]
    assert status["privacy"]["epsilon"] == pytest.approx(3, abs=1e-4)
    assert {"TaskFailed", "Unwell"} <= {warning["reason"] for warning in status["warnings"]}
    assert {(each["contributions"], each["message"], each["lastSeen"]) for each in status["learners"]} == {
        (0, "", None)
    }
    assert shown["activities"] == []
    assert {each["lastRound"] for each in status["warnings"] if each["reason"] in ("TaskFailed", "Unwell")} == {0}
    assert {each["version"] for each in shown["evaluations"]} == {3}
    (lineage,) = (file.read_text() for file in (tmp_path / "models").glob("*/lineage.json"))
    with closing(sqlite3.connect(tmp_path / "state" / "history.sqlite")) as history:
        stored = [
            history.execute(f"SELECT * FROM {table}").fetchall() for table in ("participants", "tasks", "warnings")
        ]
    assert "site-" not in json.dumps([shown["rounds"], status["warnings"], lineage, stored])


async def test_no_time_or_size_depends_on_the_sample(tmp_path):
    document = central(4)
    document["spec"]["output"] = {"url": f"file://{tmp_path}/models"}
    _, _, shown = await run(tmp_path, document)
    (lineage,) = (json.loads(file.read_text()) for file in (tmp_path / "models").glob("*/lineage.json"))
    for rounds, versions in ((shown["rounds"], shown["models"]), (lineage["rounds"], lineage["versions"])):
        times = [each[name] for each in rounds for name in ("startedAt", "endedAt")]
        assert len({*times, *(each["createdAt"] for each in versions if each["version"])}) == 1
    with closing(sqlite3.connect(tmp_path / "state" / "history.sqlite")) as history:
        (start,) = history.execute("SELECT started_at FROM federation").fetchone()
        assert {row[2:] for row in history.execute("SELECT * FROM rounds")} == {(start, start, 1, 0, 0, 0, 0, 0)}
    assert (shown["federation"]["bytesSent"], shown["federation"]["bytesReceived"]) == (0, 0)
    assert "metisfl_rounds_committed" in shown["metrics"]
    assert not re.search("metisfl_\\w*(seconds|bytes|uploads_total{[^}]*accepted|staleness)", shown["metrics"])


@pytest.mark.usefixtures("without_pauses")
async def test_a_round_can_last_until_its_deadline_whoever_is_drawn(tmp_path):
    document = central(1, probability="1")
    document["spec"]["selection"]["poisson"]["waitForDeadline"] = True
    document["spec"]["protocol"] = {"synchronous": {"roundDeadlineSeconds": 2}}
    status = (await run(tmp_path, document))[2]["federation"]
    start, end = (datetime.fromisoformat(status[name]) for name in ("startTime", "completionTime"))
    assert (status["state"], end - start >= timedelta(seconds=2)) == ("Complete", True)


@pytest.mark.parametrize("clip_norm", ["0.000000000001e-12", "1e-12"])
async def test_rounding_does_not_replace_a_tiny_noise(tmp_path, clip_norm):
    """The server's step magnifies the mean until the noise is visible."""
    optimizer = {"type": "Momentum", "momentum": "0", "learningRate": "100000000e9"}
    document = central(1, "1", optimizer, epsilon="1000", noiseMultiplier="1", clipNorm=clip_norm)
    _, (change,), _ = await run(tmp_path, document)
    assert change.std() == pytest.approx(1e17 * float(clip_norm) / LEARNERS, rel=0.1, abs=3e-8)
    assert abs(change.mean()) < change.std() + 3e-8


async def test_empty_rounds_have_noise_and_are_charged(tmp_path):
    asked, changes, shown = await run(tmp_path, central(2, probability="1e-12", noiseMultiplier="1"))
    assert (asked, len(changes)) == ({}, 2)
    assert changes.std() == pytest.approx(2 / 6e-12, rel=0.08)
    assert shown["federation"]["privacy"]["epsilon"] > 0


async def test_the_budget_ends_the_run_and_holds_over_a_restart(tmp_path):
    await run(tmp_path, central(2, noiseMultiplier="2"))
    with closing(sqlite3.connect(tmp_path / "state" / "history.sqlite")) as history, history:
        history.execute("UPDATE federation SET state = '', published_version = NULL")
    status = (await run(tmp_path, central(40, noiseMultiplier="2")))[2]["federation"]
    spent = [epsilon_of(divergences(0.5, 2, status["committedRounds"] + more), 1e-5) for more in (0, 1)]
    assert (status["state"], status["reason"]) == ("Complete", "PrivacyBudgetSpent")
    assert status["privacy"]["epsilon"] == pytest.approx(spent[0])
    assert spent[0] <= 3 < spent[1]


async def test_tensors_that_would_get_no_noise_are_refused(tmp_path):
    status = (await run(tmp_path, central(1), not_trainable=["b"]))[2]["federation"]
    assert (status["state"], "must be trainable" in status["message"]) == ("Failed", True)


def test_the_same_round_never_has_the_same_sample():
    ready = [Candidate(f"a-{index}") for index in range(10_000)]
    first, second = (set(Poisson(0.1).select(ready, round=1)) for _ in range(2))
    assert (len(first), len(first & second)) == (pytest.approx(1000, abs=200), pytest.approx(100, abs=65))
