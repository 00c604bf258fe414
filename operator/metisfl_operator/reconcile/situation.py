"""The value that the steps of a pass hand on to each other."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime

from metisfl.api import FederationDocument, LearnerDocument
from metisfl.federation.sources import Sources
from metisfl.spec import Federation
from metisfl.spec.status import FederationStatus
from metisfl_operator import names
from metisfl_operator.reconcile.kueue.placement import Placement
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.reconcile.problem import Judgement, Problem
from metisfl_operator.resources.edition import Rollout
from metisfl_operator.resources.expose import exposed
from metisfl_operator.resources.metadata import Manifest, Owner
from metisfl_operator.resources.pod_settings import Upgrade
from metisfl_operator.settings import Settings


@dataclass(frozen=True)
class Situation:
    """What a pass has read and decided so far. Each step returns a copy, and the status follows from the last one.

    Steps remove from `observed` and `previous` what no longer applies, such as the end of a run that continues.
    """

    owner: Owner
    federation: Federation
    stage: Lifecycle
    observed: Observed
    awaited: int
    """Number of learners to wait for now: all that have pods, and one of each external group."""
    previous: FederationStatus
    now: datetime
    refused: list[Problem] = field(default_factory=list)
    """Everything that keeps the federation from running as specified."""
    short_of_partitions: dict[str, int] = field(default_factory=dict)
    manifest: Manifest = field(default_factory=dict)
    """The Federation as the API server has it."""
    upgrade: Upgrade | None = None
    upgrade_available: Judgement | None = None
    """The condition UpgradeAvailable, if the operator has other settings for the pods."""
    loss: Judgement | None = None
    """The condition that reports a lost state, if it is lost."""
    rollout: Rollout = field(default_factory=Rollout)
    sources: Sources | None = None
    """Who reads which data. None until the partition plan has been read, and if that is unreadable."""
    queued: Judgement | None = None
    """The condition Queued, if the federation names a queue."""
    placement: Placement | None = None
    ignored_labels: list[str] = field(default_factory=list)
    """Warnings about labels of Kueue."""
    workload_is_settled: bool = True
    """False if a write to the Workload has to be repeated."""
    undeleted: dict[str, str] = field(default_factory=dict)
    """Why pods on a lost node could not be deleted, by name."""

    def pod_settings(self, settings: Settings) -> Settings:
        """Return the operator's `settings` with those that this federation keeps through an upgrade."""
        return self.upgrade.pods.applied_to(settings) if self.upgrade else settings

    @property
    def configuration(self) -> Manifest | None:
        """The controller's ConfigMap, whose annotations store the decisions of earlier passes."""
        return self.observed.child("ConfigMap", names.controller_name(self.owner.name))

    @property
    def document(self) -> FederationDocument | None:
        return self.observed.document

    @property
    def connected(self) -> int:
        return sum(learner.connected for learner in self._members)

    @property
    def endpoint(self) -> str:
        """The controller's address for learners: the exposed one, or else the one in the cluster."""
        service = self.observed.child("Service", names.exposure_name(self.owner.name))
        return exposed(self.federation, service) or names.endpoint(self.owner.name, self.owner.namespace)

    @property
    def absent(self) -> list[str]:
        """External groups without a connected learner."""
        return [name for name, count in self._connected_by_external_group().items() if not count]

    @property
    def away(self) -> list[LearnerDocument]:
        """The learners that have joined before, of the external groups that now have no connected learner."""
        absent_groups = self.absent
        return [
            learner
            for learner in self._members
            if learner.group in absent_groups and (learner.last_seen or learner.contributions)
        ]

    @property
    def learners(self) -> int:
        """Number of learners that should run now: those to wait for, and additional ones of external groups."""
        if not self.stage.learners_run:
            return 0
        return self.awaited + sum(max(0, count - 1) for count in self._connected_by_external_group().values())

    def _connected_by_external_group(self) -> dict[str, int]:
        """Number of connected learners in each external group."""
        spec = self.federation.spec
        connected = Counter(learner.group for learner in self._members if learner.connected)
        groups = spec.training_groups or spec.learner_groups
        return {group.name: connected[group.name] for group in groups if group.external}

    @property
    def _members(self) -> Sequence[LearnerDocument]:
        """The learners that train or, if there are only evaluators, those."""
        if self.document is None:
            return ()
        return self.document.evaluators if self.federation.spec.evaluates_only else self.document.learners
