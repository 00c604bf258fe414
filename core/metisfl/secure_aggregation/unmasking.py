"""The controller's part of a session after the sum is complete: determines which masks to remove."""

from collections.abc import Callable, Collection, Mapping

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from metisfl.secure_aggregation import keys, shamir
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.masks import Mask
from metisfl.secure_aggregation.roster import Roster


class Unmasking:
    """Collects the contributors' answers.

    Store the sum, `roster`, `shared` and `contributors` before requesting the first answer. After a restart, continue
    with the same values, because learners only answer for one set of contributors.
    """

    def __init__(self, roster: Roster, shared: Collection[int], contributors: Collection[int]) -> None:
        """Start unmasking a sum.

        `shared` has the learners that have shared their secrets, and so are in the others' masks. `contributors`: who
        is in the sum.

        Raises SecureAggregationError if this sum must not or cannot be unmasked.
        """
        self.roster = roster
        self.contributors = frozenset(contributors)
        roster.check_contributors(self.contributors)
        if not self.contributors <= set(shared):
            raise SecureAggregationError("a contributor has not shared its secrets")
        if not roster.graph.can_unmask(self.contributors, shared):
            raise SecureAggregationError("too few contributors hold shares of each learner's secrets")

        # These learners sent no update, but their contributing neighbours have left masks for them in the sum.
        self._lost = frozenset(
            position
            for position in shared
            if position not in self.contributors and self.contributors.intersection(roster.graph.neighbours(position))
        )
        self._shares: dict[int, dict[int, int]] = {owner: {} for owner in self.contributors | self._lost}
        """The shares of each secret to open, by holder."""
        self.wrong: set[int] = set()
        """Learners whose answers contained a wrong share, as far as `masks` has noticed."""

    def add(self, position: int, answer: Mapping[int, bytes]) -> None:
        """Add a contributor's answer. Raises SecureAggregationError if it is invalid."""
        if position not in self.contributors:
            raise SecureAggregationError(f"position {position} was not asked")
        if any(len(share) != shamir.SHARE_BYTES for share in answer.values()):
            raise SecureAggregationError(f"position {position} has answered with something else than shares")

        # Only take shares of secrets that are needed, and that this learner can hold.
        for owner in set(answer).intersection(self._shares, self.roster.graph.holders(position)):
            self._shares[owner][position] = int.from_bytes(answer[owner])

    @property
    def complete(self) -> bool:
        """Whether there are enough answers to remove all masks."""
        return all(len(shares) >= self.roster.graph.threshold for shares in self._shares.values())

    def masks(self) -> list[Mask]:
        """Return the masks that cancel those which are left in the sum.

        One for each contributor, and for each lost learner one for each of its neighbours that contributed.

        Raises SecureAggregationError if shares are missing, or do not give the secrets that the learners announced.
        """
        session = self.roster.session
        members = self.roster.members
        masks = []
        for position in sorted(self.contributors):
            seed = self._restore_secret(position, keys.digest, members[position].seed_digest)
            masks.append(Mask(keys.own_mask_key(seed, session, position), negative=True))

        for position in sorted(self._lost):
            secret = self._restore_secret(position, keys.public_key, members[position].mask_key)
            lost_mask_key = X25519PrivateKey.from_private_bytes(secret)
            for peer in self.contributors.intersection(self.roster.graph.neighbours(position)):
                key = keys.pair_mask_key(lost_mask_key, members[peer].mask_key, session, position, peer)
                masks.append(Mask(key, negative=peer < position))
        return masks

    def _restore_secret(self, owner: int, publish: Callable[[bytes], bytes], published: bytes) -> bytes:
        """Restore a secret of `owner` from its shares, and verify it: `publish(secret)` must equal `published`.

        One wrong share is tolerated if there is another to take its place. Its holder is added to `wrong`.
        Raises SecureAggregationError if the secret cannot be restored.
        """
        threshold = self.roster.graph.threshold
        shares = {holder: share for holder, share in sorted(self._shares[owner].items()) if holder not in self.wrong}
        if len(shares) < threshold:
            raise SecureAggregationError(
                f"{len(shares)} shares of position {owner}'s secret can be used, {threshold} are needed"
            )

        # First suspect nobody, and then leave out each holder in turn.
        for suspect in (None, *shares):
            chosen_holders = [holder for holder in shares if holder != suspect][:threshold]
            if len(chosen_holders) < threshold:
                break
            secret = shamir.combine({holder: shares[holder] for holder in chosen_holders})
            if secret is not None and publish(secret) == published:
                if suspect is not None:
                    self.wrong.add(suspect)
                return secret
        raise SecureAggregationError(
            f"the shares of position {owner}'s secret do not fit together: one of them is wrong"
        )
