"""Masked updates, made by the learner's own code, lead to the same model as updates in the clear."""

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import numpy as np
import pytest

from metisfl.federation.terms import secure_aggregation_of, transport_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.schemes import Scheme
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.masks import Mask
from metisfl.secure_aggregation.roster import Announcement, Roster
from metisfl.secure_aggregation.unmasking import Unmasking
from metisfl.secure_aggregation.weights import relative_weight
from metisfl.spec import parse_federation
from metisfl.wire.layout import Buffer, Layout, aligned_zeros
from metisfl.wire.transport import Transport
from metisfl_controller.aggregation.masked import MaskedMean, Summand
from metisfl_controller.aggregation.registry import masked_rule_of, rule_of
from metisfl_controller.aggregation.rule import RuleContext, Staged
from metisfl_learner.privacy.masking import Masks
from metisfl_learner.updates.encoder import Stores, UpdateEncoder
from metisfl_learner.updates.results import Result

pytestmark = pytest.mark.usefixtures("kernels")

EXAMPLES, STEPS = (10, 25, 40, 33), (3, 7, 5, 1)
LEARNERS = range(len(EXAMPLES))
MASKED = Transport(scheme=Scheme.MASKS)


def arrays(seed: int, around: float = 0.0) -> dict[str, np.ndarray]:
    rng = np.random.default_rng(seed)
    return {
        "w": (around + rng.normal(0, 0.3, (301, 7))).astype(np.float32),
        "double": around + rng.normal(0, 0.3, 5),
        "variance": (10.0 ** rng.uniform(-8, 12, 40)).astype(np.float32),
        "mean": rng.normal(0, 1e4, 6),
        "batches": rng.integers(-(10**9), 10**9, 3),
        "flags": np.array([True, False, seed == 3]),
        "b": (around + rng.normal(0, 0.3, 9)).astype(np.float32),
    }


LAYOUT = Layout.of(arrays(0), frozen=("variance", "mean"))
BASE = LAYOUT.pack(arrays(0))
TRAINED = [LAYOUT.pack(arrays(1 + k)) for k in LEARNERS]


def spec_of(**aggregation: Any) -> Any:
    return parse_federation(
        {
            "apiVersion": "metisfl.dev/v1alpha1",
            "kind": "Federation",
            "metadata": {"name": "sample"},
            "spec": {
                "learner": {"entrypoint": "m:C"},
                "learnerGroups": [{"name": "a", "replicas": len(EXAMPLES)}],
                "aggregation": aggregation,
                "privacy": {"secureAggregation": {"minContributors": 3}},
            },
        }
    ).spec


def largest(spec: Any) -> int:
    """How many examples count fully."""
    return 1 if spec.aggregation.weighting == "Participants" else max(EXAMPLES)


async def masked_uploads(spec: Any, lost: set[int]) -> tuple[list[Buffer], list[Mask]]:
    """What the learners send that are not lost, and what removes the masks from the sum."""
    encoder = UpdateEncoder(transport_of(spec), LAYOUT, Stores())
    maskers = [Masks(secure_aggregation_of(spec), 2, Mock()) for _ in LEARNERS]
    keys = [masker.begin("t").masking.keys for masker in maskers]
    shares = []
    for position, masker in enumerate(maskers):
        roster = pb.Roster(
            session="s", members=keys, position=position, min_contributors=3, largest_examples=largest(spec)
        )
        shares.append(
            {
                s.position: s.content
                for s in masker.respond(
                    pb.Task(task_id="t", masking=pb.MaskingStep(roster=roster))
                ).masking.shares.shares
            }
        )
    for position, masker in enumerate(maskers):
        received = [pb.Share(position=i, content=sent[position]) for i, sent in enumerate(shares) if i != position]
        assert masker.respond(pb.Task(task_id="t", masking=pb.MaskingStep(shares=pb.Shares(shares=received)))) is None
    contributors = sorted(set(LEARNERS) - lost)
    contents = []
    for k in contributors:
        report = pb.TrainingReport(examples=EXAMPLES[k], batches=STEPS[k])
        result = Result("t", 0, 1, encoder.trained("t", TRAINED[k].copy(), BASE), report)
        sent = await maskers[k].protect(result, encoder)
        again = await maskers[k].protect(result, encoder)
        assert again.content is sent.content, "what is sent again has the same bytes"
        contents.append(sent.content.buffers[0])
    members = tuple(Announcement(each.encryption_key, each.mask_key, each.seed_digest) for each in keys)
    unmasking = Unmasking(Roster("s", members, 3), LEARNERS, contributors)
    for k in contributors:
        step = pb.MaskingStep(contributors=pb.Contributors(positions=contributors))
        unmasking.add(
            k,
            {
                s.position: s.content
                for s in maskers[k].respond(pb.Task(task_id="t", masking=step)).masking.opened.shares
            },
        )
    return contents, unmasking.masks()


def rule_for(spec: Any) -> MaskedMean:
    context = RuleContext.without_federation(spec.aggregation, MASKED.upload(LAYOUT), aligned_zeros, Path())
    return masked_rule_of(context, threads=2)


def contributions(spec: Any, lost: set[int]) -> list[Summand]:
    return [Summand(relative_weight(EXAMPLES[k], largest(spec)), STEPS[k]) for k in LEARNERS if k not in lost]


@pytest.mark.parametrize("lost", [set(), {1}], ids=["none lost", "one lost"])
@pytest.mark.parametrize(
    "aggregation",
    [
        {},
        {"weighting": "Participants"},
        {"rule": "FedStride"},
        {"rule": "FedNova"},
        {"rule": "FedNova", "fedNova": {"localMomentum": "0.9"}},
        {"clipNorm": "3"},
        {"serverOptimizer": {"type": "Momentum", "momentum": "0.5"}},
        {"serverOptimizer": {"type": "Adam", "learningRate": "0.01"}},
    ],
    ids=str,
)
def test_the_model_is_that_of_updates_in_the_clear(aggregation: dict[str, Any], lost: set[int]) -> None:
    spec = spec_of(**aggregation)
    encoding = Transport(updates=True).upload(LAYOUT)
    plain = rule_of(RuleContext.without_federation(spec.aggregation, encoding, aligned_zeros, Path()))
    masked = rule_for(spec)
    contents, masks = asyncio.run(masked_uploads(spec, lost))
    for _ in range(2):  # server optimisers remember the first
        for rule in (plain, masked):
            rule.reset()
        uploads = [
            Staged(encoding.encode(TRAINED[k], base=BASE), 1 if largest(spec) == 1 else EXAMPLES[k], steps=STEPS[k])
            for k in LEARNERS
            if k not in lost
        ]
        expected = LAYOUT.views(plain.finish(BASE, uploads))
        masked.fold([Staged(contents[0], 1.0)])
        masked.fold([Staged(content, 1.0) for content in contents[1:]])
        masked.open(masks, len(EXAMPLES), 8.0, contributions(spec, lost))
        found = LAYOUT.views(masked.finish(BASE, []))
        for name, tensor in expected.items():
            if name in ("w", "double", "b"):
                assert np.abs(found[name] - tensor).max() < 1e-6
            else:
                # A mean of integers that ends in .5 may be rounded either way.
                rtol, atol = {"variance": (2e-7, 0), "mean": (1e-12, 0), "batches": (0, 1), "flags": (0, 0)}[name]
                np.testing.assert_allclose(found[name].astype(np.float64), tensor, rtol=rtol, atol=atol)


def test_without_the_masks_nothing_comes_out() -> None:
    spec = spec_of()
    contents, masks = asyncio.run(masked_uploads(spec, set()))
    rule = rule_for(spec)
    rule.reset()
    rule.fold([Staged(content, 1.0) for content in contents])
    with pytest.raises(ValueError, match="masked"):
        rule.finish(BASE, [])
    with pytest.raises(SecureAggregationError, match="out of range"):
        rule.open(masks[1:], len(EXAMPLES), 8.0, contributions(spec, set()))
    with pytest.raises(ValueError, match="masked"):
        rule.finish(BASE, [])


def test_a_stored_sum_is_gone_on_from() -> None:
    spec = spec_of()
    contents, masks = asyncio.run(masked_uploads(spec, set()))
    first, second = rule_for(spec), rule_for(spec)
    models = []
    first.reset()
    first.fold([Staged(content, 1.0) for content in contents])
    stored = first.masked_sum().copy()
    second.reset()
    second.take_sum(stored)
    for rule in (first, second):
        rule.open(masks, len(EXAMPLES), 8.0, contributions(spec, set()))
        models.append(rule.finish(BASE, []).copy())
    assert np.array_equal(*models)


@pytest.mark.parametrize("value", [2.0**60, -np.inf, np.nan])
def test_a_tensor_that_would_overflow_is_refused(value: float, monkeypatch: pytest.MonkeyPatch) -> None:
    trained = LAYOUT.pack(arrays(1) | {"mean": np.full(6, value)})
    monkeypatch.setitem(globals(), "TRAINED", [trained] * len(LEARNERS))
    with pytest.raises(SecureAggregationError, match="tensor 'mean' has a value that is not finite or beyond"):
        asyncio.run(masked_uploads(spec_of(), set()))


def test_a_learner_without_the_keys_masks_nothing() -> None:
    """Such as one that was restarted."""
    spec = spec_of()
    encoder = UpdateEncoder(MASKED, LAYOUT, Stores())
    masker = Masks(secure_aggregation_of(spec), 1, Mock())
    with pytest.raises(SecureAggregationError, match="keys are gone"):
        masker.respond(pb.Task(task_id="t", masking=pb.MaskingStep(contributors=pb.Contributors(positions=[0, 1, 2]))))
    result = Result("t", 0, 1, encoder.trained("t", TRAINED[0].copy(), BASE), pb.TrainingReport(examples=10, batches=1))
    with pytest.raises(SecureAggregationError, match="no keys"):
        asyncio.run(masker.protect(result, encoder))
