"""Which rows belong to the same person, for a site's floors and for privacy with unit Person. The ids never leave."""

import hashlib
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from metisfl.differential_privacy.randomness import PrivateRng
from metisfl.disclosure.persons import histogram

if TYPE_CHECKING:
    from metisfl_learner.tables.table import Table

ROWS_PER_STEP = 16
"""The most rows of one person in a step. This limits the time of a step, and has no effect on the guarantee."""

_MISSING = ("", "nan", "none", "<na>", "nat")


class Persons:
    """Maps rows to the persons that they belong to, who are numbered from 0.

    `ids` has a number or a text for each row. `name` says in messages which rows these are. Raises ValueError, with a
    message that contains neither ids nor the number of rows.
    """

    def __init__(self, ids: Any, name: str = "train") -> None:
        values = np.asarray(ids)
        if values.ndim != 1:
            raise ValueError(f"the {name} persons must be a list with one id for each row")
        if values.dtype.kind not in "iu":
            values = np.array([_as_text(value) for value in np.asarray(ids, object)], str)
            if np.isin(values, _MISSING).any():
                raise ValueError(f"an id of the {name} persons is missing; every row needs one")

        # The rows of person i are the `_sizes[i]` entries of `_rows` that begin at `_starts[i]`.
        self._ids, self.of_rows, self._sizes = np.unique(values, return_inverse=True, return_counts=True)
        self._rows = np.argsort(self.of_rows, kind="stable")
        self._starts = np.cumsum(self._sizes) - self._sizes

    def __len__(self) -> int:
        return len(self._ids)

    @property
    def rows(self) -> int:
        return len(self.of_rows)

    def sample(self, persons: NDArray[np.int64]) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
        """Return the rows of these persons, one person after the other, and the number of rows of each.

        If a person has more than ROWS_PER_STEP rows, that many are drawn with secret random numbers.
        """
        sizes = np.minimum(self._sizes[persons], ROWS_PER_STEP)
        batch_starts = np.cumsum(sizes) - sizes

        # Map each place in the batch to a position in `_rows`, taking the first rows of each person.
        shifts = self._starts[persons] - batch_starts
        positions = np.arange(sizes.sum()) + np.repeat(shifts, sizes)

        # For persons with too many rows, take random rows instead.
        for index in np.flatnonzero(self._sizes[persons] > ROWS_PER_STEP):
            person = persons[index]
            start = batch_starts[index]
            drawn_rows = PrivateRng().permutation(int(self._sizes[person]))[:ROWS_PER_STEP]
            positions[start : start + ROWS_PER_STEP] = self._starts[person] + drawn_rows
        return self._rows[positions], sizes

    def overlaps(self, other: Persons) -> bool:
        return bool(np.isin(self._ids.astype(str), other._ids.astype(str)).any())

    def digests(self) -> list[str]:
        """Return a digest for each person, which depends only on the id."""
        return [hashlib.blake2b(_encoded(person_id), digest_size=12).hexdigest() for person_id in self._ids.tolist()]


def _as_text(value: object) -> str:
    """Normalise an id. 7, 7.0 and " 7" are one person, and so are "AB" and "ab", as in the column of a table."""
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    return str(value).strip().casefold()


def _encoded(value: object) -> bytes:
    return str(value).encode(errors="surrogatepass")


@dataclass(frozen=True)
class SitePersons:
    """The persons of a learner's training rows and of its held-out rows."""

    train: Persons
    test: Persons


@dataclass(eq=False)
class PersonIds:
    """Collects the person ids that a learner declares or that its tables contain.

    They are matched with the learner's rows only if `required` is set, and are otherwise only counted.
    """

    required: bool = False
    _table_ids: dict[bytes | None, Any] = field(default_factory=dict)
    """The ids of the tables' rows, by a digest of their `x` as it was read. The learner may reorder that in place."""

    _of_tables: list[tuple[Any, Any]] = field(default_factory=list)
    """The ids of the training rows and of the held-out rows of each table that has persons."""

    _declared: tuple[Any, Any] | None = None
    _inputs: tuple[Any, Any] = (None, None)

    def declare(self, train: Any, test: Any) -> None:
        self._declared = train, test

    def note_table(self, table: Table) -> None:
        """Remember the person ids of a table's training rows and held-out rows."""
        if table.train_persons is not None:
            self._of_tables.append((table.train_persons, table.test_persons))
        if self.required:
            self._table_ids |= {_digest(table.train.x): table.train_persons, _digest(table.test.x): table.test_persons}

    def note_inputs(self, train: Any, test: Any) -> None:
        """Record the inputs that were passed to an adapter.

        If they equal the `x` of a table, row by row, the table's person ids are used, and need not be declared.
        """
        if self._table_ids:
            self._inputs = train, test

    def histograms(self) -> tuple[NDArray[np.int64] | None, NDArray[np.int64] | None]:
        """Return a `persons.histogram` of the training rows and one of the held-out rows, or None without ids."""

        def of_side(side: int) -> NDArray[np.int64] | None:
            if self._declared is not None and np.ndim(self._declared[side]):
                parts = [np.asarray(self._declared[side]).astype(str)]
            else:
                parts = [ids[side] for ids in self._of_tables]
            return histogram(np.concatenate(parts)) if any(map(len, parts)) else None

        return of_side(0), of_side(1)

    def resolve(self, train_rows: int, test_rows: int) -> SitePersons | None:
        """Return the persons of the site's training rows and held-out rows, or None if they are not required.

        Raises ValueError if the person of a row is not known, or if a person has rows in both sets.
        """
        if not self.required:
            return None
        train_ids, test_ids = self._declared or (self._table_ids.get(_digest(x)) for x in self._inputs)
        persons = SitePersons(
            train=_checked_persons("train", train_ids, train_rows),
            test=_checked_persons("test", test_ids, test_rows),
        )
        if persons.train.overlaps(persons.test):
            raise ValueError(
                "a person has both training rows and held-out rows, whose metrics would reveal the person: hold out "
                "whole persons, as table.person and scikit-learn's GroupShuffleSplit do"
            )
        return persons


def _digest(x: Any) -> bytes | None:
    """Return the SHA-256 digest of `x` as a float32 array, or None if it cannot be converted to one."""
    try:
        return hashlib.sha256(np.ascontiguousarray(x, np.float32).data).digest()
    except TypeError, ValueError, RuntimeError:  # a sparse matrix or a tensor on a GPU, for example
        return None


def _checked_persons(name: str, ids: Any, rows: int) -> Persons:
    """Return the persons with these ids. Raises ValueError unless there is one id for each of the `rows` rows."""
    if ids is None and rows:
        raise ValueError(
            f"privacy.differentialPrivacy.unit is Person, and the persons of the {name} rows are not known: set "
            "table.person and pass table.train and table.test to the adapter unchanged, or call "
            "context.set_persons(train, test) with an id for each row"
        )
    persons = Persons(() if ids is None else ids, name)
    if persons.rows != rows:
        raise ValueError(f"context.set_persons() needs one id for each of the {name} rows, in their order")
    return persons
