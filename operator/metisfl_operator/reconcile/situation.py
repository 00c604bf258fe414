"""The input for conditions and status."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime

from metisfl.api import FederationDocument, LearnerDocument
from metisfl.spec import Federation
from metisfl.spec.status import FederationStatus
from metisfl_operator import names
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.reconcile.problem import Judgement, Problem
from metisfl_operator.resources.expose import exposed
from metisfl_operator.resources.metadata import Owner


@dataclass(frozen=True)
class Situation:
    """Everything that conditions and status depend on."""

    owner: Owner
    federation: Federation
    stage: Lifecycle
    observed: Observed
    awaited: int
    """Number of learners to wait for now: all that have pods, and one of each external group."""
    previous: FederationStatus
    now: datetime
    refused: list[Problem] = field(default_factory=list)
    short_of_partitions: dict[str, int] = field(default_factory=dict)
    queued: Judgement | None = None
    """The condition Queued, if the federation names a queue."""
    ignored_labels: list[str] = field(default_factory=list)
    """Warnings about labels of Kueue."""
    upgrade: Judgement | None = None
    """The condition UpgradeAvailable, if there is one."""
    workload_is_settled: bool = True
    """False if a write to the Workload has to be repeated."""
    loss: Judgement | None = None
    """The condition that reports a lost state, if it is lost."""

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
