"""Divides a table into training rows and held-out rows.

Each row has a place from 0 to 1, which follows from its digest alone. Rows whose place is in a `Share` are held out.
With `table.time`, the date decides instead, or together with the places of persons.
"""

import hashlib
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from metisfl.sites.row_sets import keyed_ids
from metisfl.spec.table import TableSpec
from metisfl.tables.date_parts import dates_of, sides_of
from metisfl.tables.preparation import is_missing
from metisfl_learner.tables.splitting import Share
from metisfl_reader.digests import Digests
from metisfl_reader.errors import TableError
from metisfl_reader.reading import TableRows

_GOLDEN = np.uint64(0x9E3779B97F4A7C15)
"""2⁶⁴ divided by the golden ratio. Its multiples are spread evenly, however many there are."""


@dataclass(frozen=True)
class TableSplit:
    """The division of a table into training rows and held-out rows, as indices into `rows`."""

    rows: TableRows
    names: Digests
    """A number for each row that tells it, or its person, apart from the others."""

    train: NDArray[np.intp]
    test: NDArray[np.intp]
    """The held-out rows. Rows without a target are in neither `train` nor `test`."""

    counted: NDArray[np.intp]
    """The rows in the statistics: those that are not held out, with or without a target. Otherwise, two federations
    with different targets would differ by the few rows that lack one, and reveal them."""

    unused: int = 0
    """With `table.time`: the number of rows that have a target and a date, and are on neither side."""

    @property
    def digest(self) -> int:
        """A number that tells the splits of one file apart within a process."""
        return hash(tuple(each.tobytes() for each in (self.rows.numbers, self.train, self.counted)))

    @classmethod
    def of(
        cls, rows: TableRows, table: TableSpec, share: Share, key: str = "", *, by_position: bool = False
    ) -> TableSplit:
        """Divide the rows. `key` is the site's secret, if any. With `by_position`, `train` and `test` are those of
        release 0.2. Raises TableError if no row has a target."""
        assert rows.digests is not None
        shared_names = _encrypted(rows.digests, key)
        names = shared_names if table.person is not None else with_copy_numbers(shared_names)

        # A table with few values has many identical rows. Unless they belong together, each gets its own place.
        for_training, held_out = _sides(rows, table, share, shared_names if table.copies_together else names)

        usable = np.arange(len(names))
        for name in required_columns(table):
            usable = usable[~is_missing(rows.columns[name][usable])]
            if not len(usable):
                raise TableError(f"{rows.name}: column '{name}' has no values", name)
        if table.time is not None and np.isnan(dates_of(rows.columns, table)).all():
            raise TableError(
                f"{rows.name}: '{table.time.label}' of table.time has neither dates nor years such as 2020"
            )
        if by_position:
            is_test = _by_position(len(usable), share)
            train, test = usable[~is_test], usable[is_test]
        else:
            train, test = usable[for_training[usable]], usable[held_out[usable]]
        unused = len(usable) - len(train) - len(test)
        return cls(rows, names, train, test, counted=np.flatnonzero(for_training), unused=unused)

    def without_held_out(self) -> TableSplit:
        """Return the split in which the held-out rows are trained on too."""
        train = np.union1d(self.train, self.test)
        return replace(self, train=train, test=self.test[:0], counted=np.arange(len(self.names)))


def required_columns(table: TableSpec) -> list[str]:
    """Return the columns in which a row needs a value to be trained on or held out."""
    return [*table.outcomes, *table.time.columns] if table.time else table.outcomes


def rows_by_date(rows: TableRows, table: TableSpec, key: str) -> dict[str, NDArray[np.bool_]]:
    """Return the sets of a whole file's rows that `table.time` chooses, by their names as conditions in `UsedRows`.

    Persons divide each side again. The usual share of them is assumed, because a steward sees these sets before the
    study's code runs.
    """
    if table.time is None:
        return {}
    earlier, later = sides_of(dates_of(rows.columns, table), table.time)
    condition = f"'{table.time.label} < {table.time.held_out_from}'"
    sets = {f"{condition} (true)": earlier, f"{condition} (false)": later}
    if table.person is not None:
        assert rows.digests is not None
        for_training, held_out = _sides(rows, table, Share.of(None, None), _encrypted(rows.digests, key))
        sets |= {f"{condition} (training persons)": for_training, f"{condition} (held-out persons)": held_out}
    return sets


def _sides(
    rows: TableRows, table: TableSpec, share: Share, names: Digests
) -> tuple[NDArray[np.bool_], NDArray[np.bool_]]:
    """Return which rows may be trained on, and which are held out."""
    in_share = _are_in(share, names)
    if table.time is None:
        return ~in_share, in_share
    earlier, later = sides_of(dates_of(rows.columns, table), table.time)
    if table.person is None and share.divides:
        return earlier, later
    return earlier & ~in_share, later & in_share


def holds_out_any(rows: TableRows, table: TableSpec, share: Share, key: str) -> bool:
    """Return whether any person of a whole file is held out."""
    assert rows.digests is not None
    _, held_out = _sides(rows, table, share, _encrypted(np.atleast_2d(rows.digests)[-1], key))
    return bool(held_out.any())


def _are_in(share: Share, names: Digests) -> NDArray[np.bool_]:
    # The top 53 bits, which a float64 holds exactly, give a place from 0 to 1.
    places = (names >> np.uint64(11)) / (1 << 53)
    return (share.start <= places) & (places < share.end)


def _encrypted(digests: Digests, key: str) -> Digests:
    """Apply AES as a pseudorandom function: without the key, a row's content says nothing about its place."""
    return keyed_ids(digests, hashlib.sha256(key.encode(errors="surrogateescape")).digest())


def with_copy_numbers(digests: Digests) -> Digests:
    """Return a different number for each row, which follows from its digest and the identical rows before it."""
    return digests + _copy_numbers(digests) * _GOLDEN


def _copy_numbers(digests: Digests) -> Digests:
    """Return for each row the number of identical rows before it."""
    numbers = np.zeros(len(digests), np.uint64)
    if not np.diff(np.sort(digests)).all():  # Check for duplicates first, which is much faster than a stable sort.
        order = np.argsort(digests, kind="stable")
        sorted_digests = digests[order]
        first_copy = np.searchsorted(sorted_digests, sorted_digests)
        numbers[order] = np.arange(len(digests)) - first_copy
    return numbers


def _by_position(count: int, share: Share) -> NDArray[np.bool_]:
    """Return a mask of the held-out rows as release 0.2 chose them: by a fixed permutation of their positions."""
    ranks = np.random.default_rng(0).permutation(count)
    return (round(share.start * count) <= ranks) & (ranks < round(share.end * count))
