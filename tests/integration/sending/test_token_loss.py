"""A loss over tokens is that of all sites' tokens, with a real controller and real sessions in this process."""

import asyncio
from dataclasses import replace

import numpy as np
import pytest
from sklearn.metrics import log_loss

from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.pooling import PooledMetrics
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.ledger import Ledger
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn
from tests.support.site_policies import entries
from tests.support.steppers import running, stepper

EXAMPLES = 20
TOKENS = (40, 40, 400)
RIGHT = ((0.5, 0.5, 0.5), (0.9, 0.9, 0.4), (0.5, 0.5, 0.7), (0.6, 0.6, 0.5))
"""The probability that each version gives to each site's tokens. Version 1 suits the short answers, and 2 the long."""
MASKED = {"secureAggregation": {"type": "Masks", "metrics": "Masked"}}
PLAIN = {"secureAggregation": {"type": "None"}}


def loss(version, *sites):
    probabilities = np.concatenate([np.full(TOKENS[site], RIGHT[version][site]) for site in sites])
    return log_loss(np.ones(len(probabilities)), probabilities, labels=[0, 1])


def by_examples(version):
    return np.mean([loss(version, site) for site in range(3)])


class WithoutTokens(Learner):
    """Reports as release 0.11.0 does."""

    train_examples = test_examples = EXAMPLES

    def initial_weights(self):
        return {"w": np.zeros(1, np.float32)}

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + 0.25}, EXAMPLES, batches=1)

    def evaluate(self, weights):
        return Evaluation(EXAMPLES, {"loss": loss(round(4 * float(weights["w"][0])), self.context.partition.index)})


class WithTokens(WithoutTokens):
    def evaluate(self, weights):
        tokens = TOKENS[self.context.partition.index]
        return Evaluation(EXAMPLES, super().evaluate(weights).metrics, metric_tokens={"loss": tokens})


def from_version_2(later, earlier):
    class Changing(WithoutTokens):
        def evaluate(self, weights):
            learner = later if weights["w"][0] > 0.4 else earlier
            metrics = super().evaluate(weights).metrics
            tokens = {"loss": TOKENS[self.context.partition.index]} if learner is WithTokens else {}
            return Evaluation(EXAMPLES, metrics, metric_tokens=tokens)

    return Changing


async def run(folder, learners, privacy=PLAIN, last_site=None, rounds=3, **variables):
    """Return the status, and the loss of each trained version."""
    best = {"metric": "loss", "goal": "Minimise"}
    study = federation(3, rounds, privacy=privacy, evaluation={"best": best})
    settings = [SiteSettings(), SiteSettings(), last_site or SiteSettings()]
    async with controller(folder, study, **variables) as addresses, plain_client(trust_env=False) as client:
        gates = [Gate(settings[i], Ledger(folder / str(i)), state_dir=folder / str(i)) for i in range(3)]
        await asyncio.gather(*(learn(addresses["grpc"], i, learners[i], folder, gate=gates[i]) for i in range(3)))
        status = (await client.get(f"http://{addresses['http']}/v1/federation")).json()
        committed = (await client.get(f"http://{addresses['http']}/v1/rounds")).json()
    assert status["state"] == "Complete", status["message"]
    metrics = [metric for each in committed for metric in each["metrics"]]
    return status, {metric["version"]: metric["value"] for metric in metrics if metric["name"] == "loss"}


def caveat_kinds(status):
    return [caveat["kind"] for caveat in status["caveats"]]


@pytest.mark.parametrize("privacy", [PLAIN, MASKED], ids=["plain", "masked"])
async def test_the_loss_of_all_tokens_chooses_the_result(tmp_path, privacy):
    status, losses = await run(tmp_path, [WithTokens] * 3, privacy)
    assert losses == pytest.approx({version: loss(version, 0, 1, 2) for version in (1, 2, 3)})
    assert status["result"]["version"] == 2
    assert status["result"]["metrics"][0]["tokens"] == sum(TOKENS)
    assert not status["warnings"]
    assert not status["caveats"]

    sent = [entry.get("tokens") for entry in entries(tmp_path / "2", "evaluation")]
    assert sent == [None if privacy is MASKED else {"loss": "400"}] * 4


@pytest.mark.parametrize("privacy", [PLAIN, MASKED], ids=["plain", "masked"])
async def test_a_site_without_a_number_of_tokens_keeps_the_weighting_by_examples(tmp_path, privacy):
    upgraded = from_version_2(WithTokens, earlier=WithoutTokens)
    status, losses = await run(tmp_path, [WithTokens, WithTokens, upgraded], privacy)
    assert losses == pytest.approx({version: by_examples(version) for version in (1, 2, 3)})
    assert status["result"]["version"] == 1
    assert caveat_kinds(status) == ["WeightedByExamples"]


async def test_the_result_has_the_perplexity_of_version_0_after_its_file_is_gone(tmp_path):
    class LanguageModel(WithTokens):
        def evaluate(self, weights):
            evaluation = super().evaluate(weights)
            tokens = evaluation.metric_tokens["loss"]
            pooled = PooledMetrics(["perplexity"])
            pooled.add_cross_entropy(evaluation.metrics["loss"] * tokens, tokens)
            return replace(evaluation, sums=pooled.sums)

    status, _ = await run(tmp_path, [LanguageModel] * 3, MASKED)
    (perplexity,) = [metric for metric in status["result"]["metrics"] if metric["name"] == "perplexity"]
    assert (perplexity["before"], perplexity["value"]) == pytest.approx((2, np.exp(loss(2, 0, 1, 2))))


async def test_a_continued_study_keeps_its_weighting(tmp_path):
    await run(tmp_path, [WithoutTokens] * 3, rounds=1)
    status, losses = await run(tmp_path, [WithTokens] * 3, METISFL_CONTINUE_BEFORE="4000000000")
    assert losses == pytest.approx({version: by_examples(version) for version in (1, 2, 3)})
    assert status["result"]["version"] == 1


async def test_versions_with_different_weightings_are_not_compared(tmp_path):
    """By tokens, version 1 has a higher loss than the later ones have by examples. It is still the best by examples."""
    downgraded = from_version_2(WithoutTokens, earlier=WithTokens)
    status, losses = await run(tmp_path, [WithTokens, WithTokens, downgraded])
    assert status["result"]["version"] == 1
    assert losses[1] == pytest.approx(by_examples(1))
    assert caveat_kinds(status) == ["WeightedByExamples"]


@pytest.mark.parametrize(
    ("privacy", "site", "is_sent"),
    [
        (PLAIN, SiteSettings(share_sums=False), False),
        (PLAIN, SiteSettings(policy=PolicySpec(metrics=["loss"])), False),
        (MASKED, SiteSettings(policy=PolicySpec(metrics=[], masked_metrics=["loss"])), False),
        (MASKED, SiteSettings(policy=PolicySpec(metrics=["loss"], masked_metrics=["perplexity"])), True),
    ],
)
async def test_the_number_of_tokens_leaves_only_where_perplexity_may(tmp_path, privacy, site, is_sent):
    status, losses = await run(tmp_path, [WithTokens] * 3, privacy, site, rounds=1)
    assert losses[1] == pytest.approx(loss(1, 0, 1, 2) if is_sent else by_examples(1))
    assert ("WeightedByExamples" in caveat_kinds(status)) != is_sent
    assert all(entry.get("tokens") in (None, {"loss": "0"}) for entry in entries(tmp_path / "2", "evaluation"))


@pytest.mark.parametrize("sends_tokens", [True, False])
async def test_an_aggregator_passes_on_the_tokens_of_its_group(tmp_path, sends_tokens):
    def site(number):
        tokens = {"loss": TOKENS[number]} if sends_tokens or number else {}
        return stepper(evaluate=lambda *_: Evaluation(EXAMPLES, {"loss": loss(1, number)}, metric_tokens=tokens))

    async with running(tmp_path, [site(0), site(2)], site(1), rounds=1) as (root, _, tasks):
        await asyncio.gather(*tasks)
        status = (await root.get("/v1/federation")).json()
    assert status["metrics"][0]["value"] == pytest.approx(loss(1, 0, 1, 2) if sends_tokens else by_examples(1))
    assert ("WeightedByExamples" in caveat_kinds(status)) != sends_tokens
