"""The information that all learners of a session have: their keys, and the minimum number of contributors."""

import hashlib
from collections.abc import Collection
from dataclasses import dataclass, replace
from functools import cached_property

from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.graph import Graph
from metisfl.secure_aggregation.keys import KEY_BYTES

MIN_CONTRIBUTORS = 3
"""The fewest updates in a sum. Each learner knows its own update and the sum, so one of two would know the other's."""

_ATTESTS = 0x80
"""The bit in the last byte of the encryption key that marks a learner that attests. X25519 never sets this bit, and
ignores it (RFC 7748, section 5). It is part of what the learner signs."""


@dataclass(frozen=True)
class Announcement:
    """A learner's public part of a session. Keys and digests have 32 bytes."""

    encryption_key: bytes
    """X25519 key to encrypt shares."""

    mask_key: bytes
    """X25519 key for the masks that it shares with its neighbours."""

    seed_digest: bytes
    """SHA-256 of the seed of its own mask."""

    identity: bytes = b""
    """The learner's public Ed25519 key, if learners have identity keys (`identities`)."""

    signature: bytes = b""
    """The identity key's signature of the two keys and the digest."""

    def __post_init__(self) -> None:
        if any(len(value) != KEY_BYTES for value in (self.encryption_key, self.mask_key, self.seed_digest)):
            raise SecureAggregationError(f"keys and digests have {KEY_BYTES} bytes")

    @property
    def attests(self) -> bool:
        """Whether the learner attests what it masks (`identities`)."""
        return bool(self.encryption_key[-1] & _ATTESTS)

    def attesting(self) -> Announcement:
        """Return a copy of the announcement with the bit set that marks a learner that attests."""
        last_byte = self.encryption_key[-1] | _ATTESTS
        return replace(self, encryption_key=self.encryption_key[:-1] + bytes([last_byte]))


def alias_of(learner: str) -> str:
    """Return what stands for a learner in messages to other sites, which are not told each other's names."""
    return hashlib.sha256(learner.encode()).hexdigest()[:12]


@dataclass(frozen=True)
class Roster:
    """The learners of a session. They are identified by their position in it."""

    session: str
    """Unique id of this exchange of keys."""

    members: tuple[Announcement, ...]
    """The learners' announcements, in random order, so that each learner has random neighbours."""

    min_contributors: int
    """The fewest updates of which the controller may learn the sum."""

    def __post_init__(self) -> None:
        if self.min_contributors < MIN_CONTRIBUTORS:
            raise SecureAggregationError(
                f"at least {MIN_CONTRIBUTORS} learners must contribute, not {self.min_contributors}: of fewer, a "
                "learner could compute another's update"
            )
        if len(self.members) < self.min_contributors:
            raise SecureAggregationError(
                f"{self.min_contributors} learners must contribute, and {len(self.members)} have sent keys"
            )
        keys = {key for member in self.members for key in (member.encryption_key, member.mask_key)}
        if len(keys) != 2 * len(self.members):
            raise SecureAggregationError("two learners of a session have the same key")

    @property
    def has_identities(self) -> bool:
        """Whether learners have identity keys, and so confirm the contributors to each other before they answer."""
        return any(member.identity for member in self.members)

    @cached_property
    def graph(self) -> Graph:
        return Graph.of(len(self.members), self.min_contributors)

    def check_contributors(self, contributors: Collection[int]) -> None:
        """Check that the sum of these learners' updates may be revealed.

        Raises SecureAggregationError if one of them is unknown, if they are too few, or if their masks do not connect
        them all.
        """
        unknown = [position for position in contributors if not 0 <= position < len(self.members)]
        if unknown:
            raise SecureAggregationError(f"the session has no position {unknown[0]}")
        if len(contributors) < self.min_contributors:
            raise SecureAggregationError(
                f"{len(contributors)} learners contributed, and the sum of fewer than {self.min_contributors} must "
                "not become known"
            )
        if not self.graph.connects(contributors):
            raise SecureAggregationError("the contributors' masks hide parts of the sum only, not the whole")
