"""Sets of a table's rows, and by how many persons two of them differ. Pure.

Sums over two sets that differ by a few persons give these persons' values by subtraction.

A row is recognised by a hash of all its cells, whatever the order of rows and columns. If many hashes have changed,
edited rows cannot be told from new ones, and as few persons as possible are assumed to be new. A copy with only the
allowed columns counts as such an edit.
"""

import hashlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

import numpy as np
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from numpy.typing import NDArray

type Ids = NDArray[np.uint64]
type RowSet = NDArray[np.bool_]
"""For each row of a table, whether it is in the set."""

TABLE = "the table"
"""The name that is used instead of an analysis's name for the rows of statistics, training or validation."""

_SAMPLE_ROWS = 1000


@dataclass(frozen=True, eq=False)
class UsedRows:
    """The rows of a site's file that each analysis of a study uses. All arrays have one value for each row."""

    digests: Ids
    """The digest of each row's cells. It does not depend on the study."""

    persons: Ids | None
    """Digests of the column `table.person`, if it is set."""

    sets: Mapping[str, Sequence[RowSet]]
    """The sets of rows of each analysis. There are several if the site cannot tell which of them the analysis uses."""

    columns: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The columns that each analysis reads."""

    of_columns: Mapping[str, Mapping[str, RowSet]] = field(default_factory=dict)
    """The rows of each analysis and column, if the analysis sums over fewer of them than its set has."""

    sources: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The columns from which each derived column is computed."""

    conditions: Mapping[str, Mapping[str, RowSet]] = field(default_factory=dict)
    """For each analysis, the sets of rows that its expressions treat differently, by the text of their condition."""

    criteria: Mapping[str, Collection[str]] = field(default_factory=dict)
    """For each analysis, the texts of those `conditions` that are part of a `where`. The census counts their rows."""

    path: str = ""
    """The absolute path of the file; empty if the rows are a DataFrame, or only a part of their file."""


@dataclass(frozen=True, eq=False)
class Snapshot:
    """The rows of one state of a file, without their values. `ids` are sorted and distinct."""

    ids: Ids
    persons: Ids | None = None

    @classmethod
    def of(cls, rows: UsedRows, key: bytes) -> tuple[Snapshot, NDArray[np.intp]]:
        """Return the snapshot of a file's rows, and the row of the file for each id. `key` has 32 bytes."""
        ids = keyed_ids(rows.digests, key)
        order = np.argsort(ids, kind="stable")
        ids = ids[order]
        # Identical rows get consecutive ids: each adds the number of its copies that come before it.
        earlier_copies = np.arange(len(ids)) - np.searchsorted(ids, ids)
        persons = None if rows.persons is None else keyed_ids(rows.persons[order], key)
        return cls(ids + earlier_copies.astype(np.uint64), persons), order

    @classmethod
    def from_bytes(cls, content: bytes) -> Snapshot:
        """Read what `to_bytes` has written. Raises ValueError."""
        values = np.frombuffer(content, "<u8", offset=1)
        array_count = content[0]
        ids, *persons = values.reshape(array_count, -1)
        return cls(ids, *persons)

    def to_bytes(self) -> bytes:
        """Serialise the snapshot as one byte with the number of arrays, followed by the ids and any persons."""
        arrays = [array.astype("<u8").tobytes() for array in (self.ids, self.persons) if array is not None]
        return b"".join([bytes([len(arrays)]), *arrays])

    @cached_property
    def name(self) -> str:
        return hashlib.sha256(self.to_bytes()).hexdigest()

    @property
    def owners(self) -> Ids:
        """The id of each row's person. Without persons, each row counts as one."""
        return self.ids if self.persons is None else self.persons

    def count(self, rows: RowSet, enough: int) -> int:
        """Count the persons in a set of rows. Counting may stop once it has reached `enough`."""
        return _count_distinct(self.owners[rows], enough)


class Difference(NamedTuple):
    """The number of persons by which two sets differ. `is_certain` is False if the file has changed so much that the
    number is only a lower bound."""

    persons: int
    is_certain: bool = True


class RowSetComparison:
    """Compares sets of the rows of two snapshots.

    A row that was edited has another id. So a row that only the earlier snapshot has may be the same as one that only
    the later has, and a new column or a date of export must not make two sets seem far apart.
    """

    def __init__(self, earlier: Snapshot, later: Snapshot) -> None:
        self._earlier = earlier
        self._later = later
        self.counts_rows = earlier.persons is None and later.persons is None
        """Whether rows are counted instead of persons. Two sets then differ by at least the difference in size."""

        # Look up each later row among the earlier ones. `_in_earlier` marks the later rows that are found, and
        # `_in_later` the earlier rows that they match.
        positions = np.minimum(np.searchsorted(earlier.ids, later.ids), len(earlier.ids) - 1)
        self._in_earlier = earlier.ids[positions] == later.ids
        self._in_later = np.zeros(len(earlier.ids), np.bool_)
        self._in_later[positions[self._in_earlier]] = True

    @property
    def is_unchanged(self) -> bool:
        """Whether both snapshots have the same rows."""
        return bool(self._in_earlier.all() and self._in_later.all())

    @property
    def shares_most_rows(self) -> bool:
        """Whether more than half of the rows of the smaller snapshot are in the other one."""
        return 2 * int(np.count_nonzero(self._in_earlier)) > min(len(self._earlier.ids), len(self._later.ids))

    def small_file_difference(self, min_count: int) -> Difference | None:
        """Return what `small_difference` does for all rows of both snapshots.

        Without persons, an edited row counts there as two, one removed and one added. Here it may be one.
        """
        if difference := self.small_difference(np.ones_like(self._in_later), np.ones_like(self._in_earlier), min_count):
            return difference
        removed = self._earlier.count(~self._in_later, min_count)
        added = self._later.count(~self._in_earlier, min_count)
        persons = max(removed, added)
        # With the same persons on both sides, `small_difference` has counted each of them once.
        may_be_few = 0 < persons < min_count and not self._have_same_persons
        return Difference(persons, is_certain=False) if may_be_few else None

    def small_difference(self, earlier: RowSet, later: RowSet, min_count: int) -> Difference | None:
        """Return by how many persons two sets differ, or None if they are equal or differ by `min_count` persons or
        more.
        """
        # Both snapshots are sorted, so their common rows are in the same order.
        differs = earlier[self._in_later] != later[self._in_earlier]
        removed = earlier & ~self._in_later
        added = later & ~self._in_earlier

        # Bound the number of persons who differ. A bound of `min_count` stands for that many or more.
        upper_bound = lower_bound = min_count
        # Two studies can have different columns of persons. The one with fewer persons counts.
        sides = (
            (self._earlier, self._in_later, removed, self._later, added),
            (self._later, self._in_earlier, added, self._earlier, removed),
        )
        for table, common, own_rows, other_table, other_rows in sides:
            changed = np.zeros(len(common), np.bool_)
            changed[common] = differs
            owners = table.owners[changed]
            if _count_distinct(owners, min_count) < min_count:
                unmatched = (table.owners[own_rows], other_table.owners[other_rows])
                upper_bound = min(upper_bound, _count_distinct(np.concatenate([owners, *unmatched]), min_count))
                lower_bound = min(lower_bound, self._fewest_differing_persons(owners, *unmatched) or min_count)

        if 0 < upper_bound < min_count:
            return Difference(upper_bound)
        return Difference(lower_bound, is_certain=False) if lower_bound < min_count else None

    def _fewest_differing_persons(self, changed: Ids, one: Ids, other: Ids) -> int:
        """Return a lower bound on the persons who differ, by assuming that as many unmatched rows as possible are
        edits.

        `changed`: the owners of common rows that differ. `one`, `other`: those of the unmatched rows of each set.
        """
        if not self._have_same_persons:
            few, many = sorted((one, other), key=len)
            # Assume that the surplus rows belong to the persons with the most rows, which gives the fewest persons.
            _, rows_per_person = np.unique(many, return_counts=True)
            descending_counts = np.sort(rows_per_person)[::-1]
            rows_before_person = np.cumsum(descending_counts) - descending_counts
            surplus_rows = len(many) - len(few)
            surplus_persons = np.count_nonzero(rows_before_person < surplus_rows)
            return len(np.unique(changed)) + int(surplus_persons)

        # Edits cannot explain the rows of a person who has more unmatched rows in one set than in the other.
        persons, person_of_row = np.unique(np.concatenate([one, other]), return_inverse=True)
        signs = np.repeat([1, -1], [len(one), len(other)])
        row_balance = np.bincount(person_of_row, weights=signs, minlength=len(persons))
        return len(np.union1d(changed, persons[row_balance != 0]))

    @cached_property
    def _have_same_persons(self) -> bool:
        """Whether most rows of the later snapshot belong to persons of the earlier one. That is not the case if the
        persons have got new ids."""
        earlier = self._earlier.persons
        later = self._later.persons
        return earlier is not None and later is not None and bool(np.isin(later, earlier).mean() > 0.5)


def _count_distinct(owners: Ids, enough: int) -> int:
    """Count the distinct owners. If the first rows already have `enough` of them, the others are not counted."""
    count_in_sample = len(np.unique(owners[: max(enough, _SAMPLE_ROWS)]))
    return count_in_sample if count_in_sample >= enough else len(np.unique(owners))


def keyed_ids(digests: Ids, key: bytes) -> Ids:
    """Turn digests into ids with AES as a pseudorandom function, so that ids mean nothing outside of one record."""
    # An AES block has two 64-bit words. The digest goes into the first, and the first word of the result is the id.
    blocks = np.zeros((len(digests), 2), "<u8")
    blocks[:, 0] = digests
    encrypted = Cipher(algorithms.AES(key), modes.ECB()).encryptor().update(blocks.tobytes())
    return np.frombuffer(encrypted, "<u8")[::2].astype(np.uint64)
