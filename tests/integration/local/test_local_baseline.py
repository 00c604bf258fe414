"""`evaluation.localBaseline`, with a real controller and real learner sessions."""

import asyncio
from pathlib import Path
from typing import Any

import numpy as np

from metisfl.sites.policy import PolicySpec
from metisfl.sites.settings import SiteSettings
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.privacy.gate import Gate
from tests.support.controller_rest import plain_client
from tests.support.in_process import controller, federation, learn
from tests.support.kernels import compile_once

compile_once()

ROUNDS = 3


class Site(Learner):
    """Its model moves half of the way to a number of this site in each round."""

    train_examples = test_examples = 10

    def initial_weights(self) -> Any:
        return {"w": np.full(4, 8.0, np.float32)}

    @property
    def own(self) -> float:
        return float(4 * self.context.partition.index)

    def train(self, weights: Any, task: Any) -> TrainingResult:
        task.report(0.0)
        return TrainingResult({"w": (weights["w"] + np.float32(self.own)) / 2}, examples=10)

    def evaluate(self, weights: Any) -> Evaluation:
        return Evaluation(10, {"error": abs(float(weights["w"][0]) - self.own)})


async def test_each_site_is_shown_beside_a_model_of_its_own(tmp_path: Path) -> None:
    document = federation(2, ROUNDS, evaluation={"localBaseline": True})
    async with controller(tmp_path, document) as addresses:
        await asyncio.gather(*(learn(addresses["grpc"], ordinal, Site, tmp_path) for ordinal in range(2)))
        async with plain_client(base_url=f"http://{addresses['http']}") as client:
            found = (await client.get("/v1/evaluations")).json()
    assert {(each["version"], each["learner"]): (each["metrics"], each["localBaseline"]) for each in found} == {
        (version, f"site-{site}"): (
            # All tend to the mean of the sites' numbers, 2; each alone tends to its own.
            {"error": abs(2 + (8 - 2) / 2**version - 4 * site)},
            {"error": (8 - 4 * site) / 2**version} if version else {},
        )
        for version in range(ROUNDS + 1)
        for site in range(2)
    }


class Overfitting(Site):
    """Site 0's own model passes the best value, 2, in round 2. The joint model approaches it."""

    def evaluate(self, weights: Any) -> Evaluation:
        return Evaluation(10, {"loss": abs(float(weights["w"][0]) - 2)})


async def test_a_baseline_counts_at_its_own_best_round_and_a_silent_site_sees_its_own(
    tmp_path: Path, caplog: Any
) -> None:
    caplog.set_level("INFO")
    (tmp_path / "1").mkdir()
    silent = Gate(SiteSettings(PolicySpec(metrics=[], plain_updates=True), is_external=True), state_dir=tmp_path / "1")
    async with controller(tmp_path, federation(2, ROUNDS, evaluation={"localBaseline": True})) as addresses:
        gates = enumerate([None, silent])
        await asyncio.gather(
            *(learn(addresses["grpc"], site, Overfitting, tmp_path, gate=gate) for site, gate in gates)
        )
        async with plain_client(base_url=f"http://{addresses['http']}") as client:
            *_, reporting, withholding = (await client.get("/v1/evaluations")).json()
    assert (reporting["localBaseline"], reporting["bestBaseline"], reporting["bestBaselineRound"]) == (
        {"loss": 1},
        {"loss": 0},
        2,
    )
    assert withholding["metrics"] == withholding["localBaseline"] == {}
    assert "on your 10 held-out examples: loss 0.75 together (version 3), 2.5 alone (round 3)" in caplog.text
    assert "still improved its loss at the end" in caplog.text
