"""Random numbers that only depend on a seed, the round and the learner's name, so that no state is needed."""

import hashlib
from collections.abc import Iterable


def uniform(seed: int, round: int, learner: str) -> float:
    """Return a pseudo-random number above 0 and below 1, which is independent for each learner and round.

    If a learner joins or leaves, the numbers of the others do not change, so mostly the same learners are selected.
    """
    digest = hashlib.blake2b(f"{seed}/{round}/{learner}".encode(), digest_size=8).digest()
    # Scale the 64 bits to the unit interval. Adding 0.5 keeps the result above 0.
    return (int.from_bytes(digest, "big") + 0.5) / 2**64


def in_random_order(seed: int, round: int, learners: Iterable[str]) -> list[str]:
    """Sort learners by their numbers from `uniform`. With thousands of them, this is faster than calling that."""
    common = hashlib.blake2b(f"{seed}/{round}/".encode(), digest_size=8)

    def digest_of(learner: str) -> bytes:
        hashed = common.copy()
        hashed.update(learner.encode())
        return hashed.digest()

    return sorted(learners, key=digest_of)
