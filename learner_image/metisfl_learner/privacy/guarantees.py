"""The protection that a learner's updates have had, recorded so that later terms cannot take it away."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from metisfl.host import files
from metisfl_learner.exits import ExitCode, FatalError

FILE = "privacy.json"
"""The file in the learner's state directory. It applies to all federations, because a controller chooses its own
UID."""


@dataclass(frozen=True)
class Guarantees:
    """The protections of a learner's updates. `min_contributors` is 0 if it is not known. `epsilon` and `delta` are 0
    without differential privacy."""

    secure_aggregation: bool = False
    identity_keys: bool = False
    min_contributors: int = 0
    epsilon: float = 0.0
    delta: float = 0.0
    encryption: bool = False
    persons: bool = False
    private_metrics: bool = False
    masked_metrics: bool = False
    colluders: int = 0
    """0 unless the noise is shared."""

    def lost_in(self, offered: Guarantees) -> str | None:
        """Describe how `offered` is weaker than these guarantees; None if it is not."""
        return self._lost_secrecy(offered) or self._lost_noise(offered)

    def _lost_secrecy(self, offered: Guarantees) -> str | None:
        """Describe how `offered` has weaker masks or encryption, or return None if it does not."""
        if self.encryption and not offered.encryption:
            return "this learner's models were encrypted before, and now it has no model key"
        if self.secure_aggregation and offered.encryption:
            return "this learner's updates were masked before, and now they could be read with the sites' model key"
        if self.secure_aggregation and not offered.secure_aggregation:
            return "this learner's updates were masked before, and now privacy.secureAggregation is not set"
        if self.masked_metrics and not offered.masked_metrics:
            return "this learner's metrics were masked before, and now the controller could read them"
        if self.identity_keys and not offered.identity_keys:
            return "this learner had an identity key before, and was now started without --identity and --peers"
        if offered.min_contributors < self.min_contributors:
            return (
                f"privacy.secureAggregation.minContributors was {self.min_contributors} before, and is now "
                f"{offered.min_contributors}"
            )
        return None

    def _lost_noise(self, offered: Guarantees) -> str | None:
        """Describe how `offered` has weaker differential privacy, or return None if it does not."""
        if self.epsilon and not offered.epsilon:
            return "this learner trained with privacy.differentialPrivacy before, and now it is not set"
        if self.persons and not offered.persons:
            return "privacy.differentialPrivacy.unit was Person before, and is now Example"
        if self.private_metrics and not offered.private_metrics:
            return "this learner's metrics had noise before, and now they would be exact"
        if self.epsilon and offered.colluders and not self.colluders:
            return "this learner added the whole noise before, and now privacy.differentialPrivacy.sharedNoise is set"
        if 0 < offered.colluders < self.colluders:
            return (
                f"privacy.differentialPrivacy.sharedNoise.colluders was {self.colluders} before, and is now "
                f"{offered.colluders}"
            )
        for name, before, now in (("epsilon", self.epsilon, offered.epsilon), ("delta", self.delta, offered.delta)):
            if 0 < before < now:
                return f"privacy.differentialPrivacy.{name} was {before:g} before, and is now {now:g}"
        return None

    @classmethod
    def read(cls, file: Path) -> Guarantees:
        """Read the recorded guarantees, which are none if the file does not exist. Raises FatalError if it cannot be
        read."""
        try:
            stored = cls(**json.loads(files.decoded(file.read_bytes())))
            return cls(
                secure_aggregation=bool(stored.secure_aggregation),
                identity_keys=bool(stored.identity_keys),
                min_contributors=int(stored.min_contributors),
                epsilon=float(stored.epsilon),
                delta=float(stored.delta),
                encryption=bool(stored.encryption),
                persons=bool(stored.persons),
                private_metrics=bool(stored.private_metrics),
                masked_metrics=bool(stored.masked_metrics),
                colluders=int(stored.colluders),
            )
        except FileNotFoundError, NotADirectoryError:
            return cls()
        except (OSError, ValueError, TypeError) as error:
            raise FatalError(
                ExitCode.SETTINGS,
                f"{file} records how this learner's updates were protected, and cannot be read: {error}. Delete it to "
                "accept the federation's current settings",
            ) from error

    def write(self, file: Path) -> None:
        """Record these guarantees in `file`. Raises OSError."""
        file.parent.mkdir(parents=True, exist_ok=True)
        files.write_text(file, json.dumps(asdict(self)) + "\n")
