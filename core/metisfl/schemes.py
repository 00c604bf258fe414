"""The schemes that hide updates, with one row of facts each.

A spec's `scheme` says how updates are hidden, and its `noise` says who adds the noise of differential privacy
(`metisfl/spec/noise.py`). The controller's package `conductor.summation` says how each scheme joins a round.
"""

from dataclasses import dataclass
from enum import StrEnum


class Scheme(StrEnum):
    """How updates are hidden. The values of schemes that encrypt are sent in Join, and stored in model files."""

    CLEAR = "Clear"
    MASKS = "Masks"
    SWARM = "Swarm"
    CKKS = "Ckks"

    @property
    def facts(self) -> SchemeProperties:
        return FACTS[self]

    @classmethod
    def of_encryption(cls, name: object) -> Scheme:
        """Return the encryption scheme with this name. Raises ValueError if it is unknown or does not encrypt."""
        known = [scheme for scheme in cls if scheme.facts.encrypted]
        if name not in known:
            raise ValueError(f"encryption {name!r} is unknown; known: {', '.join(known)}")
        return cls(str(name))


@dataclass(frozen=True)
class SchemeProperties:
    """What other code needs to know about a scheme."""

    label: str = ""
    """The scheme's name in a summary."""
    masked: bool = False
    """Updates are masked integers, of which the controller can read only the sum."""
    encrypted: bool = False
    """Learners share a model key. The controller can read neither updates nor the versions after version 0."""
    learners_merge: bool = False
    """A learner reads the updates and computes the next version."""

    @property
    def readable_updates(self) -> bool:
        return not (self.masked or self.encrypted)


FACTS = {
    Scheme.CLEAR: SchemeProperties(),
    Scheme.MASKS: SchemeProperties(
        label="secure aggregation",
        masked=True,
    ),
    Scheme.SWARM: SchemeProperties(
        label="swarm",
        encrypted=True,
        learners_merge=True,
    ),
    Scheme.CKKS: SchemeProperties(
        label="encrypted with CKKS",
        encrypted=True,
    ),
}
