"""Secure aggregation beside what else a federation can have: the model is that of the same federation in the clear."""

import asyncio
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.learner_session import LearnerSession
from metisfl_learner import Evaluation, Learner, LearnerContext, TrainingResult
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.masking import Masks
from tests.integration.sending.masks import MASKS
from tests.integration.sending.saved_models import saved
from tests.integration.sending.sites import TRAINING, Network, Site, TiedSite, assert_same, client_of, kind, run
from tests.support.in_process import controller, federation, learn
from tests.support.kernels import compile_once
from tests.support.masking_sessions import identities
from tests.support.waiting import HANG_SECONDS

compile_once()

PARAMETERS = 1_000_000

Partial = kind(Site, send=("middle.*", "head.*"))
"""Its base is frozen, and its batch normalisation stays at the site."""


@pytest.mark.parametrize(
    ("learner", "spec"),
    [
        (Partial, {"aggregation": {"rule": "FedStride"}}),
        (Partial, {"aggregation": {"rule": "FedAvg", "serverOptimizer": {"type": "Momentum", "momentum": "0.5"}}}),
        (TiedSite, {"transport": {"compression": {"type": "Zstd"}}}),
        (Partial, {"training": {**TRAINING, "proximalMu": "0.5"}}),
        (Site, {"aggregation": {"rule": "FedNova", "clipNorm": "0.1"}}),
    ],
    ids=["frozen and personal tensors", "server optimiser", "tied tensors", "FedProx", "BatchNorm"],
)
async def test_the_model_is_that_of_updates_in_the_clear(tmp_path: Path, learner: Any, spec: dict[str, Any]) -> None:
    masked, rounds = await run(tmp_path / "masked", learner, sites=3, **spec, **MASKS)
    clear, _ = await run(tmp_path / "clear", learner, sites=3, **spec)
    assert [len(each["contributors"]) for each in rounds] == [3, 3]
    assert_same(masked, clear, rtol=0, atol=2e-6)


class Large(Learner):
    """A million parameters, which each site changes in its own way."""

    test_examples = 1

    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        self.train_examples = 10 * (context.partition.index + 1)
        self.change = change(context.partition.index)

    def initial_weights(self) -> Any:
        return {"w": np.zeros(PARAMETERS, np.float32)}

    def train(self, weights: Any, task: Any) -> TrainingResult:
        return TrainingResult({"w": weights["w"] + self.change}, self.train_examples)

    def evaluate(self, weights: Any) -> Evaluation:
        return Evaluation(1, {"mean": float(np.mean(weights["w"]))})


def change(site: int) -> np.ndarray:
    return np.random.default_rng(site).normal(0, 0.1, PARAMETERS).astype(np.float32)


@pytest.mark.parametrize("budget", ["1M", "1G"])
async def test_a_model_larger_than_the_memory_budget(tmp_path: Path, budget: str) -> None:
    published, _ = await run(tmp_path, Large, rounds=1, sites=3, controller={"memoryBudget": budget}, **MASKS)
    mean = np.average([change(site).astype(np.float64) for site in range(3)], axis=0, weights=[10, 20, 30])
    assert np.abs(published["w"] - mean).max() < 1e-6


@pytest.mark.parametrize("deterministic", [False, True])
async def test_learners_that_know_their_examples_only_after_training_are_weighted_by_them(
    tmp_path: Path, deterministic: bool
) -> None:
    spec = {
        "aggregation": {"deterministic": deterministic},
        "selection": {"type": "RoundRobin", "roundRobin": {"learners": 3}},
    }
    trained = []

    class Unannounced(Large):
        def __init__(self, context: LearnerContext) -> None:
            super().__init__(context)
            self.examples, self.train_examples = self.train_examples, 1

        def train(self, weights: Any, task: Any) -> TrainingResult:
            trained.append(self.examples)
            return TrainingResult({"w": weights["w"] + self.change}, self.examples)

    published, _ = await run(tmp_path, Unannounced, rounds=1, sites=6, capabilities=[None] * 6, **spec, **MASKS)
    mean = np.average([change(site).astype(np.float64) for site in range(3)], axis=0, weights=[10, 20, 30])
    assert np.abs(published["w"] - mean).max() < 1e-6
    assert sorted(trained) == [10, 20, 30], "nobody trains twice"


async def test_semi_synchronous_rounds_give_the_weighted_mean(tmp_path: Path) -> None:
    published, _ = await run(tmp_path, Large, sites=3, protocol={"type": "SemiSynchronous"}, training={}, **MASKS)
    mean = np.average([change(site).astype(np.float64) for site in range(3)], axis=0, weights=[10, 20, 30])
    assert np.abs(published["w"] - 2 * mean).max() < 1e-6


@pytest.mark.usefixtures("without_pauses")
async def test_a_restarted_controller_knows_who_may_repeat_a_round(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Four learners were asked to open their sum. A sum of three of them would reveal the update of the fourth."""
    respond, asked = Masks.respond, set()

    def fail_to_open_and_fall_silent(masker: Masks, step: pb.Task) -> Any:
        if step.masking.HasField("contributors"):
            asked.add(masker)
            raise SecureAggregationError("the keys are gone")
        return None if masker in asked else respond(masker, step)

    with monkeypatch.context() as patch:
        patch.setattr(Masks, "respond", fail_to_open_and_fall_silent)
        async with controller(tmp_path, federation(4, 1, **MASKS)) as addresses, asyncio.TaskGroup() as group:
            sites = [group.create_task(learn(addresses["grpc"], site, Large, tmp_path)) for site in range(4)]
            async with asyncio.timeout(HANG_SECONDS):
                while not asked or (tmp_path / "state" / "masked-sum.safetensors").exists():  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
            for site in sites:
                site.cancel()
    spec = federation(3, 1, **MASKS, protocol={"synchronous": {"roundDeadlineSeconds": 1}})
    async with controller(tmp_path, spec) as addresses, client_of(addresses) as client:
        await asyncio.gather(*(learn(addresses["grpc"], site, Large, tmp_path) for site in range(3)))
        status = (await client.get("/v1/federation")).json()
    assert (status["state"], status["committedRounds"]) == ("Failed", 0)
    assert "site-3" in status["message"]
    assert "only the same contributors may repeat it" in status["message"]


@pytest.mark.parametrize(
    ("step", "faulty", "why"),
    [
        ("mask", lambda real, self, values, *rest: (values.fill(2**29), real(self, values, *rest)), "out of range"),
        ("answer", lambda real, *arguments: dict.fromkeys(real(*arguments), bytes(66)), "one of them is wrong"),
    ],
    ids=["overflow", "wrong shares"],
)
async def test_a_sum_that_cannot_be_right_fails_the_federation_and_gives_no_version(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str, faulty: Any, why: str
) -> None:
    real = getattr(LearnerSession, step)
    monkeypatch.setattr(LearnerSession, step, lambda *arguments: faulty(real, *arguments))
    async with controller(tmp_path, federation(3, 1, **MASKS)) as addresses, client_of(addresses) as client:
        await asyncio.gather(*(learn(addresses["grpc"], site, Large, tmp_path) for site in range(3)))
        status = (await client.get("/v1/federation")).json()
    assert (status["state"], status["reason"], status["committedRounds"]) == ("Failed", "SecureAggregationFailed", 0)
    assert why in status["message"]


async def test_a_given_model_and_the_sites_own_figures(tmp_path: Path) -> None:
    """What each site finds on its own examples is no part of what is masked."""
    personal = dict.fromkeys(name for name in Network().state_dict() if name.startswith("norm"))
    given = saved(tmp_path / "given.safetensors", Network(seed=7), **personal)
    spec = {
        "initialModel": {"from": "File", "file": str(tmp_path / "given.safetensors")},
        "evaluation": {"localBaseline": True},
        **MASKS,
    }
    published, _ = await run(tmp_path, Partial, sites=3, **spec)
    assert_same({"base.weight": published["base.weight"]}, {"base.weight": given["base.weight"]}, rtol=0)
    async with controller(tmp_path, federation(3, 2, **spec)) as addresses, client_of(addresses) as client:
        found = (await client.get("/v1/evaluations")).json()
    assert {each["learner"] for each in found if each["localBaseline"]} == {"site-0", "site-1", "site-2"}


async def test_learners_with_identity_keys_confirm_the_contributors_to_each_other(tmp_path: Path) -> None:
    known, spec = identities(3), federation(3, 2, **MASKS)
    async with controller(tmp_path, spec) as addresses, client_of(addresses) as client:
        async with asyncio.TaskGroup() as group:
            for site, own in enumerate(known):
                folder = tmp_path / "learners"
                group.create_task(learn(addresses["grpc"], site, Partial, folder, identities=own))
        status = (await client.get("/v1/federation")).json()
    assert (status["state"], status["committedRounds"]) == ("Complete", 2)


async def test_a_learner_with_an_identity_key_takes_part_with_those_it_knows_only(tmp_path: Path) -> None:
    known = identities(3)
    async with controller(tmp_path / "clear", federation(3, 1)) as addresses:
        with pytest.raises(FatalError, match="the federation does not mask updates"):
            await learn(addresses["grpc"], 0, Partial, tmp_path / "learners", identities=known[0])
    spec = federation(3, 1, **MASKS)
    async with controller(tmp_path / "masked", spec) as addresses, client_of(addresses) as client:
        async with asyncio.TaskGroup() as group:
            for site, own in enumerate((*known[:2], None)):
                group.create_task(learn(addresses["grpc"], site, Partial, tmp_path / "learners", identities=own))
        status = (await client.get("/v1/federation")).json()
    assert status["state"] == "Failed"
    assert "a learner takes part whose identity key is not known here" in status["message"]
