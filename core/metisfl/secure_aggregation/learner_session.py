"""A learner's side of a session."""

import secrets
from collections.abc import Collection, Mapping
from types import MappingProxyType

import numpy as np
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from numpy.typing import NDArray

from metisfl.secure_aggregation import keys, shamir
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.identities import Identities, Told
from metisfl.secure_aggregation.masks import CHECK_WORDS, Mask, apply_masks, mask_check_values
from metisfl.secure_aggregation.roster import Announcement, Roster

_NOTHING = Told("")


class LearnerSession:
    """Holds one learner's secrets for one session, and performs its steps of the protocol.

    Each step runs once, in this order: `share`, `accept`, `mask`, then `attest` and `confirm` if there are identity
    keys, and `answer`.

    What must not happen twice with different content raises SecureAggregationError the second time. Callers keep what
    they sent, and send the same bytes again if need be. Secrets are dropped as soon as no later step needs them.
    """

    def __init__(self, identities: Identities | None = None) -> None:
        """Draws the session's keys. `identities`: if this learner knows the others' identity keys."""
        self._identities = identities
        self._encryption_key: X25519PrivateKey | None = X25519PrivateKey.generate()
        self._mask_key: X25519PrivateKey | None = X25519PrivateKey.generate()
        self._seed = secrets.token_bytes(shamir.SECRET_BYTES)
        announcement = Announcement(
            self._encryption_key.public_key().public_bytes_raw(),
            self._mask_key.public_key().public_bytes_raw(),
            keys.digest(self._seed),
        )
        self.announcement = announcement if identities is None else identities.sign_keys(announcement)
        self._roster: Roster | None = None
        self._position = -1
        self._common_secrets: dict[int, bytes] | None = None
        """From `share` until `accept`: for each neighbour, the secret that protects the shares in both directions."""
        self._masks: list[Mask] | None = None
        """None until `accept` has derived the masks, and empty once `mask` has used them."""
        self._shares: dict[int, tuple[bytes, bytes]] = {}
        """This learner's shares of its own and its neighbours' secrets, by position: (of the seed, of the mask key)."""
        self._told = _NOTHING
        """What this learner was told for the values that it has masked."""
        self._contributors: frozenset[int] | None = None
        """The contributors that this learner has confirmed or answered for."""

    def share(self, roster: Roster, position: int) -> dict[int, bytes]:
        """Split the seed and the mask key into shares, and return an encrypted message for each neighbour, by
        position.
        """
        if self._roster is not None or self._encryption_key is None or self._mask_key is None:
            raise SecureAggregationError("secrets are shared once in a session")
        if not 0 <= position < len(roster.members) or roster.members[position] != self.announcement:
            raise SecureAggregationError(f"the roster has other keys than this learner's at position {position}")
        if self._identities is not None:
            self._identities.check(roster)

        self._roster = roster
        self._position = position
        graph = roster.graph
        holders = graph.holders(position)
        seed_shares = shamir.split(self._seed, graph.threshold, holders)
        key_shares = shamir.split(self._mask_key.private_bytes_raw(), graph.threshold, holders)
        pairs = {holder: (_to_bytes(seed_shares[holder]), _to_bytes(key_shares[holder])) for holder in holders}

        # Keep this learner's own pair of shares, and encrypt each other pair for its holder.
        self._shares[position] = pairs.pop(position)
        self._common_secrets = {
            peer: keys.agree(self._encryption_key, roster.members[peer].encryption_key) for peer in pairs
        }
        self._encryption_key = None
        return {
            holder: keys.encrypt(b"".join(pair), self._common_secrets[holder], roster.session, position, holder)
            for holder, pair in pairs.items()
        }

    def accept(self, messages: Mapping[int, bytes]) -> None:
        """Decrypt and keep the neighbours' shares, given by position, and derive the masks.

        A neighbour without a message has left the session.
        """
        if self._roster is None or self._common_secrets is None or self._mask_key is None or self._masks is not None:
            raise SecureAggregationError("shares are accepted once, after this learner has shared its own")
        roster = self._roster
        position = self._position
        strangers = set(messages) - set(roster.graph.neighbours(position))
        if strangers:
            raise SecureAggregationError(f"position {min(strangers)} is no neighbour of {position}")
        if len(messages) + 1 < roster.graph.threshold:
            raise SecureAggregationError(
                f"{len(messages)} neighbours have shared their secrets, {roster.graph.threshold - 1} are needed"
            )

        # Each message has a share of the sender's seed, followed by a share of its mask key.
        received_shares = {}
        masks = [Mask(keys.own_mask_key(self._seed, roster.session, position))]
        for peer, message in sorted(messages.items()):
            content = keys.decrypt(message, self._common_secrets[peer], roster.session, peer, position)
            if len(content) != 2 * shamir.SHARE_BYTES:
                raise SecureAggregationError(f"the shares from position {peer} have {len(content)} bytes")
            received_shares[peer] = content[: shamir.SHARE_BYTES], content[shamir.SHARE_BYTES :]
            key = keys.pair_mask_key(self._mask_key, roster.members[peer].mask_key, roster.session, position, peer)
            masks.append(Mask(key, negative=peer < position))

        # Keep the shares and the masks, and forget the secrets.
        self._shares.update(received_shares)
        self._masks = masks
        self._common_secrets = self._mask_key = None
        self._seed = b""

    def mask(self, values: NDArray[np.uint32], threads: int = 1, told: Told = _NOTHING, packed: bool = False) -> None:
        """Add this learner's masks to a quantised update, in place.

        `told` is the task from which the update results, which learners with identity keys compare. `packed` says that
        the vector ends with check values.

        A session masks only one vector, because the difference of two vectors with the same masks would reveal the
        difference of the updates.
        """
        if not self._masks:
            raise SecureAggregationError("a session masks one update, after the neighbours' shares have come")
        masks = self._masks
        self._masks = []
        self._told = told
        check_start = len(values) - CHECK_WORDS if packed else len(values)
        apply_masks(values[:check_start], masks, threads=threads)
        if packed:
            mask_check_values(values[check_start:], masks, check_start)

    def attest(self) -> bytes:
        """Sign what this learner was told, to be sent with the masked values. Empty without identity keys."""
        if self._roster is None or self._masks != []:
            raise SecureAggregationError("this learner has not masked an update in this session")
        if self._identities is None:
            return b""
        return self._identities.attest(self._roster, self._told)

    def confirm(self, contributors: Collection[int]) -> bytes:
        """Sign who has contributed, and what this learner was told."""
        roster, contributor_set = self._check_contributors(contributors)
        if self._identities is None:
            raise SecureAggregationError("this learner has no identity key")
        self._contributors = contributor_set
        return self._identities.confirm(roster, contributor_set, self._told)

    def answer(
        self, contributors: Collection[int], confirmations: Mapping[int, bytes] = MappingProxyType({})
    ) -> dict[int, bytes]:
        """Return the shares that the controller needs to remove the masks, by the position of their owner.

        For this learner and each neighbour, that is the share of its seed if it has contributed, and otherwise that of
        its mask key.

        For one set of contributors only, as two sums would differ by single updates. With identity keys,
        `confirmations` are what `confirm` or else `attest` has returned to the contributors, by position.
        """
        roster, contributor_set = self._check_contributors(contributors)
        if self._identities is not None:
            self._identities.check_confirmations(roster, contributor_set, self._told, confirmations)
        self._contributors = contributor_set

        # The other share of each pair is dropped, because both secrets together would reveal their owner's update.
        remaining_shares = {}
        for owner, (seed_share, key_share) in self._shares.items():
            remaining_shares[owner] = (seed_share, b"") if owner in contributor_set else (b"", key_share)
        self._shares = remaining_shares
        return {owner: seed_share or key_share for owner, (seed_share, key_share) in self._shares.items()}

    def _check_contributors(self, contributors: Collection[int]) -> tuple[Roster, frozenset[int]]:
        """Return the roster and the set of contributors. Raises SecureAggregationError if this learner must not help to
        open the sum of their updates."""
        contributor_set = frozenset(contributors)
        if self._contributors not in (None, contributor_set):
            raise SecureAggregationError("this learner has answered for other contributors in this session")
        if self._roster is None or self._masks != []:
            raise SecureAggregationError("this learner has not masked an update in this session")
        self._roster.check_contributors(contributor_set)
        if self._position not in contributor_set:
            raise SecureAggregationError("this learner is not among the contributors")
        contributing_neighbours = contributor_set.intersection(self._roster.graph.neighbours(self._position))
        if contributing_neighbours - set(self._shares):
            raise SecureAggregationError("a contributor has not shared its secrets")
        return self._roster, contributor_set


def _to_bytes(share: int) -> bytes:
    return share.to_bytes(shamir.SHARE_BYTES)
