"""Chooses what the controller does for a federation's table."""

from dataclasses import dataclass
from functools import partial

from metisfl.spec import FederationSpec
from metisfl_controller.conductor.privacy.spending import PrivacyAccount
from metisfl_controller.conductor.tables.analyses import Analyses
from metisfl_controller.conductor.tables.given_preparation import GivenPreparation
from metisfl_controller.conductor.tables.private_statistics import PrivateStatistics
from metisfl_controller.conductor.tables.statistics import Statistics
from metisfl_controller.conductor.tables.sums.host import Services
from metisfl_controller.state.parts.found_at_start import FoundAtStart


@dataclass(frozen=True)
class TableWork:
    """The work for a federation's table. No field is set if the federation has no table."""

    analyses: Analyses | None = None
    statistics: Statistics | None = None
    given_preparation: GivenPreparation | None = None

    @classmethod
    def of(cls, spec: FederationSpec, services: Services, privacy: PrivacyAccount, found: FoundAtStart) -> TableWork:
        """Create the work that the spec asks for."""
        if spec.analyses is not None:
            return cls(analyses=Analyses(spec, services))
        table = spec.derived_table
        if table is None:
            return cls()
        given_preparation = partial(
            GivenPreparation, table, services.store_thread, services.checkpoints, services.connections.handle
        )
        if spec.evaluates_only:
            return cls(given_preparation=given_preparation())
        private = PrivateStatistics(spec, privacy, found, services.warnings) if table.is_private else None
        statistics = Statistics(table, services, private)
        # A group gets its scaling from its parent.
        if spec.parent is not None or not (table.has_statistics and spec.kind.facts.has_rounds):
            return cls(statistics=statistics)
        return cls(statistics=statistics, given_preparation=given_preparation(statistics))

    @property
    def sums(self) -> Analyses | Statistics | None:
        """The work that asks questions on the learners' Sums calls, if there is any."""
        return self.analyses or self.statistics

    @property
    def min_count(self) -> int:
        """The smallest count that the statistics show. It exceeds `table.minCount` if persons have several rows."""
        document = self.statistics.document if self.statistics else None
        return document.min_count if document else 1
