"""Finds the learners that were given the same source of data, and divides it among them alone. Pure.

A source is the file or folder that a learner parameter names. The spec does not say which parameters are paths, so
every parameter is treated as one, and the learner picks the parameter from which it reads its data.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection, Mapping
from posixpath import isabs, normpath
from typing import NamedTuple, Self, TypeAlias

from pydantic import BaseModel

from metisfl.federation.locations import (
    IMAGE,
    ONE_MACHINE,
    OWN_MACHINES,
    Location,
    Mounts,
    is_on_volume,
    locate,
    locate_unnamed,
    may_overlap,
)
from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import FederationSpec, LearnerGroup
from metisfl.spec.aggregators import SourcePartitionSpec
from metisfl.wire.sources import DATA, UNNAMED


class Block(NamedTuple):
    """A group's consecutive partitions of a source. They begin at `first`, and the source has `total` partitions."""

    first: int
    total: int


_WHOLE = Block(0, 1)

Division: TypeAlias = Mapping[str, Block | None]
"""Each group's partitions of its main source, by the group's name. None stands for those of the partition plan."""


class SourcesFile(BaseModel):
    """What `Sources.text` writes."""

    plan: PartitionPlan
    mounts: dict[str, Mounts]


class Sources:
    """Works out which learners of a federation read the same source of data, and their partitions of it.

    `mounts` has an entry for each learner group. The images and volumes in `spec` are not used, because a controller
    does not get them.
    """

    def __init__(self, spec: FederationSpec, plan: PartitionPlan, mounts: Mapping[str, Mounts]) -> None:
        self.spec = spec
        self.plan = plan
        self.mounts = mounts
        self.parameters = {group.name: {**spec.learner.parameters, **group.parameters} for group in spec.learner_groups}
        """The learner parameters of each group."""
        self.locations: dict[str, dict[str, Location | None]] = {}
        """For each group, where its parameters and UNNAMED lead. None means that each learner has its own data."""
        for name, parameters in self.parameters.items():
            named = {parameter: locate(mounts[name], value) for parameter, value in parameters.items()}
            self.locations[name] = named | {UNNAMED: locate_unnamed(mounts[name])}

        groups = [group for group in spec.training_groups if group.name in plan.offsets]
        self._groups = {group.name: group for group in sorted(groups, key=lambda group: plan.offsets[group.name])}
        self._sizes = {
            group.name: dict.fromkeys(self._divided_by_learners(group), group.learners_per_replica) for group in groups
        }
        """For each group, the number of partitions that each replica has of those sources."""
        self._blocks = {
            group.name: {name: self._block(group, name) for name in self.locations[group.name]} for group in groups
        }

    @classmethod
    def on_one_machine(cls, spec: FederationSpec, plan: PartitionPlan | None = None) -> Self:
        """Return the sources of a federation without pods. `plan` is by default that of a new federation."""
        mounts = {group.name: OWN_MACHINES if group.external else ONE_MACHINE for group in spec.learner_groups}
        return cls(spec, plan or PartitionPlan.of(spec), mounts)

    @classmethod
    def parse(cls, spec: FederationSpec, text: str) -> Self:
        """Read what `text()` has written for this spec. Raises ValueError."""
        file = SourcesFile.model_validate_json(text)
        if unknown := [group.name for group in spec.learner_groups if "/" not in file.mounts.get(group.name, ())]:
            raise ValueError(f"the mounts of the groups {unknown} are missing")
        return cls(spec, file.plan, file.mounts)

    def text(self) -> str:
        """Return the plan and the mounts as JSON with a stable order."""
        return json.dumps({"plan": self.plan.model_dump(), "mounts": self.mounts}, sort_keys=True) + "\n"

    def extended(self) -> Self:
        """Return the sources with a plan that also has the learners that were added, as far as that is possible.

        They get the partitions that are still free. After that, only learners with data of their own can be added.
        """
        plan = self.plan.extended(self.spec.training_groups)
        for group in self.spec.training_groups:
            if plan.room(group.name) < group.size and self._adds_own_data(group, plan):
                plan = plan.with_added(group.name, group.size)
        return self if plan == self.plan else type(self)(self.spec, plan, self.mounts)

    def _adds_own_data(self, group: LearnerGroup, plan: PartitionPlan) -> bool:
        """Return whether the group's learners that `plan` lacks would read data that no learner in it reads."""
        source = self._main_source(group.name)
        if source is None:
            return True
        # Without any other group, nothing shows that the source is not the one that earlier groups have divided.
        divided = [self._main_source(other.name) for other in self.spec.training_groups if plan.room(other.name)]
        return bool(divided) and source not in divided

    def _main_source(self, group: str) -> Location | None:
        return self.locations[group][self._main_name(group)]

    def _main_name(self, group: str) -> str:
        return DATA if DATA in self.locations[group] else UNNAMED

    @property
    def short_of_partitions(self) -> dict[str, int]:
        """The groups that have more learners than the plan, each with the number of learners that it can have."""
        rooms = ((group, self.plan.room(group.name)) for group in self.spec.training_groups)
        return {group.name: room for group, room in rooms if room < group.size}

    def partitions(self, group: str, ordinal: int) -> dict[str, SourcePartitionSpec]:
        """Return a learner's partition of each source of data, by the name of the parameter that gives the source.

        The key UNNAMED stands for data that no parameter names. A source is left out if the learner's partition of it
        is the one in the plan. Raises ValueError if the plan has no partition for the learner.
        """
        if group not in self._groups:
            return {}
        planned_partition = (self.plan.index(group, ordinal), self.plan.count)
        partitions = {}
        for name, block in self._blocks[group].items():
            if block is None:
                continue
            size = self._sizes[group].get(name, 1)
            index = 0 if block == _WHOLE else block.first + ordinal * size
            if size > 1 or (index, block.total) != planned_partition:
                partitions[name] = SourcePartitionSpec.model_construct(index=index, count=block.total, size=size)
        return partitions

    def possibly_shared(self, group: str) -> list[str]:
        """Return the parameters that give this group and other learners one path, which may or may not lead to copies
        of the same file. That is an absolute path at an external site, a path in different images, or a further source
        that an added group does not divide with the others."""
        learner_group = self._groups.get(group)
        if learner_group is None:
            return []

        names = []
        for name, value in self.parameters[group].items():
            location = self.locations[group][name]
            groups_without_override = [other for other in self._groups.values() if name not in other.parameters]
            receivers = [learner_group] if name in learner_group.parameters else groups_without_override
            if learner_group.external:
                is_unclear = isabs(value) and sum(other.size for other in receivers) > 1
            elif not self._may_share(learner_group, name):
                readers = [other for other in self._groups if self.locations[other].get(name) == location]
                is_unclear = location is not None and len(readers) > 1
            else:
                received = {self.locations[other.name][name] for other in receivers}
                images = {each for each in received if each and each.kind == IMAGE}
                is_unclear = len(images) > 1 and location in images
            if is_unclear:
                names.append(name)
        return names

    def trained_on(self, evaluators: str) -> dict[str, bool]:
        """Return whether learners train on each file that the group `evaluators` has as a parameter.

        The keys are normalised paths. A path is left out if the spec does not give the answer.
        """
        trained = [source for group in self.spec.training_groups for source in self._named_sources(group.name)]
        trained_locations = {location for _, location in trained if location is not None}
        is_trained_on = {}
        for value, location in self._named_sources(evaluators):
            if location in trained_locations:
                is_trained_on[normpath(value)] = True
            elif not any(may_overlap((value, location), other) for other in trained):
                is_trained_on[normpath(value)] = False
        return is_trained_on

    def _named_sources(self, group: str) -> list[tuple[str, Location | None]]:
        return [(value, self.locations[group][name]) for name, value in self.parameters[group].items() if value]

    def sharing_data(self) -> list[str]:
        """Return the groups in which a learner's parameter `data` leads to the same data as another learner's."""
        readers: Counter[Location | None] = Counter()
        sources = {}
        for group in self.spec.learner_groups:
            if group.pods and self.parameters[group.name].get(DATA):
                source = sources[group.name] = self.locations[group.name][DATA]
                readers[source] += group.pods * group.learners_per_replica
        return [group for group, source in sources.items() if source is not None and readers[source] > 1]

    @property
    def division(self) -> Division:
        """How the main sources are divided. The main source of a group is its parameter `data`, if it has that."""
        return {group: blocks[self._main_name(group)] for group, blocks in self._blocks.items()}

    def moves(self, learners: Collection[str], plan: PartitionPlan, division: Division | None) -> bool:
        """Return whether rows that one of these learners had under an earlier plan and division now go to another
        learner. `division` is None if an earlier release ran, which divided every source by the plan."""
        groups = {learner.rpartition("-")[0] for learner in learners}
        for group in groups & plan.offsets.keys():
            # A block of None means that the plan divides the group's source.
            old_block = None if division is None else division.get(group)
            new_block = self.division.get(group)
            old_partitions = old_block or Block(plan.offsets[group], plan.count)
            members = (learner for learner in learners if learner.rpartition("-")[0] == group)

            if new_block == _WHOLE:
                has_moved = division is not None and old_partitions != _WHOLE
            elif group not in self._groups:
                has_moved = old_block != _WHOLE and plan.moves(members, self.plan)
            elif old_block is None and new_block is None:
                has_moved = plan.moves(members, self.plan)
            elif old_partitions != (new_block or Block(self.plan.offsets[group], self.plan.count)):
                has_moved = True
            else:
                # Code without a table may divide the source by context.partition.
                has_moved = self.spec.table is None and plan.moves(members, self.plan)
            if has_moved:
                return True
        return False

    def _block(self, group: LearnerGroup, name: str) -> Block | None:
        """Return the group's partitions of the source that the parameter `name` gives it.

        Returns None if the partition plan applies.
        """
        location = self.locations[group.name][name]
        if location is None:
            return _WHOLE

        # The groups that read this source get consecutive partitions.
        readers = self._readers(group, name)
        sizes = [min(each.size, self.plan.room(each.name)) * self._sizes[each.name].get(name, 1) for each in readers]
        first = sum(sizes[: readers.index(group)])
        total = max(sum(sizes), 1)

        # Below a parent, they take or subdivide the partitions that the parent has given to this federation.
        if (parent := self.spec.parent) is not None:
            given = (parent.source_partitions or {}).get(name, parent.partition)
            if name in self._sizes[group.name]:
                return Block(given.index + first, given.count)
            return Block(given.index * total + first, given.count * total)
        if name in self._sizes[group.name]:
            return Block(first, total)

        planned_groups = [other for other in self._groups.values() if not self.plan.has_added(other.name)]
        is_given_to_group = name in group.parameters or is_on_volume(location)
        has_single_reader = total == 1 and (is_given_to_group or len(self.plan.offsets) > 1)
        if readers == planned_groups and not has_single_reader:
            # The plan reserves partitions, so that no rows move when learners are added or removed.
            return None
        return Block(first, total)

    def _readers(self, group: LearnerGroup, name: str) -> list[LearnerGroup]:
        """Return the groups that divide a group's source, including itself."""
        location = self.locations[group.name][name]
        if location is None or not self._may_share(group, name):
            return [group]
        candidates = [other for other in self._groups.values() if self._may_share(other, name)]
        return [other for other in candidates if self.locations[other.name].get(name) == location]

    def _divided_by_learners(self, group: LearnerGroup) -> list[str]:
        """Return the group's sources that have a partition for each learner behind an aggregator, not for each replica.

        That is needed if the readers' replicas stand for different numbers of learners. They would otherwise divide the
        source by different counts, and partition 1 of 4 need not be a part of partition 0 of 2.
        """
        names = self.locations[group.name]
        if (parent := self.spec.parent) is not None:
            return [name for name, given in (parent.source_partitions or {}).items() if given.size > 1]
        return [name for name in names if len({each.learners_per_replica for each in self._readers(group, name)}) > 1]

    def _may_share(self, group: LearnerGroup, name: str) -> bool:
        """Return whether a group counts among the readers of a source. A group that was added with its own data does
        not change how the others divide their further sources."""
        return name == self._main_name(group.name) or not self.plan.has_added(group.name)


def division_text(division: Division) -> str:
    """Return the division as JSON, for the controller's history."""
    return json.dumps(division, sort_keys=True)


def parse_division(text: str) -> Division:
    """Read what `division_text` has written. Raises ValueError and TypeError."""
    # JSON has a list for each Block, and null where the partition plan applies.
    stored_blocks = dict(json.loads(text))
    return {group: block and Block(*block) for group, block in stored_blocks.items()}
