"""A scripted controller, and sites that check identity keys."""

import json
from dataclasses import dataclass, field, replace
from typing import Any
from unittest.mock import Mock

import numpy as np

from metisfl.logs import logger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.identities import Identities
from metisfl.secure_aggregation.masks import apply_masks
from metisfl.secure_aggregation.roster import Roster
from metisfl.secure_aggregation.unmasking import Unmasking
from metisfl.wire.announcements import from_message
from metisfl.wire.capabilities import announced
from metisfl_learner.privacy.safeguards import Safeguards
from metisfl_learner.terms import Terms
from metisfl_learner.updates.encoder import Stores, UpdateEncoder
from tests.support.masking_sessions import identities
from tests.unit.learner.privacy.masking_sites import BASE, LAYOUT, TRANSPORT, Site

LOG = logger("test")
NOISE = {"epsilon": 1, "delta": 1e-5, "clip_norm": 1}


class Earlier(Identities):
    """The signatures of release 0.3.0, which accepts any sum that enough learners have confirmed."""

    def sign_keys(self, keys):
        signature = self.own.sign(b"metisfl/keys" + keys.encryption_key + keys.mask_key + keys.seed_digest)
        return replace(keys, identity=self.own.public_key().public_bytes_raw(), signature=signature)

    def attest(self, roster, told):
        return b""

    def confirm(self, roster, contributors, told):
        members = [
            (b"metisfl/keys" + each.encryption_key + each.mask_key + each.seed_digest + each.identity).hex()
            for each in roster.members
        ]
        parts = ["metisfl/contributors", roster.session, roster.min_contributors, members, sorted(contributors)]
        return self.own.sign(json.dumps([*parts, told.task]).encode())

    def check_confirmations(self, roster, contributors, told, confirmations):
        pass


@dataclass
class Story:
    """What the controller tells one site."""

    model: Any = field(default_factory=lambda: BASE)
    frozen: bytes = b""
    round: int = 1
    training: dict[str, Any] = field(default_factory=dict)
    masking: dict[str, Any] = field(default_factory=dict)
    joined: dict[str, Any] = field(default_factory=dict)
    roster: dict[str, Any] = field(default_factory=dict)
    question: str | None = None

    @property
    def terms(self):
        masking = pb.SecureAggregation(**{"clipping_range": 2} | self.masking)
        usual = {"codec": model_pb2.CODEC_FLOAT32, "capabilities": announced(), "secure_aggregation": masking}
        return Terms.of(pb.JoinResponse(**usual | {"differential_privacy": NOISE} | self.joined))


class Controller:
    """Takes each step with every site, and goes on whoever refuses."""

    def __init__(self, stories, keys=None, policy=None):
        self.stories, self.everyone = stories, range(len(stories))
        self.sites = [Site.of(at) for at in self.everyone]
        self.warn, self.refusals, self.attestations, self.values = Mock(), {}, {}, {}
        for site, story, own in zip(self.sites, stories, keys or identities(len(stories)), strict=True):
            site.masker = Safeguards(own).protection(story.terms, 1, LOG, self.warn, policy)
        self.members = [site.masker.begin(site.result.task_id).masking.keys for site in self.sites]
        self.least = 2 * len(stories) // 3 + 1

    def ask(self, step_for):
        replies = {}
        for at, site in enumerate(self.sites):
            try:
                replies[at] = site.respond(**step_for(at))
            except SecureAggregationError as error:
                self.refusals.setdefault(at, str(error))
        return replies

    def share(self):
        usual = {"session": "s", "members": self.members, "min_contributors": self.least, "largest_examples": 100}
        return self.ask(lambda at: {"roster": pb.Roster(**usual | self.stories[at].roster, position=at)})

    async def collect(self):
        sent = {at: contents(reply.shares) for at, reply in self.share().items()}
        ready = self.ask(lambda at: {"shares": {"shares": shares({s: sent[s][at] for s in sent if s != at})}})
        for at in ready:
            site, story = self.sites[at], self.stories[at]
            if story.question is None:
                task = pb.Task(round=story.round, training=story.training, frozen_sha256=story.frozen)
                result = replace(
                    site.result, trained_from=await site.masker.describe_training(task, story.model, LAYOUT)
                )
                self.attestations[at] = (await site.masker.protect(result, site.encoder)).report.attestation
            else:
                words = np.full(4, 10**at, np.uint32)
                self.values[at] = site.masker.protect_sum(site.result.task_id, story.question, words)
                self.attestations[at] = site.masker.attest_sum(site.result.task_id)
        return self

    def confirmations(self, contributors_for):
        replies = self.ask(lambda at: {"contributors": {"positions": contributors_for(at)}})
        return {at: reply.confirmed for at, reply in replies.items()}

    def answers(self, contributors, signatures):
        replies = self.ask(lambda _: {"contributors": {"positions": contributors, "confirmations": shares(signatures)}})
        return {at: contents(reply.opened) for at, reply in replies.items() if reply.opened.shares}

    def answering(self, contributors):
        """Who answers if the controller passes on, withholds or replaces the signature of any one site."""
        confirmed = self.confirmations(lambda _: contributors)
        attempts = [confirmed, self.attestations]
        attempts += [{at: each for at, each in confirmed.items() if at != left} for left in self.everyone]
        attempts += [confirmed | {at: each} for at, each in self.attestations.items()]
        return {at for each in attempts for at in self.answers(contributors, each)}

    def total(self, contributors, signatures):
        roster = Roster("s", tuple(map(from_message, self.members)), self.least)
        unmasking = Unmasking(roster, self.everyone, contributors)
        for at, answer in self.answers(contributors, signatures).items():
            unmasking.add(at, answer)
        total = np.sum([self.values[at] for at in contributors], axis=0, dtype=np.uint32)
        apply_masks(total, unmasking.masks())
        return total[0]

    @property
    def warnings(self):
        return {call.args[0] for call in self.warn.call_args_list}


def shares(by_position):
    return [pb.Share(position=at, content=content) for at, content in by_position.items()]


def contents(message):
    return {share.position: share.content for share in message.shares}


def with_earlier(count, *positions):
    return [Earlier(each.own, each.known) if at in positions else each for at, each in enumerate(identities(count))]


def with_layout(site, layout):
    site.encoder = UpdateEncoder(TRANSPORT, layout, Stores())
    site.result = replace(site.result, content=site.encoder.trained("t", layout.allocate(), layout.allocate()))
