"""A site's keys and earlier terms, which decide how its updates must be protected, with or without a policy."""

from collections.abc import Callable, Mapping
from copy import copy
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.keys import ModelKey
from metisfl.faults import Warn
from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.schemes import Scheme
from metisfl.secure_aggregation.identities import Identities
from metisfl.wire.layout import Layout
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.learner import Weights
from metisfl_learner.privacy.ckks import Ckks
from metisfl_learner.privacy.guarantees import FILE, Guarantees
from metisfl_learner.privacy.masking import ComparedTerms, Masks
from metisfl_learner.privacy.protection import Clear, Protection
from metisfl_learner.privacy.swarm import Swarm
from metisfl_learner.terms import Terms

if TYPE_CHECKING:
    from metisfl.sites.policy import MaskingPolicy

_ENCRYPTED: Mapping[Scheme, Callable[[ModelKey, Terms], Protection]] = {Scheme.SWARM: Swarm, Scheme.CKKS: Ckks}


class Safeguards:
    """Refuses terms with less protection than the site requires or has had, and chooses the protection for others."""

    def __init__(
        self, identities: Identities | None = None, state_dir: Path | None = None, key: ModelKey | None = None
    ) -> None:
        """Load the guarantees that earlier terms gave. Raises FatalError if they cannot be read.

        `identities` has this learner's identity key and those of the others, if the site has them. Without `state_dir`,
        earlier terms are remembered only until the process ends. With a model `key`, all terms without encryption are
        refused.
        """
        self._identities = identities
        self._key = key
        self._file = None if state_dir is None else state_dir / FILE
        self._guarantees = Guarantees() if self._file is None else Guarantees.read(self._file)
        self._untrained: dict[str, Weights] = {}

    @property
    def identities(self) -> Identities | None:
        return self._identities

    @property
    def key_fingerprint(self) -> str:
        """The fingerprint of the model key; empty without one."""
        return "" if self._key is None else self._key.fingerprint

    def accept(self, terms: Terms, log: ContextLogger) -> None:
        """Check a federation's terms against this learner's keys and earlier guarantees, and remember the new
        guarantees.

        Raises FatalError if the learner must not take part on these terms.
        """
        self._check_encryption(terms)
        if terms.evaluator:
            # Evaluators refuse every task that would send a model, but their metrics are exact.
            metrics_guarantee = Guarantees(
                private_metrics=self._guarantees.private_metrics, masked_metrics=self._guarantees.masked_metrics
            )
            self._refuse_loss(metrics_guarantee.lost_in(Guarantees()))
            return

        if self._identities is not None and terms.secure_aggregation is None:
            raise FatalError(
                ExitCode.REFUSED,
                "this learner has an identity key, and the federation does not mask updates: set "
                "privacy.secureAggregation in a new federation, or join without an identity key",
            )
        offered = self._guarantees_of(terms)
        self._refuse_loss(self._guarantees.lost_in(offered))
        if offered != self._guarantees:
            self._record(offered, log)

    def _refuse_loss(self, loss: str | None) -> None:
        """Raise FatalError if `loss` is given. It describes the protection that new terms would take away."""
        if loss:
            consent = "" if self._file is None else f"delete {FILE} in the learner's state directory and "
            raise FatalError(ExitCode.REFUSED, f"{loss}. To accept the weaker protection, {consent}start it again")

    def _check_encryption(self, terms: Terms) -> None:
        """Raise FatalError unless the federation encrypts with this learner's model key, or neither has a key."""
        if terms.encryption is None and self._key is not None:
            raise FatalError(
                ExitCode.REFUSED,
                "this learner has a model key, and the federation does not encrypt models: set topology.type Swarm or "
                "privacy.secureAggregation.type Ckks in a new federation, or join without a model key",
            )
        if terms.encryption is None:
            return
        if self._key is None or terms.encryption.key_fingerprint != self._key.fingerprint:
            needed_fingerprint = terms.encryption.key_fingerprint
            own_fingerprint = self.key_fingerprint or "none"
            raise FatalError(
                ExitCode.REFUSED,
                f"the federation needs the model key {needed_fingerprint}, and this learner has {own_fingerprint}",
            )
        transport = terms.transport
        if transport.updates or transport.control:
            raise FatalError(ExitCode.REFUSED, "the controller has sent invalid settings for encryption")

    def check_untrained(self) -> None:
        """Raise EncryptionError if this learner has a model key, and has had models with different layouts.

        Call this before a learner that has seen versions sends its initial model, which is not encrypted.
        """
        if self._key is not None and len(self._untrained) > 1:
            raise EncryptionError("this learner's model has changed, and may contain weights of an encrypted version")

    def first_weights(self, layout: Layout, untrained: Weights) -> Weights:
        """Return the initial weights of this process's first instance with this layout. A later instance may return
        trained ones, for example if the model is a global variable, and initial weights are sent in the clear."""
        return self._untrained.setdefault(layout.digest, untrained)

    def protection(
        self, terms: Terms, threads: int, log: ContextLogger, warn: Warn, policy: MaskingPolicy | None
    ) -> Protection:
        """Return a new protection for accepted terms. Raises FatalError if the policy needs an identity key."""
        if self._key is not None:
            log.info("models are encrypted with the model key %s", self._key.fingerprint)
            return _ENCRYPTED[terms.transport.scheme](self._key, terms)
        if terms.evaluator or terms.secure_aggregation is None:
            return Clear()

        if policy and policy.require_attestations and self._identities is None:
            raise FatalError(
                ExitCode.SETTINGS,
                "the policy sets secureAggregation.requireAttestations, and this learner has no identity key; join "
                "with --identity and --peers",
            )

        log.info("updates are masked: the controller learns only the sum of several learners' updates")
        masking = copy(terms.secure_aggregation)
        masking.min_contributors = max(self._guarantees.min_contributors, policy.min_contributors if policy else 0)
        return Masks(masking, threads, warn, self._identities, ComparedTerms.of(terms), colluders=terms.colluders)

    def _guarantees_of(self, terms: Terms) -> Guarantees:
        """Return the guarantees that these terms give this learner."""
        budget = terms.differential_privacy or pb.DifferentialPrivacy()
        without_masks = Guarantees(
            epsilon=budget.epsilon,
            delta=budget.delta,
            encryption=terms.encryption is not None,
            persons=budget.persons,
            private_metrics=terms.private_metrics,
            colluders=budget.colluders,
        )
        if terms.secure_aggregation is None:
            return without_masks
        return replace(
            without_masks,
            secure_aggregation=True,
            masked_metrics=terms.masks_metrics,
            identity_keys=self._identities is not None,
            min_contributors=terms.secure_aggregation.min_contributors,
        )

    def _record(self, guarantees: Guarantees, log: ContextLogger) -> None:
        self._guarantees = guarantees
        if self._file is not None:
            try:
                guarantees.write(self._file)
            except OSError as error:
                log.warning("%s was not saved, so less protection would be accepted after a restart: %s", FILE, error)
