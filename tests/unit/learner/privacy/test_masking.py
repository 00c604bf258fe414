"""Learners mask their results: what is sent gives the weighted mean and nothing else, and is the same however often."""

from collections.abc import Sequence
from dataclasses import replace
from unittest.mock import Mock

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.errors import RangeExceededError, SecureAggregationError
from metisfl.secure_aggregation.masks import apply_masks
from metisfl.secure_aggregation.quantisation import Quantisation
from metisfl.secure_aggregation.roster import Announcement, Roster
from metisfl.secure_aggregation.unmasking import Unmasking
from metisfl.wire.layout import Layout
from metisfl_learner.privacy.masking import Masks
from tests.support.masking_sessions import identities
from tests.unit.learner.privacy.masking_sites import BASE, LARGEST, LAYOUT, RANGE, TRANSPORT, Site, changes


def exchange(sites: Sequence[Site], session: str = "s") -> Roster:
    """Keys and shares, as a controller passes them on."""
    keys = [site.masker.begin(site.result.task_id).masking.keys for site in sites]
    sent = []
    for position, site in enumerate(sites):
        site.position = position
        roster = pb.Roster(
            session=session, members=keys, position=position, min_contributors=3, largest_examples=LARGEST
        )
        reply = site.respond(roster=roster)
        sent.append({share.position: share.content for share in reply.shares.shares})
    for site in sites:
        shares = [
            pb.Share(position=at, content=each[site.position]) for at, each in enumerate(sent) if site.position in each
        ]
        assert site.respond(shares=pb.Shares(shares=shares)) is None
    members = (Announcement(each.encryption_key, each.mask_key, each.seed_digest) for each in keys)
    return Roster(session, tuple(members), 3)


def opened(site: Site, contributors: Sequence[int]) -> dict[int, bytes]:
    reply = site.respond(contributors=pb.Contributors(positions=contributors))
    return {share.position: share.content for share in reply.opened.shares}


async def mean_of(sites: Sequence[Site], weights: float) -> np.ndarray:
    """What the controller finds out."""
    roster, everyone = exchange(sites), range(len(sites))
    total = sum([await site.vector() for site in sites], np.zeros(LAYOUT.parameters, np.uint32))
    unmasking = Unmasking(roster, everyone, everyone)
    for site in sites:
        unmasking.add(site.position, opened(site, everyone))
    apply_masks(total, unmasking.masks())
    return Quantisation(RANGE, len(sites)).restore(total, weights, len(sites))


def flat(change: dict[str, np.ndarray]) -> np.ndarray:
    return np.concatenate([change[tensor.name].ravel() for tensor in LAYOUT.tensors])


async def test_the_sum_is_the_mean_weighted_by_examples() -> None:
    examples = [100, 50, 10, 1]
    mean = await mean_of([Site.of(number, count) for number, count in enumerate(examples)], sum(examples) / LARGEST)
    expected = np.average([flat(changes(number)) for number in range(4)], axis=0, weights=examples)
    assert np.abs(mean - expected).max() < 1e-6


async def test_the_error_of_fednova_is_bounded_by_that_of_the_mean_times_the_steps() -> None:
    steps = 1000
    mean = steps * await mean_of([Site.of(number, batches=steps, local_momentum=0.0) for number in range(3)], 3.0)
    expected = np.mean([flat(changes(number)) for number in range(3)], axis=0)
    assert np.abs(mean - expected).max() < steps * 3 * RANGE / 2**31 + 1e-7


async def test_updates_are_clipped_to_their_norm_before_they_are_masked() -> None:
    sites = [Site.of(number, clip_norm=0.5) for number in range(3)]
    mean = await mean_of(sites, 3.0)
    updates = [flat(changes(number)) for number in range(3)]
    expected = np.mean([update * 0.5 / np.linalg.norm(update) for update in updates], axis=0)
    assert np.abs(mean - expected).max() < 1e-6


async def test_the_clipping_range_applies_to_what_is_left_after_clipping_the_norm() -> None:
    sites = [Site.of(number, clip_norm=1.0) for number in range(3)]
    for site in sites:
        model = BASE.copy()
        LAYOUT.views(model)["w"][0] += 50 * RANGE
        site.result = replace(site.result, content=site.encoder.trained("t", model, BASE))
    assert (await mean_of(sites, 3.0)).max() == pytest.approx(1.0, abs=1e-6)


@pytest.mark.parametrize("differs", ["nothing", "model", "learning rate"])
async def test_learners_with_identity_keys_confirm_the_training_that_they_masked(differs: str) -> None:
    """Not their latest one: a controller could have all but one learner send an earlier result that is zero."""
    sites = [Site.of(number) for number in range(3)]
    usual = pb.Task(training=pb.Training(learning_rate=0.1)), BASE
    other = {"nothing": usual, "model": (usual[0], LAYOUT.allocate()), "learning rate": (pb.Task(), BASE)}[differs]
    for site, own, told in zip(sites, identities(3), (usual, other, other), strict=True):
        site.masker = Masks(pb.SecureAggregation(clipping_range=RANGE), 1, Mock(), own)
        site.result = replace(site.result, trained_from=await site.masker.describe_training(*told, LAYOUT))
        await site.masker.describe_training(*usual, LAYOUT)
    exchange(sites)
    confirmations = []
    for site in sites:
        await site.vector()
        signature = site.respond(contributors=pb.Contributors(positions=range(3))).confirmed
        confirmations.append(pb.Share(position=site.position, content=signature))
    question = pb.Contributors(positions=range(3), confirmations=confirmations)
    if differs == "nothing":
        assert len(sites[0].respond(contributors=question).opened.shares) == 3
    else:
        with pytest.raises(SecureAggregationError, match="different contributors, models or settings"):
            sites[0].respond(contributors=question)


async def test_an_update_beyond_the_range_is_not_clipped_unless_the_roster_says_so() -> None:
    sites = [Site.of(number) for number in range(3)]
    model = BASE.copy()
    LAYOUT.views(model)["w"][0] += 9
    for site in sites:
        site.masker = Masks(pb.SecureAggregation(clipping_range=8), 1, Mock())
        site.result = replace(site.result, content=site.encoder.trained("t", model, BASE))
    exchange(sites)
    with pytest.raises(RangeExceededError, match=r"more than 8.*clippingRange"):
        await sites[0].vector()


def test_a_roster_with_an_unknown_range_is_refused() -> None:
    site = Site.of(0)
    site.masker.begin(site.result.task_id)
    with pytest.raises(SecureAggregationError, match="unknown range"):
        site.respond(roster=pb.Roster(min_contributors=3, clipping_range=1e30))


async def test_an_update_without_training_is_not_sent() -> None:
    """A controller could have all but one learner train nothing."""
    sites = [Site.of(number, batches=min(number, 1)) for number in range(3)]
    exchange(sites)
    with pytest.raises(SecureAggregationError, match="without a batch"):
        await sites[0].vector()


@pytest.mark.parametrize("clip_norm", [0.0, 1.0])
async def test_a_change_beyond_its_dtype_is_not_sent(clip_norm: float) -> None:
    sites = [Site.of(number, clip_norm=clip_norm) for number in range(3)]
    model, base = BASE.copy(), BASE.copy()
    LAYOUT.views(model)["w"][7], LAYOUT.views(base)["w"][7] = 3e38, -3e38
    sites[0].result = replace(sites[0].result, content=sites[0].encoder.trained("t-0", model, base))
    exchange(sites)
    with pytest.raises(SecureAggregationError, match="NaN or infinity"):
        await sites[0].vector()


async def test_a_result_can_be_masked_again_with_new_keys() -> None:
    """As after a restart of the controller."""
    sites = [Site.of(number) for number in range(3)]
    mean, sent = await mean_of(sites, 3.0), await sites[0].vector()
    for site in sites:
        site.result = replace(site.result, task_id="again")
    assert np.array_equal(await mean_of(sites, 3.0), mean)
    assert np.mean(await sites[0].vector() == sent) < 0.01


async def test_a_repeated_upload_has_the_same_bytes() -> None:
    sites = [Site.of(number) for number in range(3)]
    exchange(sites)
    first = await sites[0].vector()
    assert np.array_equal(first, await sites[0].vector())
    for step in sites[0].steps:
        sites[0].masker.respond(pb.Task(task_id="t-0", masking=step))
    assert np.array_equal(first, await sites[0].vector()), "steps that come again change nothing"


async def test_a_new_task_has_new_keys_and_steps_of_the_old_task_are_refused() -> None:
    sites = [Site.of(number) for number in range(3)]
    before = sites[0].masker.begin("t-0").masking.keys
    assert sites[0].masker.begin("t-0").masking.keys == before, "the same task, after a broken stream"
    exchange(sites)
    await sites[0].vector()
    assert sites[0].masker.begin("t-new").masking.keys.mask_key != before.mask_key
    with pytest.raises(SecureAggregationError, match="keys are gone"):
        sites[0].respond(contributors=pb.Contributors(positions=range(3)))
    with pytest.raises(SecureAggregationError, match="no keys"):
        await sites[0].vector()


async def test_opening_shares_are_not_repeated_on_a_new_stream() -> None:
    sites = [Site.of(number) for number in range(3)]
    exchange(sites)
    await sites[0].vector()
    answer = opened(sites[0], range(3))
    assert not sites[0].masker.unacknowledged().masking.HasField("opened")
    assert opened(sites[0], range(3)) == answer
    with pytest.raises(SecureAggregationError, match="other contributors"):
        opened(sites[0], [0, 1])


async def test_a_restarted_learner_refuses_to_open_a_sum() -> None:
    sites = [Site.of(number) for number in range(3)]
    exchange(sites)
    restarted = Site.of(0)
    with pytest.raises(SecureAggregationError, match="keys are gone"):
        restarted.respond(contributors=pb.Contributors(positions=range(3)))
    assert restarted.masker.unacknowledged() is None


@pytest.mark.parametrize(
    ("arrays", "frozen"),
    [({"w": np.zeros(3), "steps": np.arange(3)}, ()), ({"w": np.zeros(3), "mean": np.zeros(2)}, ("mean",))],
)
def test_tensors_that_are_not_trained_are_part_of_the_masked_vector(
    arrays: dict[str, np.ndarray], frozen: tuple[str, ...]
) -> None:
    (tensor,) = TRANSPORT.upload_sections(Layout.of(arrays, frozen=frozen)).model.layout.tensors
    assert tensor.shape == (3 + 6 * (2 if frozen else 3),)


def prepared(min_contributors: int = 3) -> tuple[list[Masks], list[pb.MaskingReply | None]]:
    """Three learners that were asked for the keys and shares of the sum "next", and their last replies."""
    sites = [Masks(pb.SecureAggregation(min_contributors=min_contributors), 1, Mock()) for _ in range(3)]
    keys = [reply.keys for site in sites if (reply := site.prepare_sum(pb.FollowingSum(task_id="next")))]
    rosters = (pb.Roster(session="next", members=keys, position=at, min_contributors=3) for at in range(3))
    steps = (pb.FollowingSum(task_id="next", roster=roster) for roster in rosters)
    return sites, list(map(Masks.prepare_sum, sites, steps, strict=True))


def test_prepared_keys_mask_one_vector_and_only_after_their_question() -> None:
    (site, *_), replies = prepared()
    sent = [(at, share) for at, reply in enumerate(replies) if reply for share in reply.shares.shares]
    mine = pb.Shares(shares=[{"position": at, "content": each.content} for at, each in sent if each.position == 0])
    step, words = pb.Task(task_id="next", masking=pb.MaskingStep(shares=mine)), np.zeros(8, np.uint32)
    for too_early in (lambda: site.respond(step), lambda: site.protect_sum("next", "question", words)):
        with pytest.raises(SecureAggregationError, match="keys"):
            too_early()
    site.begin("next")
    assert site.respond(step) is None
    assert site.protect_sum("next", "question", words).any()
    site.begin("next")
    with pytest.raises(SecureAggregationError, match="masks one update"):
        site.protect_sum("next", "another question", words)


def test_no_secret_is_shared_ahead_for_a_sum_of_too_few_learners() -> None:
    assert prepared(min_contributors=4)[1] == [None] * 3
