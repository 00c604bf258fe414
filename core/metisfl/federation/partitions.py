"""Assigns partitions of the data to learners. Pure. Used by the operator, the controller and local runs.

Groups get consecutive partitions, in the order of the spec, and keep them, so scaling never moves data from one site to
another. If a group grows and the next partitions belong to another group, it gets an additional block of partitions.
Blocks are stored by name: `silo` is the first block of this group, and `silo+2` begins with its learner 2.

Learners with data of their own can still be added when no partition is left. Their blocks begin at `count` or later, so
they have numbers of their own, but no share of the data that was divided.
"""

import json
from collections.abc import Iterable, Mapping
from typing import Annotated, Any, Literal, Self

from pydantic import BaseModel, ConfigDict, Field, ValidationError, model_validator

from metisfl.spec import FederationSpec, LearnerGroup

_BLOCK_SEPARATOR = "+"
"""Separates a group's name, which cannot contain it, from the ordinal of the first learner in an additional block."""

EARLIER_PLAN = "earlier-partitions.json"
"""The file in the state directory of a local run whose release recorded no plan. It has the plan of that release."""

_ADVICE = (
    "a learner that is added later needs data of its own, such as another volume or another value of the parameter "
    "data, or a federation that was created with a larger learner.partitions"
)

_Count = Annotated[int, Field(ge=0, lt=1 << 60)]


class PlanError(ValueError):
    """A stored plan cannot be read. A new plan could move data between sites."""


class PartitionPlan(BaseModel):
    """Which partitions of the data each group has. Count and offsets are fixed when a federation is created. Later,
    blocks can only be added or extended."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    count: Annotated[int, Field(ge=1)]
    """Number of partitions of the data."""

    offsets: dict[str, _Count]
    """First partition of each block. A block below `count` ends where the next one begins."""

    sizes: dict[str, _Count]
    """The largest number of learners that each block ever had. These partitions stay reserved if it has fewer."""

    @model_validator(mode="after")
    def _check_same_blocks(self) -> Self:
        if self.offsets.keys() != self.sizes.keys():
            raise ValueError("offsets and sizes must be of the same groups")
        return self

    @classmethod
    def of(cls, spec: FederationSpec) -> Self:
        """Create the plan for a new federation.

        If the federation is the group behind an aggregator, its learners subdivide the partition that the parent has
        given to that aggregator.
        """
        own_plan = cls(count=spec.partition_count, offsets={}, sizes={}).extended(spec.training_groups)
        if spec.parent is None:
            return own_plan
        parent_partition = spec.parent.partition
        offsets = {name: offset + parent_partition.index * own_plan.count for name, offset in own_plan.offsets.items()}
        return own_plan.model_copy(update={"count": own_plan.count * parent_partition.count, "offsets": offsets})

    # ---- who has which share

    def index(self, group: str, ordinal: int) -> int:
        """Return the index of the partition of a group's learner. Raises ValueError if there is none left for it."""
        if group not in self.offsets:
            raise ValueError(f"group '{group}' has no share of the data: the groups with one are {list(self.offsets)}")

        # The learner is in the last block that begins at or before its ordinal.
        blocks = reversed(self._blocks(group))
        first_ordinal, name = next((first, name) for first, name in blocks if first <= ordinal)
        if ordinal - first_ordinal >= self._room_in(name):
            raise ValueError(
                f"no share of the data is left for learner {ordinal} of group '{group}': it was divided into "
                f"{self.count} when the federation was created; {_ADVICE}"
            )
        return self.offsets[name] + ordinal - first_ordinal

    def room(self, group: str) -> int:
        """Return the largest number of learners for which a group has partitions."""
        if group not in self.offsets:
            return 0
        first_ordinal, name = self._blocks(group)[-1]
        return first_ordinal + self._room_in(name)

    def has_added(self, group: str) -> bool:
        """Return whether a group was added with data of its own when no partition was left."""
        return self.offsets.get(group, 0) >= self.count

    def moves(self, learners: Iterable[str], new: PartitionPlan) -> bool:
        """Return whether the plan `new` gives rows that one of these learners had to another learner.

        `learners` has their ids, such as `silo-0`.
        """
        for learner in learners:
            group, _, ordinal = learner.rpartition("-")
            if int(ordinal) < self.room(group):
                index = self.index(group, int(ordinal))
                if new.count != self.count or new._holder(index) not in (None, learner):
                    return True
        return False

    def _holder(self, index: int) -> str | None:
        """The id of the learner that has this partition, or would get it if its group grew."""
        earlier_blocks = [(offset, name) for name, offset in self.offsets.items() if offset <= index]
        if not earlier_blocks:
            return None
        offset, name = max(earlier_blocks)
        group, first_ordinal = _parse_block(name)
        return f"{group}-{first_ordinal + index - offset}"

    def extended(self, groups: Iterable[LearnerGroup]) -> Self:
        """Add partitions for groups that are new or have grown, as far as there are any left."""
        plan = self
        for group in groups:
            plan = plan._with_room(group.name, group.size)
        return plan

    def with_added(self, group: str, wanted: int) -> Self:
        """Return the plan with a block beyond `count`, so that the group can have `wanted` learners."""
        first_ordinal = self.room(group)
        name = f"{group}{_BLOCK_SEPARATOR}{first_ordinal}" if first_ordinal else group
        offset = max([self.count, *(start + self.sizes[block] for block, start in self.offsets.items())])
        offsets = {**self.offsets, name: offset}
        return self.model_copy(update={"offsets": offsets, "sizes": {**self.sizes, name: wanted - first_ordinal}})

    def used_by(self, learners: Mapping[str, int]) -> Self:
        """Return a copy of the plan whose block sizes fit the number of learners that each group has or had."""
        sizes = dict(self.sizes)
        for name in self._partitions:
            group, first_ordinal = _parse_block(name)
            sizes[name] = max(0, min(learners.get(group, 0) - first_ordinal, self._room_in(name)))
        return self.model_copy(update={"sizes": sizes})

    def _blocks(self, group: str) -> list[tuple[int, str]]:
        """First ordinal and name of each block of a group, in order."""
        prefix = group + _BLOCK_SEPARATOR
        names = [name for name in self.offsets if name == group or name.startswith(prefix)]
        return sorted((_parse_block(name)[1], name) for name in names)

    @property
    def _partitions(self) -> dict[str, int]:
        """The offsets of the blocks that are partitions of the divided data."""
        return {name: offset for name, offset in self.offsets.items() if offset < self.count}

    def _room_in(self, block: str) -> int:
        """Return the largest number of learners that a block can have."""
        offset = self.offsets[block]
        if offset >= self.count:
            return self.sizes[block]
        return min([self.count, *(other for other in self.offsets.values() if other > offset)]) - offset

    def _with_room(self, group: str, wanted: int) -> Self:
        """The plan with partitions for `wanted` learners of a group, as far as there are any left."""
        # Fill the group's blocks in turn, and add new ones. A later block is named after its first learner's ordinal.
        plan = self
        block_name = group
        first_ordinal = 0
        while True:
            offset = plan.offsets.get(block_name, plan._first_free)
            room = plan._room_in(block_name) if block_name in plan.offsets else plan.count - offset
            size = min(max(wanted - first_ordinal, 0), room)
            if block_name not in plan.offsets and size <= 0:
                return plan

            # A block never shrinks.
            size = max(size, plan.sizes.get(block_name, 0))
            offsets = {**plan.offsets, block_name: offset}
            sizes = {**plan.sizes, block_name: size}
            plan = plan.model_copy(update={"offsets": offsets, "sizes": sizes})
            first_ordinal += size
            block_name = f"{group}{_BLOCK_SEPARATOR}{first_ordinal}"

    @property
    def _first_free(self) -> int:
        """The index of the first partition after all reserved ones."""
        return max((offset + self.sizes[name] for name, offset in self._partitions.items()), default=0)

    # ---- as it is stored, and as the controller is told of it

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read what `text()` has written. Raises PlanError."""
        try:
            return cls.model_validate_json(text)
        except ValidationError as error:
            raise PlanError(f"no readable partition plan: {error.errors()[0]['msg']}") from error

    def text(self) -> str:
        return json.dumps(self.model_dump(), sort_keys=True)

    @classmethod
    def of_controller(cls, text: str) -> Self:
        """Read the controller's file, see `for_controller`. Raises ValueError."""
        file = _ControllerFile.model_validate_json(text)
        plan = cls(count=file.count, offsets=file.offsets, sizes=dict.fromkeys(file.offsets, 0))
        # It does not say which partitions are in use, so treat all as used.
        return plan.used_by({_parse_block(name)[0]: plan.count for name in plan.offsets})

    def for_controller(self) -> dict[str, Any]:
        """Content of METISFL_PARTITION_PLAN: `{"count": 4, "offsets": {"silo-a": 0, "silo-b": 2}}`.

        Blocks beyond `count` are left out. The file with the sources has them.
        """
        return _ControllerFile(count=self.count, offsets=self._partitions).model_dump(exclude_none=True)


def without_partitions(rooms: Mapping[str, int]) -> str:
    """Say which learners cannot take part, and what to do. `rooms` is `Sources.short_of_partitions`, and the text is
    empty if that is."""
    problems = [
        f"only {room} of the learners of group {group} can take part" if room else f"group {group} cannot take part"
        for group, room in rooms.items()
    ]
    if not problems:
        return ""
    return f"{', and '.join(problems)}, because the data is already divided among the others; {_ADVICE}"


def _parse_block(name: str) -> tuple[str, int]:
    """The group in a block's name, and the ordinal of the block's first learner."""
    group, _, first = name.partition(_BLOCK_SEPARATOR)
    return group, int(first or 0)


class _ControllerFile(BaseModel):
    """The content of METISFL_PARTITION_PLAN."""

    model_config = ConfigDict(extra="forbid")

    count: Annotated[int, Field(ge=1)]
    offsets: dict[str, _Count]
    further_blocks: Literal[True] | None = None
    """It has no meaning, but releases up to 0.10.0 have stored it."""
