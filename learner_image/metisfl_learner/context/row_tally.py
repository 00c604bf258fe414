"""Counts the rows of a learner's data, so that the status can show whether it uses all of them.

Only *usable* rows are counted: those that meet `spec.where` and have a target. Their number is what the learner would
report as its examples if it had all of its data to itself. A count of the file's rows would instead reveal, by
subtraction, how many rows were excluded. `TableAccess` adds the rows without a target where that is harmless.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from metisfl_learner.tables.usable_rows import Taken


class DataSize(NamedTuple):
    """What is known about all of a learner's data, in the fields of the message Ready."""

    usable_rows: int | None = None
    partitions: int | None = None
    """The number of partitions into which the learner's data is divided, if it uses only one of them."""

    rows_without_target: int = 0


@dataclass
class RowTally:
    """Collects what a learner's constructor reads and divides with the functions of this package."""

    partitions: set[int] = field(default_factory=set)
    """The numbers of partitions of the sources that the code has divided."""

    _images: dict[Path, int] = field(default_factory=dict)
    """The number of images in each folder of classes."""

    of_group: int | None = None
    """For an aggregator: the usable rows of its group."""

    _divided: Taken = field(default_factory=Taken)
    """What the functions of `partitioning` have returned."""

    _own_place: tuple[int, int] = (0, 1)

    @contextmanager
    def counting(self, place: tuple[int, int]) -> Iterator[None]:
        """Let `note_division` add to this tally within the block. `place` is `context.partition`."""
        self._own_place = place
        token = _current.set(self)
        try:
            yield
        finally:
            _current.reset(token)

    def add_images(self, folder: Path, count: int) -> None:
        self._images[folder] = count

    def add_division(self, rows: int, usable: int, place: tuple[int, int]) -> None:
        self._divided = self._divided.plus(rows, usable)
        # Code may also divide its data for other reasons, such as into folds.
        if place == self._own_place:
            self.partitions.add(place[1])

    def size(self, examples: int, tables: Taken, *, evaluator: bool) -> DataSize:
        """Return the size of the data of a learner that has `examples` training and held-out examples in all."""
        counts = self.partitions - {1}
        partitions = min(counts) if len(counts) == 1 else None
        usable_rows = self._usable_rows(examples, tables, takes_a_part=evaluator or bool(counts))
        return DataSize(usable_rows, partitions, tables.without_target if usable_rows else 0)

    def _usable_rows(self, examples: int, tables: Taken, *, takes_a_part: bool) -> int | None:
        """Return None if the code has filtered or combined rows itself, because its examples are then something else
        than the rows that were counted."""
        if self.of_group is not None:
            return self.of_group
        if tables.rows == examples:
            return tables.usable
        if self._divided.rows == examples:
            # If the code has divided a table's partition once more, the table's other partitions are unused too.
            return self._divided.usable + tables.usable - tables.rows

        # The code takes its own part of a folder, so the size of that part is not known here.
        images = sum(self._images.values())
        if images == examples or (images > examples and takes_a_part):
            return images
        return None


_current: ContextVar[RowTally | None] = ContextVar("row_tally", default=None)


def note_division(rows: int, usable: int, place: tuple[int, int]) -> None:
    """Tell the learner that is being constructed, if any, that partition `place` has `rows` of `usable` rows."""
    if (tally := _current.get()) is not None:
        tally.add_division(rows, usable, place)
