"""Masks with a codec: updates take 16 bits, and a sum that does not fit never becomes a model."""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.learner_session import LearnerSession
from metisfl_controller.conductor.summation.masking_steps import StepEncoder
from metisfl_learner import Evaluation, Learner, LearnerContext, TrainingResult
from metisfl_learner.privacy.masking import Masks
from tests.integration.sending.masks import MASKS
from tests.integration.sending.sites import Site, assert_same, client_of, run
from tests.support.in_process import controller, federation, learn
from tests.support.kernels import compile_once
from tests.support.masking_sessions import identities
from tests.support.waiting import HANG_SECONDS

compile_once()

PARAMETERS = 100_001
INT4 = {**MASKS, "transport": {"codec": "Int4"}}


def change(site: int) -> np.ndarray:
    return np.random.default_rng(site).normal(0, 1e-3, PARAMETERS).astype(np.float32)


def mean_change(sites: int = 3) -> np.ndarray:
    return np.average([change(site).astype(np.float64) for site in range(sites)], axis=0, weights=range(1, sites + 1))


def scaled(factors: Sequence[float]) -> Any:
    """A learner whose change is multiplied by a factor for each round."""

    class Scaled(Learner):
        test_examples = 1

        def __init__(self, context: LearnerContext) -> None:
            super().__init__(context)
            self.train_examples = 10 * (context.partition.index + 1)
            self.change = change(context.partition.index)

        def initial_weights(self) -> Any:
            return {"w": np.zeros(PARAMETERS, np.float32)}

        def train(self, weights: Any, task: Any) -> TrainingResult:
            return TrainingResult({"w": weights["w"] + factors[task.round - 1] * self.change}, self.train_examples)

        def evaluate(self, weights: Any) -> Evaluation:
            return Evaluation(1, {"mean": float(np.mean(weights["w"]))})

    return Scaled


def bits(rounds: Sequence[dict[str, Any]]) -> list[int]:
    return [round(8 * each["bytesReceived"] / (len(each["contributors"]) * PARAMETERS)) for each in rounds]


def error(found: np.ndarray, expected: np.ndarray) -> float:
    return float(np.linalg.norm(found - expected) / np.linalg.norm(expected))


async def status_after(folder: Path, spec: dict[str, Any], learner: Any, known: Sequence[Any] = (None,) * 3) -> Any:
    async with controller(folder, spec) as addresses, client_of(addresses) as client:
        sites = [learn(addresses["grpc"], site, learner, folder, identities=own) for site, own in enumerate(known)]
        await asyncio.gather(*sites)
        return (await client.get("/v1/federation")).json()


@pytest.mark.parametrize(
    "spec",
    [
        INT4,
        {**INT4, "protocol": {"synchronous": {"overlap": True}}},
        {**INT4, "controller": {"memoryBudget": "1M"}},
        {**MASKS, "transport": {"codec": "Float16"}},
        {**MASKS, "transport": {"codec": "BFloat16"}},
        {**MASKS, "transport": {"codec": "Int8"}},
    ],
    ids=["Int4", "overlap", "mapped files", "Float16", "BFloat16", "Int8"],
)
async def test_updates_take_sixteen_bits_from_the_second_round_on(tmp_path: Path, spec: dict[str, Any]) -> None:
    published, rounds = await run(tmp_path, scaled([1, 10, 1]), rounds=3, sites=3, **spec)
    assert bits(rounds) == [32, 16, 16]
    assert error(published["w"], 12 * mean_change()) < 0.01


async def test_int4_sends_a_third_of_the_bytes(tmp_path: Path) -> None:
    _, packed = await run(tmp_path / "packed", scaled([1] * 3), rounds=3, sites=3, **INT4)
    _, plain = await run(tmp_path / "plain", scaled([1] * 3), rounds=3, sites=3, **MASKS)
    assert bits(plain) == [32] * 3
    totals = [rounds[-1]["bytesSent"] + rounds[-1]["bytesReceived"] for rounds in (packed, plain)]
    assert totals[0] / totals[1] < 0.33


async def test_buffers_and_counters_keep_their_format(tmp_path: Path) -> None:
    masked, _ = await run(tmp_path / "masked", Site, rounds=3, sites=3, transport={"codec": "Float16"}, **MASKS)
    clear, _ = await run(tmp_path / "clear", Site, rounds=3, sites=3, transport={"codec": "Float16"})
    assert_same(masked, clear, rtol=0, atol=5e-3)


async def test_deterministic_aggregation_does_not_round_at_random(tmp_path: Path) -> None:
    _, rounds = await run(tmp_path, scaled([1, 1]), sites=3, aggregation={"deterministic": True}, **INT4)
    assert bits(rounds) == [32, 32]


@pytest.mark.parametrize("overlap", [False, True])
async def test_a_round_that_wraps_is_repeated_with_32_bits(tmp_path: Path, overlap: bool) -> None:
    """Afterwards there is more room, so the same jump fits."""
    factors, protocol = [1, 50, 1, 50], {"synchronous": {"overlap": overlap}}
    published, rounds = await run(tmp_path, scaled(factors), rounds=4, sites=3, protocol=protocol, **INT4)
    assert [each["attempts"] for each in rounds] == [1, 2, 1, 1]
    assert bits(rounds) == [32, 32, 16, 16]
    assert error(published["w"], sum(factors) * mean_change()) < 0.02


async def test_learners_with_identity_keys_pack_and_repeat(tmp_path: Path) -> None:
    status = await status_after(tmp_path, federation(3, 3, **INT4), scaled([1, 100, 100]), identities(3))
    assert (status["state"], status["committedRounds"]) == ("Complete", 3)
    (warning,) = [each for each in status["warnings"] if each["reason"] == "RoundRepeated"]
    assert "round 2: the sum of the masked updates grew too much for 16 bits" in warning["message"]


@pytest.mark.usefixtures("without_pauses")
async def test_only_the_same_contributors_repeat_a_wrapped_round(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The controller knows the wrapped sum of four. A sum of three would reveal the update of the fourth."""
    learner, respond, opened = scaled([1, 100]), Masks.respond, []

    def fall_silent_after_the_second_sum(masker: Masks, step: pb.Task) -> Any:
        if opened.count(masker) == 2:
            return None
        opened.extend([masker] * step.masking.HasField("contributors"))
        return respond(masker, step)

    with monkeypatch.context() as patch:
        patch.setattr(Masks, "respond", fall_silent_after_the_second_sum)
        async with controller(tmp_path, federation(4, 2, **INT4)) as addresses, asyncio.TaskGroup() as group:
            sites = [group.create_task(learn(addresses["grpc"], site, learner, tmp_path)) for site in range(4)]
            async with asyncio.timeout(HANG_SECONDS):
                while len(opened) < 7 or (tmp_path / "state" / "masked-sum.safetensors").exists():  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
            for site in sites:
                site.cancel()
    spec = federation(3, 2, **INT4, protocol={"synchronous": {"roundDeadlineSeconds": 1}})
    status = await status_after(tmp_path, spec, learner)
    assert (status["state"], status["committedRounds"]) == ("Failed", 1)
    assert "only the same contributors may repeat it" in status["message"]


async def test_a_faulty_learner_gives_no_version(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its packed sum looks like one that has wrapped, and the repetition shows that it cannot be right."""
    mask, calls = LearnerSession.mask, []

    def faulty(session: LearnerSession, values: np.ndarray, *rest: Any) -> None:
        calls.append(len(values))
        if len(calls) > 3:
            values.fill(2**29)
        mask(session, values, *rest)

    monkeypatch.setattr(LearnerSession, "mask", faulty)
    status = await status_after(tmp_path, federation(3, 2, **INT4), scaled([1, 1]))
    assert (status["state"], status["reason"], status["committedRounds"]) == ("Failed", "SecureAggregationFailed", 1)
    assert [count >= PARAMETERS for count in calls] == [True] * 3 + [False] * 3 + [True] * 3


async def test_learners_with_identity_keys_open_no_sum_of_different_shifts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a smaller shift for one learner, its update would outweigh the others."""
    encode, answer, refusals = StepEncoder.encode, LearnerSession.answer, []

    def other_shift_for_the_first(encoder: StepEncoder, command: Any) -> pb.Task:
        task = encode(encoder, command)
        if task.masking.roster.shifts and task.masking.roster.position == 0:
            task.masking.roster.shifts[0] += 1
        return task

    def watched(session: LearnerSession, *arguments: Any) -> Any:
        try:
            return answer(session, *arguments)
        except SecureAggregationError as refusal:
            refusals.append(str(refusal))
            raise

    monkeypatch.setattr(StepEncoder, "encode", other_shift_for_the_first)
    monkeypatch.setattr(LearnerSession, "answer", watched)
    await status_after(tmp_path, federation(3, 2, **INT4), scaled([1, 1]), identities(3))
    assert ["different contributors, models or settings" in each for each in refusals] == [True] * 3
