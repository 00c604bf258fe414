"""Keeps the learners behind a site's aggregator from using the same rows.

The aggregator adds up their examples and statistics, and the site's ε is that of the learner that has spent most. Both
are right only if no row is at two learners. Like `access`, this module imports neither pandas nor pydantic.
"""

import hashlib
from collections.abc import Set
from dataclasses import dataclass, field, replace
from fractions import Fraction
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from metisfl.host.files import write_private, write_text

if TYPE_CHECKING:
    from metisfl_learner.tables.split import TableSplit
    from metisfl_reader.reading import TableRows


class SameRowsError(Exception):
    """Several learners of the group use the same rows. The message names nothing of the site's data."""


@dataclass
class GroupRows:
    """Checks that a learner's rows are not used by the other learners behind the same aggregator.

    `folder` is shared by the group's learners on this machine, and is empty when the group starts. `parts` is the
    number of learners that divide each table, or 1 if each has its own.
    """

    folder: Path
    ordinal: int
    parts: int = 1
    _training_rows: dict[str, int] = field(default_factory=dict)
    """The number of training rows in each table that was read, by a digest of the table's content."""

    def part_of(self, rows: TableRows) -> TableRows:
        """Return this learner's rows. A row stays with its learner when others change, and so do all rows of a
        person."""
        if self.parts == 1:
            return rows
        assert rows.digests is not None
        is_own = (rows.digests >> np.uint64(32)) % np.uint64(self.parts) == self.ordinal
        columns = {name: values[is_own] for name, values in rows.columns.items()}
        return replace(rows, columns=columns, numbers=rows.numbers[is_own], digests=rows.digests[is_own])

    def add(self, split: TableSplit) -> None:
        """Note a table that the learner has read."""
        if len(split.train):
            content = hashlib.sha256()
            for values in split.rows.columns.values():
                # An array of texts holds only their addresses.
                content.update(
                    "\0".join(values).encode() if values.dtype.hasobject else np.ascontiguousarray(values).data
                )
            self._training_rows[content.hexdigest()] = len(split.train)

    def claim(self, examples: int | None) -> None:
        """Tell the other learners how much of its tables this one uses: `examples` rows, or with None all of them.

        Code that divides a table by itself is accepted. Raises SameRowsError if the learners together use more rows
        than a table has, and OSError.
        """
        for table_digest, rows in self._training_rows.items():
            share = Fraction(rows if examples is None else min(examples, rows), rows)
            # Written before the others are read, so that of any two learners, at least one sees the other.
            write_text(self.folder / f"{table_digest}.{self.ordinal}", str(share))
            if sum(Fraction(file.read_text()) for file in self.folder.glob(f"{table_digest}.*")) > 1:
                raise SameRowsError(
                    "the learners behind the site's aggregator read the same table, whose rows would be counted and "
                    "trained on several times; join with --divide-rows, or give each learner its own rows"
                )

    def claim_persons(self, digests: Set[str]) -> None:
        """Tell the other learners which persons this one has, with unit Person. Raises SameRowsError if another learner
        has one of them, and OSError."""
        own_file = self.folder / f"persons.{self.ordinal}"
        write_private(own_file, " ".join(digests).encode())
        for file in self.folder.glob("persons.*"):
            if file != own_file and not digests.isdisjoint(file.read_text().split()):
                raise SameRowsError(
                    "several learners behind the site's aggregator have rows of the same person, who would spend the "
                    "budget several times; join with --divide-rows, or give each learner its own persons and ids"
                )
