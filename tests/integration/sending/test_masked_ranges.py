"""Masks clip nothing unless the spec sets a range: the model is NumPy's mean, or the run stops and names the field."""

import asyncio
import json
import sqlite3
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from safetensors.numpy import load

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.conductor.summation.masked import MaskedSummation
from metisfl_controller.rounds.training.masked.messages import AskForShares
from metisfl_learner import Evaluation, Learner, LearnerContext, TrainingResult
from metisfl_learner.privacy.masking import Masks
from tests.support.controller_rest import MASKS, get
from tests.support.in_process import controller, federation, learn
from tests.support.kernels import compile_once
from tests.support.masking_sessions import identities
from tests.support.waiting import HANG_SECONDS

compile_once()

EXAMPLES = (10, 20, 30)
PARAMETERS = 1000


def change(site: int, largest: float) -> np.ndarray:
    """Only site 1 has changes of up to `largest`, and only in the first half of the model."""
    values = np.random.default_rng(site).uniform(-0.1, 0.1, PARAMETERS)
    if site == 1:
        values[: PARAMETERS // 2] *= 10 * largest
    return values


def mean(largest: float) -> np.ndarray:
    return np.average([change(site, largest) for site in range(3)], axis=0, weights=EXAMPLES)


def sites(largest: Sequence[float]) -> Any:
    """A learner class whose largest change in round r is about `largest[r - 1]`."""

    class Site(Learner):
        test_examples = 1
        trainings: Counter[tuple[int, int]] = Counter()

        def __init__(self, context: LearnerContext) -> None:
            super().__init__(context)
            self.site = context.partition.index
            self.train_examples = EXAMPLES[self.site]

        def initial_weights(self) -> Any:
            return {"w": np.zeros(PARAMETERS)}

        def train(self, weights: Any, task: Any) -> TrainingResult:
            self.trainings[self.site, task.round] += 1
            trained = weights["w"] + change(self.site, largest[task.round - 1])
            return TrainingResult({"w": trained}, self.train_examples, batches=4)

        def evaluate(self, weights: Any) -> Evaluation:
            return Evaluation(1, {"mean": float(weights["w"].mean())})

    return Site


async def run(
    folder: Path, site_class: Any, rounds: int, options: Sequence[dict[str, Any]] = ({}, {}, {}), **spec: Any
) -> tuple[dict[str, Any], list[np.ndarray]]:
    """Run or continue a federation. Return its final status and all versions. `options` are those of the sites."""
    document = federation(3, rounds, **{**MASKS, "controller": {"keepVersions": 10}, **spec})
    async with controller(folder, document, METISFL_CONTINUE_BEFORE=str(time.time())) as addresses:
        await asyncio.gather(*(learn(addresses["grpc"], n, site_class, folder, **options[n]) for n in range(3)))
        status = (await get(addresses, "/v1/federation")).json()
        versions = [await get(addresses, f"/v1/models/{n}") for n in range(status["committedRounds"] + 1)]
    return status, [load(version.content)["w"] for version in versions]


@pytest.fixture
def opened_ranges(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The range of the session each time that a learner is asked to help unmask a sum."""
    respond, ranges, opened = Masks.respond, {}, []

    def record(masker: Masks, step: pb.Task) -> Any:
        if step.masking.HasField("roster"):
            ranges[step.task_id] = step.masking.roster.clipping_range
        if step.masking.HasField("contributors"):
            opened.append(ranges[step.task_id])
        return respond(masker, step)

    monkeypatch.setattr(Masks, "respond", record)
    return opened


@pytest.mark.parametrize(
    "spec",
    [{}, {"aggregation": {"rule": "FedNova"}}, {"aggregation": {"deterministic": True}}],
    ids=["FedAvg", "FedNova", "deterministic"],
)
async def test_each_round_has_the_smallest_range_that_fits(
    tmp_path: Path, opened_ranges: list[float], spec: dict[str, Any]
) -> None:
    largest = [100_000, 1, 1000]
    site_class = sites(largest)
    status, versions = await run(tmp_path, site_class, 3, **spec)

    assert (status["state"], status["warnings"]) == ("Complete", [])
    for step, size, error in zip(np.diff(versions, axis=0), largest, [5e-3, 1e-7, 2e-5], strict=True):
        np.testing.assert_allclose(step, mean(size), rtol=0, atol=error)
    assert opened_ranges == [524288] * 3 + [8] * 3 + [2048] * 3
    assert set(site_class.trainings.values()) == {1}


async def test_a_wide_round_between_packed_ones(tmp_path: Path) -> None:
    largest = [1, 1, 1000, 1, 1]
    status, versions = await run(tmp_path, sites(largest), 5, transport={"codec": "BFloat16"})
    assert (status["state"], status["warnings"]) == ("Complete", [])
    for step, size in zip(np.diff(versions, axis=0), largest, strict=True):
        np.testing.assert_allclose(step, mean(size), rtol=0, atol=2e-3)


async def test_an_update_that_fits_after_clipping_its_norm_needs_no_wider_range(
    tmp_path: Path, opened_ranges: list[float]
) -> None:
    _, versions = await run(tmp_path, sites([1000]), 1, aggregation={"clipNorm": "1"})
    directions = [change(site, 1000) / np.linalg.norm(change(site, 1000)) for site in range(3)]
    np.testing.assert_allclose(versions[1], np.average(directions, axis=0, weights=EXAMPLES), rtol=0, atol=1e-7)
    assert set(opened_ranges) == {8}


async def test_learners_with_identity_keys_widen_the_range(tmp_path: Path) -> None:
    _, versions = await run(tmp_path, sites([1000]), 1, [{"identities": own} for own in identities(3)])
    np.testing.assert_allclose(versions[1], mean(1000), rtol=0, atol=1e-5)


async def test_a_run_stops_beyond_the_widest_range_and_goes_on_with_a_range_of_its_own(
    tmp_path: Path, opened_ranges: list[float]
) -> None:
    site_class = sites([1, 1e6])
    status, _ = await run(tmp_path, site_class, 2)
    assert (status["state"], status["reason"], status["committedRounds"]) == ("Failed", "SecureAggregationFailed", 1)
    assert "site-1 changed by more than 524288" in status["message"]
    assert "clippingRange" in status["message"]
    assert opened_ranges == [8] * 3

    privacy = {"secureAggregation": {"clippingRange": "2000000"}}
    status, versions = await run(tmp_path, site_class, 2, privacy=privacy)
    assert status["state"] == "Complete"
    np.testing.assert_allclose(versions[2], mean(1) + mean(1e6), rtol=0, atol=0.01)


@pytest.mark.usefixtures("without_pauses")
async def test_a_restarted_controller_opens_a_stored_sum_with_its_range(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    site_class, stored = sites([1000]), asyncio.Event()
    execute = MaskedSummation.execute

    def never_ask(summation: MaskedSummation, command: Any) -> None:
        if isinstance(command, AskForShares):
            stored.set()
        else:
            execute(summation, command)

    monkeypatch.setattr(MaskedSummation, "execute", never_ask)
    document = federation(3, 1, **MASKS)
    async with asyncio.TaskGroup() as group:
        async with controller(tmp_path, document) as addresses:
            learners = [group.create_task(learn(addresses["grpc"], n, site_class, tmp_path)) for n in range(3)]
            await asyncio.wait_for(stored.wait(), HANG_SECONDS)
        monkeypatch.setattr(MaskedSummation, "execute", execute)
        async with controller(tmp_path, document, METISFL_GRPC_ADDRESS=addresses["grpc"]) as addresses:
            await asyncio.gather(*learners)
            model = load((await get(addresses, "/v1/models/1")).content)["w"]
    np.testing.assert_allclose(model, mean(1000), rtol=0, atol=1e-5)
    assert set(site_class.trainings.values()) == {1}


async def test_a_run_that_began_with_the_earlier_default_keeps_it(tmp_path: Path) -> None:
    site_class = sites([1, 1000])
    await run(tmp_path, site_class, 1, privacy={"secureAggregation": {"clippingRange": "8"}})
    status, versions = await run(tmp_path, site_class, 2)

    clipped = [np.clip(change(site, 1000), -8, 8) for site in range(3)]
    np.testing.assert_allclose(versions[2] - versions[1], np.average(clipped, axis=0, weights=EXAMPLES), atol=1e-7)
    assert [warning["reason"] for warning in status["warnings"]] == ["ValuesClipped"]
    with closing(sqlite3.connect(tmp_path / "state" / "history.sqlite")) as history:
        (privacy,) = history.execute("SELECT value FROM fixed_fields WHERE path = 'privacy'").fetchone()
    assert json.loads(privacy)["secureAggregation"]["clippingRange"] == "8"
