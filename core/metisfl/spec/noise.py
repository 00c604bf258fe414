"""Who adds the noise of differential privacy, with one row of facts each. `metisfl.schemes` hides the updates."""

from dataclasses import dataclass
from enum import Enum

from metisfl.spec.privacy import DifferentialPrivacySpec, PrivacyUnit


@dataclass(frozen=True)
class NoiseProperties:
    summary: str
    """The sentence that an offer shows to a site. It may contain `{unit}`, `{budget}` and `{colluders}`."""
    at_learners: bool = False
    """Each learner adds noise to its update, enforces its own budget, and reports what it has spent."""
    shared: bool = False
    """Each learner adds only a share of the noise, so that only the masked sum has all of it."""
    at_controller: bool = False
    """The controller reads and clips the updates, and adds noise to their sum."""
    secret_participants: bool = False
    """The privacy of learners depends on nobody knowing who takes part in a round."""


class Noise(Enum):
    NONE = NoiseProperties("no differential privacy")
    LEARNERS = NoiseProperties(
        "differential privacy for each {unit}, with noise from this site: {budget}", at_learners=True
    )
    SHARED = NoiseProperties(
        "differential privacy for each {unit}: {budget}. This site adds only a share of the noise, so ε rests on the "
        "masks, and on at most {colluders} of the learners colluding with the coordinator",
        at_learners=True,
        shared=True,
    )
    CONTROLLER = NoiseProperties(
        "no noise from this site; the controller says that it adds noise to hide whole sites: {budget}",
        at_controller=True,
        secret_participants=True,
    )

    @property
    def facts(self) -> NoiseProperties:
        return self.value


def noise_of(privacy: DifferentialPrivacySpec | None) -> Noise:
    if privacy is None:
        return Noise.NONE
    if privacy.shared_noise is not None:
        return Noise.SHARED
    return Noise.CONTROLLER if privacy.unit is PrivacyUnit.LEARNER else Noise.LEARNERS
