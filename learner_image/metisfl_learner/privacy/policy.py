"""What a site requires of a federation, whatever its controller asks for."""

from __future__ import annotations

from collections.abc import Sequence

from metisfl.logs import ContextLogger
from metisfl.secure_aggregation.identities import Identities
from metisfl.wire.capabilities import IDENTITY_KEYS, Need
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.masking import Masks
from metisfl_learner.privacy.protection import Clear, Protection
from metisfl_learner.terms import Terms


class SitePolicy:
    """Checks the terms of every Join, and chooses the protection for them."""

    def __init__(self, identities: Identities | None = None) -> None:
        """`identities`: this learner's identity key and those of the others, if the site has them."""
        self._identities = identities

    @property
    def needs(self) -> Sequence[Need]:
        """Capabilities that the controller must have."""
        if self._identities is None:
            return ()
        return (Need(IDENTITY_KEYS, "this learner has an identity key", "join without it"),)

    def accept(self, terms: Terms) -> None:
        """Raises FatalError if the learner must not take part on these terms."""
        if terms.evaluator:
            return  # Evaluators refuse every task that would send a model.
        if self._identities is not None and terms.secure_aggregation is None:
            raise FatalError(
                ExitCode.REFUSED,
                "this learner has an identity key, and the federation does not mask updates: set "
                "privacy.secureAggregation in a new federation, or join without an identity key",
            )

    def protection(self, terms: Terms, threads: int, log: ContextLogger) -> Protection:
        """A new protection for accepted terms."""
        if terms.evaluator or terms.secure_aggregation is None:
            return Clear()
        log.info("updates are masked: the controller learns only the sum of several learners' updates")
        return Masks(terms.secure_aggregation, threads, log, self._identities)
