"""Records which rows of a file a learner has held out, so that `metisfl predict --held-out` finds them again.

A row is known by its inputs and its target, and by the number of equal rows before it. Unlike its place in the file,
that is the same in a site's copy of the allowed columns, and after rows were added.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Self

import numpy as np
from numpy.typing import NDArray

from metisfl.host.files import PRIVATE, regular_file, replacing
from metisfl.sites.row_sets import keyed_ids
from metisfl.spec.derived import input_columns, recipe_of
from metisfl.spec.table import TableSpec
from metisfl.tables.preparation import is_missing
from metisfl_learner.tables.split import TableSplit, with_copy_numbers
from metisfl_reader.derivation import Derivation
from metisfl_reader.digests import Digests, value_digests
from metisfl_reader.reading import TableRows

_FILE = "held-out-rows-{}.npy"


def row_names(digests: Digests, key: bytes | None) -> Digests:
    """Return a different number for each row of a file that has a target, given the `value_digests` of all of them.

    A local run has a `key`, because its folder may be passed on.
    """
    names = with_copy_numbers(digests)
    return names if key is None else keyed_ids(names, key)


def checksum(names: Digests) -> int:
    """Return a number that changes with the `row_names` of a file, and with their order."""
    return int((names * np.arange(1, 2 * len(names), 2, dtype=np.uint64)).sum())


@dataclass(frozen=True, eq=False)
class HeldOutRecord:
    """The held-out rows of one table of one learner."""

    file_checksum: int
    """The `checksum` of the whole file, which learners may have divided among them."""

    names: Digests

    def save(self, state_dir: Path, index: int) -> None:
        """Write the record of a learner's table with this index. Raises OSError."""
        with replacing(state_dir / _FILE.format(index), PRIVATE) as file:
            np.save(file, np.concatenate([np.array([self.file_checksum], np.uint64), self.names]))

    @classmethod
    def all_in(cls, state_dir: Path) -> Iterator[Self]:
        """Yield the records of a learner. Raises OSError, and ValueError for a damaged file."""
        for path in sorted(state_dir.glob(_FILE.format("*"))):
            with regular_file(path) as file:  # A study's code can write into this folder.
                numbers = np.lib.format.read_array(file)
            if numbers.dtype != np.uint64 or numbers.ndim != 1 or not len(numbers):
                raise ValueError(f"{path} is damaged")
            yield cls(int(numbers[0]), numbers[1:])


@dataclass(frozen=True, eq=False)
class LabelledRows:
    """The rows of a file that have a target: their numbers in the file, and their `row_names`."""

    numbers: NDArray[np.intp]
    names: Digests

    @classmethod
    def of(cls, rows: TableRows, table: TableSpec, key: bytes | None) -> Self:
        """`rows` are those of the whole file, before rare values are pooled."""
        assert table.target is not None
        columns = [*input_columns(table), table.target]
        if not (recipe := recipe_of(table)).is_plain:
            rows = Derivation(replace(rows, digests=None), recipe, clips=True).table(columns)
        is_labelled = ~is_missing(rows.columns[table.target])
        names = row_names(value_digests(rows.columns, columns, len(rows.numbers))[is_labelled], key)
        return cls(rows.numbers[is_labelled], names)

    def held_out_in(self, split: TableSplit) -> HeldOutRecord:
        is_held_out = np.isin(self.numbers, split.rows.numbers[split.test])
        return HeldOutRecord(checksum(self.names), self.names[is_held_out])
