"""Keyed hashes, by which a local run recognises the rows of a table in another file.

Like `access`, this module imports neither pandas nor pydantic until a table is read.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Self

import numpy as np
from numpy.typing import NDArray

from metisfl.host.files import PRIVATE, replacing

if TYPE_CHECKING:
    from metisfl.tables.preparation import Columns

type Hashes = NDArray[np.uint64]

_NO_KEY = bytes(32)
_LEAST_DISTINCT = 8
"""Tables with fewer different rows can be equal by chance."""


def _joined(parts: Iterable[Hashes]) -> Hashes:
    return np.concatenate([np.empty(0, np.uint64), *parts])


@dataclass(frozen=True, eq=False)
class RowHashes:
    """Recognises the rows that a learner has used."""

    rows: Hashes
    """The hash of each of these rows, unless its values are so common that other rows have them by chance."""

    tables: Hashes
    """For each table, the sum of the hashes of all its rows. It also recognises a table with common values."""

    @classmethod
    def pooled(cls, parts: Collection[RowHashes]) -> Self:
        return cls(_joined(part.rows for part in parts), _joined(part.tables for part in parts))

    def with_earlier(self, earlier: RowHashes) -> RowHashes:
        """Return these hashes with those of `earlier` that they lack."""
        rows = _joined([self.rows, earlier.rows[~np.isin(earlier.rows, self.rows)]])
        return RowHashes(rows, np.union1d(self.tables, earlier.tables))

    def has_table(self, hashes: Hashes) -> bool:
        """Return whether these are exactly the rows of one table, or of all, as when learners have divided a file."""
        return bool(len(self.tables)) and hashes.sum() in [*self.tables, self.tables.sum()]

    def save(self, path: Path) -> None:
        """Write a file that only its owner can read. Raises OSError."""
        with replacing(path, PRIVATE) as file:
            np.save(file, self.rows)
            np.save(file, self.tables)

    @classmethod
    def load(cls, path: Path) -> Self:
        """Read a file that `save` has written. Raises OSError, and ValueError or EOFError for a damaged file."""
        with path.open("rb") as file:
            return cls(np.load(file), np.load(file))


@dataclass(eq=False)
class HashedTables:
    """Collects the hashes of the tables that a learner reads. A split that it reads again counts once."""

    key: bytes | None = field(repr=False)
    """None if the user has no home for a key. The hashes must then not outlast the run."""

    trees: dict[str, HashedTables] = field(default_factory=dict)
    """The rows of each analysis of boosted trees, by its name. Each has its own columns."""

    _used: dict[int, tuple[RowHashes, int]] = field(default_factory=dict)
    _held_out: dict[int, Hashes] = field(default_factory=dict)

    def add(self, columns: Columns, names: Sequence[str], used: NDArray[np.intp], held_out: NDArray[np.intp]) -> None:
        """Note the values in the columns `names` of the rows that are trained on or counted, and of held-out ones."""
        from metisfl.sites.row_sets import keyed_ids
        from metisfl_reader.copies import FEW_TWINS, expected_twins
        from metisfl_reader.digests import value_digests

        hashes = keyed_ids(value_digests(columns, names, len(columns[names[0]])), self.key or _NO_KEY)
        if len(held_out):
            self._held_out[int(hashes[held_out].sum())] = hashes[held_out]
        if len(used):
            is_distinctive = expected_twins((columns[name][used] for name in names), len(used)) < FEW_TWINS
            table = _joined([hashes[used], hashes[held_out]])
            is_recognisable = is_distinctive.any() or len(np.unique(table)) >= _LEAST_DISTINCT
            tables = np.array([table.sum()] if is_recognisable else [], np.uint64)
            self._used[int(hashes[used].sum())] = RowHashes(hashes[used[is_distinctive]], tables), len(used)

    @property
    def used(self) -> RowHashes:
        return RowHashes.pooled([hashes for hashes, _ in self._used.values()])

    @property
    def used_count(self) -> int:
        return sum(count for _, count in self._used.values())

    @property
    def held_out(self) -> Hashes:
        return _joined(self._held_out.values())
