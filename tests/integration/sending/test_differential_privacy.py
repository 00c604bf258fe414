"""Differential privacy for each example, with real controllers and sessions in this process."""

import asyncio
import json
import sqlite3
from contextlib import closing

import numpy as np
import pytest
import safetensors.numpy

from metisfl.differential_privacy.accountant import divergences, epsilon_of
from metisfl.federation.fixed_fields import FixedFieldsError, check_adopted, fixed_values
from metisfl.spec import parse_federation
from metisfl_learner import TrainingResult
from metisfl_learner.exits import FatalError
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn
from tests.support.noisy_learners import SIZE, Noisy, private, run
from tests.support.steppers import running


def epsilon(noise, rounds):
    return epsilon_of(divergences(0.25, noise, 4 * rounds), 1e-5)


@pytest.mark.parametrize("masks", [False, True])
async def test_the_model_has_the_noise_that_the_reported_epsilon_needs(tmp_path, masks):
    document = federation(3, 3, **private(), output={"url": f"file://{tmp_path}/models"})
    if masks:
        document["spec"]["privacy"]["secureAggregation"] = {"clippingRange": "100"}
    status, rounds, metrics = await run(tmp_path, document, [Noisy] * 3)
    assert (status["reason"], status["privacy"]["epsilon"]) == ("MaxRoundsReached", pytest.approx(3, abs=1e-4))
    # Each version is the mean of three sums of four draws.
    noise = status["metrics"][0]["value"] / 2
    assert epsilon(noise * 1.07, 3) < 3 < epsilon(noise * 0.93, 3)
    lowest, highest = status["privacy"]["noiseMultipliers"]
    assert epsilon(highest * 1.001, 3) < 3 < epsilon(lowest * 0.999, 3)
    assert highest == pytest.approx(lowest, rel=0.01)
    assert "secret" not in json.dumps(rounds)
    assert 'metisfl_privacy_epsilon{federation="test",kind="spent"} 2.99' in metrics
    (lineage,) = (json.loads(file.read_text()) for file in (tmp_path / "models").glob("*/lineage.json"))
    spent = [version.get("epsilon", 0) for version in lineage["versions"]]
    assert 0 == spent[0] < spent[1] < spent[2] < spent[3] == status["privacy"]["epsilon"]
    assert lineage["rounds"][0]["contributors"]["site-0"]["examples"] == 40


@pytest.mark.parametrize("protocol", ["Synchronous", "Asynchronous"])
async def test_a_run_ends_before_it_exceeds_its_budget(tmp_path, protocol):
    status, _, _ = await run(tmp_path, federation(1, 50, **private(noiseMultiplier="2"), protocol={"type": protocol}))
    done = status["committedRounds"]
    assert (status["state"], status["reason"], status["warnings"]) == ("Complete", "PrivacyBudgetSpent", [])
    assert status["privacy"]["epsilon"] == pytest.approx(epsilon(2, done))
    assert epsilon(2, done) <= 3 < epsilon(2, done + 1)


async def test_a_budget_that_allows_no_round_is_a_failure(tmp_path):
    status, _, _ = await run(tmp_path, federation(1, 5, **private(noiseMultiplier="0.3")))
    assert (status["state"], status["reason"]) == ("Failed", "PrivacyBudgetSpent")


async def test_a_training_that_fails_is_charged_and_its_error_stays_at_the_site(tmp_path):
    class Failing(Noisy):
        failed = False

        def train(self, weights, task):
            if task.round == 2 and not self.failed:
                self.failed = True
                raise ValueError("the row of a patient")
            return super().train(weights, task)

    async with controller(tmp_path, federation(1, 2, **private(noiseMultiplier="3"))) as addresses:
        await learn(addresses["grpc"], 0, Failing, tmp_path, share_errors=True)
        async with plain_client(trust_env=False) as http:
            status = await http.get(f"http://{addresses['http']}/v1/federation")
    assert status.json()["privacy"]["epsilon"] == pytest.approx(epsilon(3, 3))
    assert ("ValueError" in status.text, "patient" in status.text) == (True, False)


async def test_learners_with_new_volumes_continue_from_what_the_history_says(tmp_path):
    document = federation(1, 2, **private(noiseMultiplier="3"))
    await run(tmp_path, document, states=tmp_path / "lost")
    with closing(sqlite3.connect(tmp_path / "state" / "history.sqlite")) as history, history:
        history.execute("UPDATE federation SET state = '', published_version = NULL")
    document["spec"]["termination"]["maxRounds"] = 3
    status, _, _ = await run(tmp_path, document, states=tmp_path / "new")
    assert (status["committedRounds"], status["privacy"]["epsilon"]) == (3, pytest.approx(epsilon(3, 3)))
    with pytest.raises(FixedFieldsError, match=r"trained with privacy\.differentialPrivacy"):
        check_adopted(fixed_values(parse_federation(document)), parse_federation(federation(1, 3)))


async def test_a_trained_model_is_not_sent_as_the_initial_one(tmp_path):
    class Asked(Noisy):
        def initial_weights(self):
            self.calls = getattr(self, "calls", -1) + 1
            return {"w": np.full(SIZE, self.calls, np.float32)}

    await run(tmp_path, federation(1, 1, **private()), [Asked])
    assert not safetensors.numpy.load_file(tmp_path / "state" / "models" / "v000000.safetensors")["w"].any()


class Ignorant(Noisy):
    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + len(list(task.batches(40)))}, 40)


class Counting(Noisy):
    not_trainable = ("w",)


@pytest.mark.parametrize(("kind", "problem"), [(Ignorant, "did not add task.privacy"), (Counting, "not trainable")])
async def test_a_result_without_noise_is_not_sent(tmp_path, kind, problem):
    with pytest.raises(FatalError, match=problem):
        await run(tmp_path, federation(1, 1, **private()), [kind])


@pytest.mark.parametrize(
    ("noise", "reason"), [({}, "MaxRoundsReached"), ({"noiseMultiplier": "2"}, "PrivacyBudgetSpent")]
)
async def test_the_budget_holds_behind_an_aggregator(tmp_path, noise, reason):
    class Larger(Noisy):
        def train(self, weights, task):
            for _ in task.batches(self.train_examples):
                task.privacy.noise(SIZE)
            return TrainingResult({"w": weights["w"] + 1}, 1)

    Larger.train_examples = 200
    async with running(tmp_path, [Noisy, Larger], direct=Larger, rounds=8, **private(**noise)) as (root, _, tasks):
        await asyncio.gather(*tasks)
        status = (await root.get("/v1/federation")).json()
    assert (status["state"], status["reason"]) == ("Complete", reason)
    expected = epsilon(2, status["committedRounds"]) if noise else 3
    assert status["privacy"]["epsilon"] == pytest.approx(expected, abs=1e-4)
    _, noise_of_smallest = status["privacy"]["noiseMultipliers"]
    assert epsilon(noise_of_smallest, status["committedRounds"]) == pytest.approx(expected, rel=0.01)
