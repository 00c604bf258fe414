"""The promises of docs/privacy/masks.md, with a controller that tells sites different things and asks each."""

from dataclasses import replace
from itertools import combinations
from unittest.mock import Mock

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.sites.policy import MaskingPolicy
from metisfl.wire.layout import Layout
from metisfl_learner.exits import FatalError
from metisfl_learner.privacy.safeguards import Safeguards
from tests.support.masking_sessions import identities
from tests.unit.learner.privacy.identity_stories import (
    LOG,
    NOISE,
    Controller,
    Story,
    with_earlier,
    with_layout,
)
from tests.unit.learner.privacy.masking_sites import BASE, LAYOUT

pytestmark = pytest.mark.extended

STRICT = MaskingPolicy(require_attestations=True)


SUM = Story(question="q")
OTHER_TRAININGS = {
    "model": Story(model=LAYOUT.pack({name: each + 1 for name, each in LAYOUT.views(BASE).items()})),
    "frozen tensors": Story(frozen=b"other"),
    "batch size": Story(training={"batch_size": 1}),
    "learning rate": Story(training={"learning_rate": 9}),
    "round of a schedule": Story(round=500),
    "proximal term": Story(training={"proximal_mu": 9}),
    "clipping range": Story(masking={"clipping_range": 9}),
    "wider range": Story(roster={"clipping_range": 2048}),
    "clip norm": Story(masking={"clip_norm": 9}),
    "momentum": Story(masking={"local_momentum": 0.5}),
    "weights": Story(roster={"largest_examples": 10**9}),
    "table": Story(joined={"table": "{}", "stable_split": True}),
    "statistics": Story(joined={"statistics": "{}"}),
    "preparation": Story(joined={"preparation": "{}"}),
    "gradients' norm": Story(joined={"differential_privacy": NOISE | {"clip_norm": 9}}),
    "noise": Story(joined={"differential_privacy": NOISE | {"noise_multiplier": 9}}),
    "a sum instead": SUM,
}
OTHER_SUMS = {
    "question": Story(question="other"),
    "table of a sum": replace(SUM, joined={"table": "{}", "stable_split": True}),
    "analyses": replace(SUM, joined={"analyses": "[]"}),
}


@pytest.mark.parametrize("story", [Story(), SUM])
async def test_all_answer_if_they_were_told_the_same(story):
    controller = await Controller([story] * 4, policy=STRICT).collect()
    assert controller.answering(range(4)) == {0, 1, 2, 3}
    assert controller.warnings == set()


@pytest.mark.parametrize("story", [Story(), SUM])
async def test_all_answer_if_one_site_keeps_the_split_of_an_earlier_release(story):
    stories = [replace(story, joined={"table": "{}", "stable_split": at > 0}) for at in range(4)]
    assert (await Controller(stories).collect()).answering(range(4)) == {0, 1, 2, 3}


@pytest.mark.parametrize("name", OTHER_TRAININGS | OTHER_SUMS)
async def test_nobody_answers_if_one_contributor_was_told_something_else(name):
    usual, other = (SUM, OTHER_SUMS[name]) if name in OTHER_SUMS else (Story(), OTHER_TRAININGS[name])
    controller = await Controller([usual, usual, other, usual]).collect()
    assert len(controller.attestations) == 4
    assert controller.answering(range(4)) == set()


@pytest.mark.parametrize(("name", "trainable", "opens"), [("own", True, True), ("b", False, False)])
async def test_sites_may_have_their_own_names_but_must_train_the_same_tensors(name, trainable, opens):
    """A parameter from the controller can decide what a learner trains, and its model has the same bytes."""
    controller, usual = Controller([Story()] * 4), Layout.of(dict.fromkeys("ab", np.zeros(16, np.float32)))
    other = Layout((usual.tensors[0], replace(usual.tensors[1], name=name, trainable=trainable)))
    for site, layout in zip(controller.sites, [usual, other, other, other], strict=True):
        with_layout(site, layout)
    assert bool((await controller.collect()).answering(range(4))) == opens


def test_a_controller_cannot_pass_a_site_off_as_an_earlier_one():
    controller = Controller([Story()] * 4)
    key = controller.members[3].encryption_key
    controller.members[3] = pb.MaskingKeys.FromString(controller.members[3].SerializeToString())
    controller.members[3].encryption_key = key[:-1] + bytes([key[-1] & 0x7F])
    assert controller.share() == {}
    assert "position 3 are not signed" in controller.refusals[0]


async def test_a_site_cannot_be_made_to_sign_a_training_for_the_values_of_a_sum():
    controller = await Controller([SUM, SUM, SUM, Story()]).collect()
    for site in controller.sites[:3]:
        trained_from = await site.masker.describe_training(pb.Task(), BASE, LAYOUT)
        with pytest.raises(SecureAggregationError, match="masks one update"):
            await site.masker.protect(replace(site.result, trained_from=trained_from), site.encoder)
    assert controller.answering(range(4)) == set()


async def test_the_others_open_their_own_sum_without_the_site_that_was_told_something_else():
    controller = await Controller([SUM] * 3 + [OTHER_SUMS["question"]]).collect()
    confirmed = controller.confirmations(lambda _: range(3))
    assert controller.total(range(3), confirmed) == 111
    assert controller.answering(range(4)) == set()


async def test_the_attestation_stands_in_for_a_contributor_that_is_lost():
    controller = await Controller([SUM] * 4).collect()
    controller.sites[3].masker.begin("a task after a restart")
    confirmed = controller.confirmations(lambda _: range(4))
    assert controller.answers(range(4), confirmed) == {}
    assert controller.total(range(4), controller.attestations | confirmed) == 1111


async def test_an_attestation_of_another_session_does_not_count():
    keys = identities(4)
    before = await Controller([SUM] * 4, keys).collect()
    controller = await Controller([SUM] * 3 + [OTHER_SUMS["question"]], keys).collect()
    controller.attestations[3] = before.attestations[3]
    assert controller.answering(range(4)) == set()


@pytest.mark.parametrize(
    ("told_all", "expected"),
    [({0}, []), ({0, 1}, []), ({0, 1, 4}, []), ({0, 1, 2, 4}, [(0, 1, 2, 3, 4)]), ({4}, [(0, 1, 2, 3)])],
)
async def test_at_most_one_set_of_contributors_is_answered_for(told_all, expected):
    controller = await Controller([SUM] * 5).collect()
    told = [tuple(range(5 if at in told_all else 4)) for at in range(5)]
    confirmed = controller.confirmations(told.__getitem__)
    sets = [each for size in range(1, 6) for each in combinations(range(5), size)]
    fitting = {each: {at: confirmed[at] for at in confirmed if told[at] == each} for each in sets}
    opened = [each for each in sets if controller.answers(each, controller.attestations | fitting[each])]
    assert opened == expected


@pytest.mark.parametrize("roster", [{"session": "other"}, {"min_contributors": 4}])
async def test_a_site_with_another_roster_is_in_no_sum(roster):
    controller = await Controller([SUM] * 3 + [replace(SUM, roster=roster)]).collect()
    assert controller.answering(range(4)) == set()


def test_nobody_shares_secrets_with_a_stranger_or_for_a_sum_of_two_thirds():
    controller = Controller([SUM] * 4, [*identities(4)[:3], identities(4)[0]])
    assert controller.share() == {}
    assert "is not known here" in controller.refusals[0]
    controller = Controller([replace(SUM, roster={"min_contributors": 4})] * 6)
    assert controller.share() == {}
    assert "must be at least 5" in controller.refusals[0]


def test_a_site_with_an_identity_key_sends_nothing_without_masks():
    with pytest.raises(FatalError, match="does not mask updates"):
        Safeguards(identities(3)[0]).accept(Story(joined={"secure_aggregation": None}).terms, LOG)


def test_no_site_shares_its_secrets_with_one_that_does_not_attest():
    controller = Controller([SUM] * 4, with_earlier(4, 3))
    assert controller.share() == {}
    assert "position 3 is too old to attest" in controller.refusals[0]
    assert controller.ask(lambda _: {"shares": {}}) == {}


def test_a_policy_that_requires_attestations_needs_an_identity_key():
    with pytest.raises(FatalError, match="has no identity key"):
        Safeguards().protection(Story().terms, 1, LOG, Mock(), STRICT)
