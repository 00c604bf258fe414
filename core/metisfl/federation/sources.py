"""Finds the learners that were given the same source of data, and divides it among them alone. Pure.

A source is the file or folder that a learner parameter names. The spec does not say which parameters are paths, so
every parameter is treated as one, and the learner picks the parameter from which it reads its data.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from pathlib import PurePosixPath
from posixpath import isabs, normpath
from typing import Any, NamedTuple, TypeAlias

from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import FederationSpec, LearnerGroup
from metisfl.spec.aggregators import PartitionSpec
from metisfl.wire.sources import DATA, UNNAMED

_OF_ONE_NODE = {"hostPath", "emptyDir", "ephemeral"}
"""The kinds of volume whose content depends on where a pod runs, or on what its init containers write."""


class Block(NamedTuple):
    """A group's consecutive partitions of a source. They begin at `first`, and the source has `total` partitions."""

    first: int
    total: int


_WHOLE = Block(0, 1)

Division: TypeAlias = Mapping[str, Block | None]
"""Each group's partitions of its main source, by the group's name. None stands for those of the partition plan."""


class Sources:
    """Works out which learners of a federation read the same source of data, and their partitions of it.

    `on_one_machine` says that there are no pods, so that images and volumes have no effect.
    """

    def __init__(self, spec: FederationSpec, plan: PartitionPlan, *, on_one_machine: bool = False) -> None:
        self._spec = spec
        self.plan = plan
        groups = [group for group in spec.training_groups if group.name in plan.offsets]
        self._groups = {group.name: group for group in sorted(groups, key=lambda group: plan.offsets[group.name])}
        self._locations = {group.name: _locations(spec, group, on_one_machine) for group in groups}
        self._blocks = {group.name: self._blocks_of(group) for group in groups}

    def partitions(self, group: str, ordinal: int) -> dict[str, PartitionSpec]:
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
            index = 0 if block == _WHOLE else block.first + ordinal
            if (index, block.total) != planned_partition:
                partitions[name] = PartitionSpec.model_construct(index=index, count=block.total)
        return partitions

    def possibly_shared(self, group: str) -> list[str]:
        """Return the parameters with which the spec gives one absolute path to a learner of this external group and to
        other learners. Only the sites know whether that path is the same file on all of their machines."""
        learner_group = self._groups.get(group)
        if learner_group is None or not learner_group.external:
            return []

        names = []
        for name, value in {**self._spec.learner.parameters, **learner_group.parameters}.items():
            groups_without_override = [other for other in self._groups.values() if name not in other.parameters]
            receivers = [learner_group] if name in learner_group.parameters else groups_without_override
            if isabs(value) and sum(other.size for other in receivers) > 1:
                names.append(name)
        return names

    @property
    def division(self) -> Division:
        """How the main sources are divided. The main source of a group is its parameter `data`, if it has that."""
        return {group: blocks.get(DATA, blocks[UNNAMED]) for group, blocks in self._blocks.items()}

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
                has_moved = self._spec.table is None and plan.moves(members, self.plan)
            if has_moved:
                return True
        return False

    def _blocks_of(self, group: LearnerGroup) -> dict[str, Block | None]:
        return {name: self._block(group, name) for name in self._locations[group.name]}

    def _block(self, group: LearnerGroup, name: str) -> Block | None:
        """Return the group's partitions of the source that the parameter `name` gives it.

        Returns None if the partition plan applies.
        """
        location = self._locations[group.name][name]
        if location is None:
            return _WHOLE

        # The groups that read this source get consecutive partitions, one for each learner.
        readers = [reader for reader in self._groups.values() if self._locations[reader.name].get(name) == location]
        sizes = [min(reader.size, self.plan.room(reader.name)) for reader in readers]
        first = sum(sizes[: readers.index(group)])
        total = max(sum(sizes), 1)

        # Below a parent, they subdivide the partition that the parent has given to this federation.
        if (parent := self._spec.parent) is not None:
            parent_partition = (parent.source_partitions or {}).get(name, parent.partition)
            return Block(parent_partition.index * total + first, parent_partition.count * total)

        has_single_reader = total == 1 and (name in group.parameters or len(self.plan.offsets) > 1)
        if len(readers) == len(self._groups) and not has_single_reader:
            # The plan reserves partitions, so that no rows move when learners are added or removed.
            return None
        return Block(first, total)


def _locations(spec: FederationSpec, group: LearnerGroup, on_one_machine: bool) -> dict[str, object]:
    """Identify the data that each parameter of a group points to, and under UNNAMED the data on its volumes.

    The values are only meant to be compared: they are equal for groups that read the same data. A value is None if each
    learner has files of its own.
    """
    parameters = {**spec.learner.parameters, **group.parameters}
    if group.external:
        return dict.fromkeys([*parameters, UNNAMED])
    if on_one_machine:
        return {name: normpath(value) for name, value in parameters.items()} | {UNNAMED: []}

    mounts = {normpath(str(mount.get("mountPath"))): mount for mount in group.volume_mounts}
    locations = {name: _location(normpath(value), group, mounts) for name, value in parameters.items()}
    # The code may read from any volume, except for scratch space such as /dev/shm.
    data_mounts = [path for path in sorted(mounts) if "emptyDir" not in _volume(group, mounts[path])]
    data_locations = [_location(path, group, mounts) for path in data_mounts]
    return locations | {UNNAMED: None if None in data_locations else data_locations}


def _location(path: str, group: LearnerGroup, mounts: Mapping[str, Mapping[str, Any]]) -> object:
    """Return where a path in the group's pods leads, or None if that differs between the pods."""
    enclosing_mounts = [folder for folder in mounts if PurePosixPath(path).is_relative_to(folder)]
    if not enclosing_mounts:
        # A relative path is part of the project, which all groups share.
        return (group.image, path) if isabs(path) else path

    # The innermost mount hides the others.
    folder = max(enclosing_mounts, key=len)
    mount = mounts[folder]
    if "subPathExpr" in mount:
        return None
    volume = _volume(group, mount)
    path_in_volume = PurePosixPath(str(mount.get("subPath", ""))) / PurePosixPath(path).relative_to(folder)
    if _OF_ONE_NODE.isdisjoint(volume):
        return volume, path_in_volume
    return volume, path_in_volume, group.node_selector, group.affinity, group.init_containers


def _volume(group: LearnerGroup, mount: Mapping[str, Any]) -> dict[str, Any]:
    """Return the mounted volume without the fields that do not affect its content."""
    volume = next((declared for declared in group.volumes if declared.get("name") == mount.get("name")), {})
    content = {}
    for kind, fields in volume.items():
        if isinstance(fields, dict):
            content[kind] = {field: value for field, value in fields.items() if field != "readOnly"}
    return content


def division_text(division: Division) -> str:
    """Return the division as JSON, for the controller's history."""
    return json.dumps(division, sort_keys=True)


def parse_division(text: str) -> Division:
    """Read what `division_text` has written. Raises ValueError and TypeError."""
    # JSON has a list for each Block, and null where the partition plan applies.
    stored_blocks = dict(json.loads(text))
    return {group: block and Block(*block) for group, block in stored_blocks.items()}
