"""Keeps the partitions of a local run's learners when it is resumed, as the operator does in a cluster."""

import json
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from metisfl.federation.configuration import SOURCES_FILE
from metisfl.federation.partitions import EARLIER_PLAN, PartitionPlan, PlanError
from metisfl.federation.sources import Sources, SourcesFile
from metisfl.host.files import write_text
from metisfl.spec import FederationSpec, SpecError, load_federation


@dataclass(frozen=True)
class StoredPartitions:
    """The partition plan in a run's folder. Methods raise OSError."""

    root: Path

    @property
    def file(self) -> Path:
        return self.root / "partitions.json"

    @property
    def for_controller(self) -> Path:
        """The file with the plan for the controller, which does not say which partitions are free.

        It exists only if the plan is not the one that follows from the spec.
        """
        return self.root / "partition-plan.json"

    @property
    def _sources(self) -> Path:
        """The file that the controller reads beside `for_controller`."""
        return self.root / SOURCES_FILE

    @property
    def files(self) -> tuple[Path, ...]:
        return self.file, self.for_controller, self._sources

    def resumed(self, spec: FederationSpec, earlier_specs: Iterable[Path]) -> PartitionPlan:
        """Return the partition plan with which a resumed run continues.

        `earlier_specs` are files with the Federation of its last start, for runs of releases that stored no plan.

        If there is no room for new learners, the data is divided anew, and the controller warns of that. With
        differential privacy, only learners with data of their own can then be added, and others raise PlanError.
        """
        previous_plan = self._read_previous_plan(earlier_specs)
        if previous_plan is None:
            return PartitionPlan.of(spec)
        if not self.file.exists():
            write_text(self.root / EARLIER_PLAN, previous_plan.text())

        fresh_plan = PartitionPlan.of(spec)
        extended_plan = previous_plan.extended(spec.training_groups)
        if spec.differential_privacy is not None:
            extended_plan = Sources.on_one_machine(spec, previous_plan).extended().plan
        groups_without_room = [
            group.name
            for group in spec.training_groups
            if extended_plan.room(group.name) < min(group.size, fresh_plan.room(group.name))
        ]

        if spec.parent is not None:
            # A group's partitions follow from those of its aggregator.
            problem = "" if fresh_plan == previous_plan else "start the group with as many learners as before"
        elif groups_without_room:
            name = groups_without_room[0]
            problem = (
                f"no share is left for learner {extended_plan.room(name)} of group '{name}'. To add learners later, "
                "give them data of their own, or start a run with a larger learner.partitions"
            )
        else:
            return extended_plan

        if problem and spec.differential_privacy is not None:
            raise PlanError(
                "the data cannot be divided anew, because learners would get rows on which others have spent their "
                f"privacy budget: {problem}"
            )
        return fresh_plan

    def current(self, spec: FederationSpec) -> PartitionPlan:
        """The plan that the run's controller uses."""
        if self._sources.exists():
            return SourcesFile.model_validate_json(self._sources.read_bytes()).plan
        if self.for_controller.exists():
            return PartitionPlan.of_controller(self.for_controller.read_text(encoding="utf-8"))
        return PartitionPlan.of(spec)

    def save(self, plan: PartitionPlan, spec: FederationSpec) -> None:
        """Store the plan. The controller gets its own file only if the plan does not follow from `spec`."""
        write_text(self.file, plan.text())
        if plan == PartitionPlan.of(spec):
            self.for_controller.unlink(missing_ok=True)
            self._sources.unlink(missing_ok=True)
        else:
            write_text(self._sources, Sources.on_one_machine(spec, plan).text())
            write_text(self.for_controller, json.dumps(plan.for_controller()))

    def _read_previous_plan(self, earlier_specs: Iterable[Path]) -> PartitionPlan | None:
        """Return the plan of the run's last start, or None if it is not known. Raises PlanError.

        If no plan is stored, it is derived from the first readable Federation file in `earlier_specs`.
        """
        if self.file.exists():
            try:
                return PartitionPlan.parse(self.file.read_text(encoding="utf-8", errors="replace"))
            except PlanError as error:
                raise PlanError(f"{self.file} has {error}; restore it from a backup") from error
        for file in earlier_specs:
            with suppress(FileNotFoundError, SpecError):
                return self.current(load_federation(file).spec)
        return None
