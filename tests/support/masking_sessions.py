"""Plays a whole session, with learners that are lost at any step."""

import random
from collections.abc import Collection
from dataclasses import dataclass, field

import numpy as np
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from metisfl.secure_aggregation.identities import Identities
from metisfl.secure_aggregation.learner_session import LearnerSession
from metisfl.secure_aggregation.masks import apply_masks
from metisfl.secure_aggregation.roster import Roster
from metisfl.secure_aggregation.unmasking import Unmasking


@dataclass
class Play:
    """`learners` exchange keys; of these, those in the sets are lost before the step that the set is named after."""

    learners: int
    min_contributors: int = 3
    elements: int = 50
    name: str = "federation/1/7/0"
    sessions: list[LearnerSession] = field(init=False)
    roster: Roster = field(init=False)
    updates: np.ndarray = field(init=False)
    """Quantised, one row for each learner."""

    def __post_init__(self) -> None:
        self.sessions = [LearnerSession() for _ in range(self.learners)]
        self.roster = Roster(self.name, tuple(each.announcement for each in self.sessions), self.min_contributors)
        rng = np.random.default_rng(self.learners)
        self.updates = rng.integers(-(2**26), 2**26, (self.learners, self.elements)).astype(np.int32).view(np.uint32)

    def exchange(self, sharing: Collection[int], accepting: Collection[int] | None = None) -> None:
        """`sharing` send shares; `accepting`, all of them by default, get those that are for them."""
        sent = {i: self.sessions[i].share(self.roster, i) for i in sharing}
        for j in sharing if accepting is None else accepting:
            self.sessions[j].accept({i: messages[j] for i, messages in sent.items() if j in messages})

    def upload(self, contributors: Collection[int]) -> np.ndarray:
        """The sum that the controller has; uploads arrive in any order."""
        total = np.zeros(self.elements, np.uint32)
        for i in random.Random(1).sample(sorted(contributors), len(contributors)):
            masked = self.updates[i].copy()
            self.sessions[i].mask(masked)
            total += masked
        return total

    def unmask(
        self, total: np.ndarray, shared: Collection[int], contributors: Collection[int], answering: Collection[int]
    ) -> np.ndarray:
        unmasking = Unmasking(self.roster, shared, contributors)
        for i in answering:
            unmasking.add(i, self.sessions[i].answer(contributors))
        apply_masks(total, unmasking.masks())
        return total

    def expected(self, contributors: Collection[int]) -> np.ndarray:
        """In 64 bits, so that nothing wraps."""
        return self.updates[sorted(contributors)].view(np.int32).astype(np.int64).sum(axis=0)


def identities(count: int = 5) -> list[Identities]:
    """Of learners that know each other."""
    keys = [Ed25519PrivateKey.generate() for _ in range(count)]
    known = frozenset(key.public_key().public_bytes_raw() for key in keys)
    return [Identities(key, known) for key in keys]
