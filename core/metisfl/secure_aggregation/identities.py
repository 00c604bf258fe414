"""Identity keys, for learners that do not rely on the controller to keep to the protocol.

Every learner knows the public keys of all others, from a source that the controller has no part in. This adds what
Bonawitz et al. add against an active adversary:

- Learners sign the keys that they announce. So nobody can take part in another's name, or under more than one.
- More than two thirds of all must contribute. If fewer than a third collude with the controller, any two such groups
  have an honest learner in common, and that one answers for one set of contributors only.
- ConsistencyCheck: a learner answers only after that many have confirmed the same contributors, and that they were told
  the same about the session. Otherwise a controller could, for example, have all but one train from a model that gives
  no updates.

That many confirmations do not protect a contributor that is not among them: the others could be told a model that gives
no updates, and open its seed. So a learner answers only if *every* contributor has signed what it was told itself. As
a contributor may be lost before it confirms, it sends an *attestation* with its masked values: a signature of the same
statement without the contributors, who are not known yet. The controller passes that on in place of a missing
confirmation. A controller that withholds both only keeps the sum closed.

Deriving the masks from the statement would protect as well, but a difference would then give a meaningless sum instead
of an error.
"""

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import NamedTuple

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.roster import Announcement, Roster


class Told(NamedTuple):
    """What the controller has told a learner about its task. It must be the same for all contributors."""

    task: str
    """The model and the settings of the training, or the question of a sum."""

    terms: str = ""
    """The settings of the federation that decide what the values mean."""


@dataclass(frozen=True)
class Identities:
    """One learner's private identity key, and the public keys that it accepts."""

    own: Ed25519PrivateKey
    known: frozenset[bytes]
    """Public keys of all learners that may take part, its own included. 32 bytes each."""

    @property
    def min_contributors(self) -> int:
        """The least number of contributors to a sum: more than two thirds of the known learners."""
        return 2 * len(self.known) // 3 + 1

    @property
    def most_colluders(self) -> int:
        """The most colluders with which any two groups of `min_contributors` still share an honest learner."""
        return 2 * self.min_contributors - len(self.known) - 1

    def sign_keys(self, keys: Announcement) -> Announcement:
        """Mark the announced keys as those of a learner that attests, and sign them."""
        identity = self.own.public_key().public_bytes_raw()
        attesting = keys.attesting()
        return replace(attesting, identity=identity, signature=self.own.sign(_keys_text(attesting)))

    def check(self, roster: Roster) -> None:
        """Check a roster against the known identity keys.

        Raises SecureAggregationError if a member is unknown, too old, has not signed its keys or appears twice, if the
        graph is not complete, or if too few learners could open a sum.
        """
        identities = [member.identity for member in roster.members]
        for position, member in enumerate(roster.members):
            if member.identity not in self.known:
                raise SecureAggregationError(
                    f"a learner takes part whose identity key is not known here (position {position}): all learners "
                    "need the same list of identity keys"
                )
            if not _is_signed(member.identity, member.signature, _keys_text(member)):
                raise SecureAggregationError(f"the keys of position {position} are not signed by their learner")
            if not member.attests:
                raise SecureAggregationError(f"the learner at position {position} is too old to attest; upgrade it")

        if len(set(identities)) < len(identities):
            raise SecureAggregationError("a learner takes part twice")
        if not roster.graph.complete:
            raise SecureAggregationError(f"identity keys are for small federations, not for {len(identities)} learners")
        if roster.min_contributors < self.min_contributors:
            raise SecureAggregationError(
                f"privacy.secureAggregation.minContributors is {roster.min_contributors}; with {len(self.known)} "
                f"identity keys it must be at least {self.min_contributors}"
            )

    def attest(self, roster: Roster, told: Told) -> bytes:
        """Sign the session and what this learner was told, from which its masked values result."""
        return self.own.sign(_attestation_text(roster, told))

    def confirm(self, roster: Roster, contributors: Collection[int], told: Told) -> bytes:
        """Sign the session, the contributors, and what this learner was told."""
        return self.own.sign(_confirmation_text(roster, contributors, told))

    def check_confirmations(
        self, roster: Roster, contributors: Collection[int], told: Told, confirmations: Mapping[int, bytes]
    ) -> None:
        """Check that the contributors were told the same as this learner. `confirmations`: signatures by position.

        Raises SecureAggregationError if too few contributors have signed the same statement, or if a contributor has
        neither confirmed nor attested what this learner was told.
        """
        statement = _confirmation_text(roster, contributors, told)
        confirmers = [
            position
            for position, signature in confirmations.items()
            if position in contributors and _is_signed(roster.members[position].identity, signature, statement)
        ]
        if len(confirmers) < self.min_contributors:
            raise SecureAggregationError(
                f"{len(confirmers)} learners have confirmed what this one was told, {self.min_contributors} are "
                "needed: the controller has told learners different contributors, models or settings"
            )

        # Each other contributor must have signed what this learner was told.
        attestation_text = _attestation_text(roster, told)
        for position in sorted(set(contributors).difference(confirmers)):
            member = roster.members[position]
            if not _is_signed(member.identity, confirmations.get(position, b""), attestation_text):
                raise SecureAggregationError(
                    f"the contributor at position {position} has not signed what this learner was told: the controller "
                    "has told learners different contributors, models or settings, or has not passed on its signature"
                )


def _keys_text(member: Announcement) -> bytes:
    """Return the bytes that a learner signs to announce its keys."""
    return b"metisfl/keys" + member.encryption_key + member.mask_key + member.seed_digest


def _confirmation_text(roster: Roster, contributors: Collection[int], told: Told) -> bytes:
    """Return the bytes that a confirmation signs: the session, its contributors, and what the learner was told."""
    return json.dumps(["metisfl/contributors", *_session_fields(roster), sorted(contributors), *told]).encode()


def _attestation_text(roster: Roster, told: Told) -> bytes:
    """Return the bytes that an attestation signs: the session, and what the learner was told."""
    return json.dumps(["metisfl/attestation", *_session_fields(roster), *told]).encode()


def _session_fields(roster: Roster) -> list[object]:
    """What identifies a session in signed texts. The learners' keys are new in every session, so a signature cannot be
    used in another one."""
    members = [(_keys_text(member) + member.identity).hex() for member in roster.members]
    return [roster.session, roster.min_contributors, members]


def _is_signed(identity: bytes, signature: bytes, content: bytes) -> bool:
    try:
        Ed25519PublicKey.from_public_bytes(identity).verify(signature, content)
    except InvalidSignature, ValueError:
        return False
    return True
