"""Finds the learners that were given the same source of data, and divides it among them alone. Pure.

A source is the file or folder that a learner parameter names. The spec does not say which parameters are paths, so
every parameter is treated as one, and the learner picks the parameter from which it reads its data. In pods, each
mounted folder is a source too, for the paths that no parameter names.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping
from functools import cached_property
from itertools import accumulate
from posixpath import isabs, normpath
from typing import NamedTuple, Self

from pydantic import BaseModel

from metisfl.federation.locations import (
    IMAGE,
    ONE_MACHINE,
    OWN_MACHINES,
    SCRATCH,
    FileSystem,
    Location,
    Mounts,
    is_on_volume,
    may_overlap,
)
from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import FederationSpec, LearnerGroup
from metisfl.spec.aggregators import SourcePartitionSpec
from metisfl.wire.sources import DATA, ROOT, UNNAMED


class Block(NamedTuple):
    """A group's consecutive partitions of a source. They begin at `first`, and the source has `total` partitions."""

    first: int
    total: int


class _Readers(NamedTuple):
    """The groups that divide one source. They get consecutive partitions."""

    blocks: dict[str, Block]
    by_learners: bool
    """Whether there is a partition for each learner behind an aggregator, not for each replica."""
    are_all_planned: bool
    """Whether they are exactly the groups among which the partition plan divides."""


_WHOLE = Block(0, 1)
_MOST_COMMON_FOLDERS = 32
"""Limits the folders of other groups that a learner is told about. One group cannot have more mounts."""

type Division = Mapping[str, Block | None]
"""Each group's partitions of its main source, by the group's name. None stands for those of the partition plan.

A key such as `silo/data` is a group's name followed by a mounted folder that it divides in another way.
"""


class SourcesFile(BaseModel):
    """What `Sources.text` writes."""

    plan: PartitionPlan
    mounts: dict[str, Mounts]


class Sources:
    """Works out which learners of a federation read the same source of data, and their partitions of it.

    `mounts` has an entry for each learner group. The images and volumes in `spec` are not used, because a controller
    does not get them. A source is only resolved when it is needed, because most parameters are no paths.
    """

    def __init__(self, spec: FederationSpec, plan: PartitionPlan, mounts: Mapping[str, Mounts]) -> None:
        self.spec = spec
        self.plan = plan
        self.mounts = mounts
        self.parameters = {group.name: {**spec.learner.parameters, **group.parameters} for group in spec.learner_groups}
        """The learner parameters of each group."""
        self._files = {group: FileSystem(mounts[group]) for group in self.parameters}

        groups = [group for group in spec.training_groups if group.name in plan.offsets]
        self._groups = {group.name: group for group in sorted(groups, key=lambda group: plan.offsets[group.name])}
        self._planned = [group for group in self._groups if not plan.has_added(group)]
        self._replicas = {group.name: min(group.size, plan.room(group.name)) for group in groups}
        self._given = (spec.parent.source_partitions if spec.parent else None) or {}
        self._locations: dict[tuple[str, str], Location | None] = {}
        self._readers_by_name: dict[str, dict[Location | None, _Readers]] = {}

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

    def names(self, group: str) -> list[str]:
        """Return the names of a group's sources: its parameters, UNNAMED, and the folders of its pods."""
        return [*self.parameters[group], UNNAMED, *self._folders.get(group, ())]

    def location(self, group: str, name: str) -> Location | None:
        """Return where one of the group's `names` leads. None means that each learner has its own data."""
        if (group, name) not in self._locations:
            files = self._files[group]
            if name == UNNAMED:
                alike = [other for other in self._planned if self._main_name(other) == self._main_name(group)]
                location = files.locate_unnamed(self._files[other] for other in alike)
            elif name.startswith(ROOT):
                location = files.locate_folder(name, self.location(group, UNNAMED))
            else:
                location = files.locate(self.parameters[group][name])
            self._locations[group, name] = location
        return self._locations[group, name]

    @cached_property
    def _folders(self) -> dict[str, list[str]]:
        """The folders that are sources, for each group with pods. There are none if no group mounts data.

        They include the folders of other groups, because a group that mounts nothing there reads other files.
        """
        in_pods = [group for group in self._groups if self.mounts[group] not in (ONE_MACHINE, OWN_MACHINES)]
        if self.spec.parent is not None:
            return {group: [name for name in self._given if name.startswith(ROOT)] for group in in_pods}

        planned = [group for group in in_pods if not self.plan.has_added(group)]
        mounted = Counter(folder for group in planned for folder in sorted(self._files[group].data_mounts))
        common = [folder for folder, _ in mounted.most_common(_MOST_COMMON_FOLDERS)]
        folders = {}
        for group in in_pods:
            scratch = [folder for folder, volume in self.mounts[group].items() if volume == Location(SCRATCH)]
            if with_data := [*common, *self._files[group].data_mounts]:
                folders[group] = sorted({ROOT, *with_data, *scratch})
        return folders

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
        return self.location(group, self._main_name(group))

    def _main_name(self, group: str) -> str:
        return DATA if DATA in self.parameters[group] else UNNAMED

    @property
    def short_of_partitions(self) -> dict[str, int]:
        """The groups that have more learners than the plan, each with the number of learners that it can have."""
        rooms = ((group, self.plan.room(group.name)) for group in self.spec.training_groups)
        return {group.name: room for group, room in rooms if room < group.size}

    def partitions(self, group: str, ordinal: int) -> dict[str, SourcePartitionSpec]:
        """Return a learner's partition of each source of data, by the source's name.

        Unless it is a folder, a source is left out if the learner's partition of it is the one in the plan. Raises
        ValueError if the plan has no partition for the learner.
        """
        if group not in self._groups:
            return {}
        planned_partition = (self.plan.index(group, ordinal), self.plan.count)
        partitions = {}
        for name in self.names(group):
            index, count = planned_partition
            size = 1
            if block := self._block(group, name):
                size = self._groups[group].learners_per_replica if self._readers(group, name).by_learners else 1
                index = 0 if block == _WHOLE else block.first + ordinal * size
                count = block.total
            if size > 1 or (index, count) != planned_partition or name.startswith(ROOT):
                partitions[name] = SourcePartitionSpec.model_construct(index=index, count=count, size=size)
        return partitions

    def unread_shares(self, divided: Mapping[str, Collection[str]]) -> list[tuple[str, str, str]]:
        """Return each (group, folder, other group) in which the other group does not take its share of the folder.

        `divided` has the names of the sources that each group's code divides, as far as they are known. The spec only
        shows who mounts a volume, and not who reads it.
        """
        known = {
            group: {self.location(group, name): name for name in names if name in self._folders.get(group, ())}
            for group, names in divided.items()
            # An aggregator does not say what its learners read, and UNNAMED may be on any mount.
            if group in self._groups and self._groups[group].aggregator is None and UNNAMED not in names
        }
        unread = []
        for group, folders in known.items():
            for location, folder in folders.items():
                others = [other for other in self._readers(group, folder).blocks if other in known]
                unread += [(group, folder, other) for other in others if location not in known[other]]
        return unread

    def possibly_shared(self, group: str) -> list[str]:
        """Return the sources that this group does not divide with other learners, although they may have the same data.

        That is an absolute path at an external site, a path in different images, a further source of an added group, or
        data whose path is unknown while only some of the volumes differ.
        """
        if group not in self._groups:
            return []
        return [name for name in self.names(group) if self._is_unclear(self._groups[group], name)]

    def _is_unclear(self, group: LearnerGroup, name: str) -> bool:
        location = self.location(group.name, name)
        if name == UNNAMED:
            if group.external or DATA in self.parameters[group.name]:
                return False
            without_data = [other for other in self._groups if DATA not in self.parameters[other]]
            others = [other for other in without_data if self.location(other, name) != location]
            return any(self._files[group.name].may_have_same_data(self._files[other]) for other in others)
        if location is not None and not self._may_share(group.name, name):
            others = [other for other in self._groups if other != group.name]
            return any(location in self._locations_like(other, name) for other in others)
        if name.startswith(ROOT):
            return False

        groups_without_override = [other for other in self._groups.values() if name not in other.parameters]
        receivers = [group] if name in group.parameters else groups_without_override
        if group.external:
            return isabs(self.parameters[group.name][name]) and sum(other.size for other in receivers) > 1
        received = {self.location(other.name, name) for other in receivers}
        images = {each for each in received if each and each.kind == IMAGE}
        return len(images) > 1 and location in images

    def trained_on(self, evaluators: str) -> dict[str, bool]:
        """Return whether learners train on each file that the group `evaluators` has as a parameter.

        The keys are normalised paths. A path is left out if the spec does not give the answer.
        """
        trained = {source for group in self.spec.training_groups for source in self._named_sources(group.name)}
        trained_locations = {location for _, location in trained if location is not None}
        is_trained_on = {}
        for value, location in self._named_sources(evaluators):
            if location in trained_locations:
                is_trained_on[normpath(value)] = True
            elif not any(may_overlap((value, location), other) for other in trained):
                is_trained_on[normpath(value)] = False
        return is_trained_on

    def _named_sources(self, group: str) -> list[tuple[str, Location | None]]:
        return [(value, self.location(group, name)) for name, value in self.parameters[group].items() if value]

    def sharing_data(self) -> list[str]:
        """Return the groups in which a learner's parameter `data` leads to the same data as another learner's."""
        readers: Counter[Location | None] = Counter()
        sources = {}
        for group in self.spec.learner_groups:
            if group.pods and self.parameters[group.name].get(DATA):
                source = sources[group.name] = self.location(group.name, DATA)
                readers[source] += group.pods * group.learners_per_replica
        return [group for group, source in sources.items() if source is not None and readers[source] > 1]

    @cached_property
    def division(self) -> Division:
        """How the main sources are divided. The main source of a group is its parameter `data`, if it has that."""
        division = {group: self._block(group, self._main_name(group)) for group in self._groups}
        for group, folders in self._folders.items():
            if DATA not in self.parameters[group]:
                blocks = {each: self._block(group, each) for each in folders if each in self._files[group].data_mounts}
                division |= {group + folder: block for folder, block in blocks.items() if block != division[group]}
        return division

    def moves(self, learners: Collection[str], plan: PartitionPlan, division: Division | None) -> bool:
        """Return whether rows that one of these learners had under an earlier plan and division now go to another
        learner. `division` is None if an earlier release ran, which divided every source by the plan."""
        groups = {learner.rpartition("-")[0] for learner in learners}
        for source in groups | (self.division.keys() & (division or {}).keys()):
            group = source.partition(ROOT)[0]
            if group not in groups or group not in plan.offsets:
                continue
            # A block of None means that the plan divides the group's source.
            old_block = None if division is None else division.get(source)
            new_block = self.division.get(source)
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

    def _block(self, group: str, name: str) -> Block | None:
        """Return the group's partitions of a source, or None if the partition plan applies."""
        location = self.location(group, name)
        if location is None:
            return _WHOLE
        readers = self._readers(group, name)
        block = readers.blocks[group]

        # Below a parent, the readers take or subdivide the partitions that the parent has given to this federation.
        if self.spec.parent is not None:
            given = self._given.get(name, self.spec.parent.partition)
            if readers.by_learners:
                return Block(given.index + block.first, given.count)
            return Block(given.index * block.total + block.first, given.count * block.total)

        is_given_to_group = name in self._groups[group].parameters or is_on_volume(location)
        has_single_reader = block.total == 1 and (is_given_to_group or len(self.plan.offsets) > 1)
        if readers.are_all_planned and not readers.by_learners and not has_single_reader:
            # The plan reserves partitions, so that no rows move when learners are added or removed.
            return None
        return block

    def _readers(self, group: str, name: str) -> _Readers:
        """Return the groups that divide a group's source, including itself."""
        location = self.location(group, name)
        if location is None or not self._may_share(group, name):
            return self._divide([group], name)
        # A path in the code is often the default of the parameter `data`, and groups that set it do not read that path.
        is_folder = name.startswith(ROOT)
        key = ROOT + self._main_name(group) if is_folder and self.spec.parent is None else name
        if key not in self._readers_by_name:
            groups_at = defaultdict(list)
            for other in self._groups:
                reads_alike = not is_folder or self._main_name(other) == self._main_name(group)
                if reads_alike and self._may_share(other, name):
                    for each in self._locations_like(other, name):
                        groups_at[each].append(other)
            self._readers_by_name[key] = {each: self._divide(groups, name) for each, groups in groups_at.items()}
        return self._readers_by_name[key][location]

    def _locations_like(self, group: str, name: str) -> set[Location | None]:
        """Return what a group reads where another reads the source `name`. It may mount a volume at another folder."""
        if name.startswith(ROOT):
            return {self.location(group, folder) for folder in self._folders.get(group, ())}
        return {self.location(group, name)} if name == UNNAMED or name in self.parameters[group] else set()

    def _divide(self, groups: list[str], name: str) -> _Readers:
        """Give the groups consecutive partitions of a source.

        If their replicas stand for different numbers of learners, each learner gets a partition. They would otherwise
        divide the source by different counts, and partition 1 of 4 need not be a part of partition 0 of 2.
        """
        learners = {group: self._groups[group].learners_per_replica for group in groups}
        if self.spec.parent is None:
            by_learners = len(set(learners.values())) > 1
        else:
            by_learners = name in self._given and self._given[name].size > 1
        sizes = [self._replicas[group] * (learners[group] if by_learners else 1) for group in groups]
        *firsts, total = accumulate(sizes, initial=0)
        blocks = {group: Block(first, max(total, 1)) for group, first in zip(groups, firsts, strict=True)}
        return _Readers(blocks, by_learners, groups == self._planned)

    def _may_share(self, group: str, name: str) -> bool:
        """Return whether a group counts among the readers of a source. A group that was added with its own data does
        not change how the others divide their further sources."""
        return name == self._main_name(group) or not self.plan.has_added(group)


def division_text(division: Division) -> str:
    """Return the division as JSON, for the controller's history."""
    return json.dumps(division, sort_keys=True)


def parse_division(text: str) -> Division:
    """Read what `division_text` has written. Raises ValueError and TypeError."""
    # JSON has a list for each Block, and null where the partition plan applies.
    stored_blocks = dict(json.loads(text))
    return {group: block and Block(*block) for group, block in stored_blocks.items()}
