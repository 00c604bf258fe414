"""Which rows belong to the same person, for differential privacy with unit Person. The ids never leave the site."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from metisfl.differential_privacy.randomness import PrivateRng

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
            values = np.array([_as_text(each) for each in np.asarray(ids, object)], str)
            if np.isin(values, _MISSING).any():
                raise ValueError(f"an id of the {name} persons is missing; every row needs one")
        self._ids, self.of_rows, self._sizes = np.unique(values, return_inverse=True, return_counts=True)
        self._rows = np.argsort(self.of_rows, kind="stable")
        self._starts = np.cumsum(self._sizes) - self._sizes

    def __len__(self) -> int:
        return len(self._ids)

    @property
    def rows(self) -> int:
        return len(self.of_rows)

    def sample(self, persons: NDArray[np.int64]) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
        """Return the rows of these persons, one person after the other, and how many each has. Of a person with more
        than ROWS_PER_STEP, that many are drawn in secret."""
        sizes = np.minimum(self._sizes[persons], ROWS_PER_STEP)
        firsts = np.cumsum(sizes) - sizes
        positions = np.arange(sizes.sum()) + np.repeat(self._starts[persons] - firsts, sizes)
        for index in np.flatnonzero(self._sizes[persons] > ROWS_PER_STEP):
            drawn = PrivateRng().permutation(int(self._sizes[persons[index]]))[:ROWS_PER_STEP]
            positions[firsts[index] : firsts[index] + ROWS_PER_STEP] = self._starts[persons[index]] + drawn
        return self._rows[positions], sizes

    def overlaps(self, other: Persons) -> bool:
        return bool(np.isin(self._ids.astype(str), other._ids.astype(str)).any())

    def digests(self) -> list[str]:
        """Return a digest for each person, which depends only on the id."""
        return [hashlib.blake2b(each, digest_size=12).hexdigest() for each in map(_encoded, self._ids.tolist())]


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

    They are used only if `required` is set.
    """

    required: bool = False
    _of_tables: dict[bytes | None, Any] = field(default_factory=dict)
    """The ids of the tables' rows, by a digest of their `x` as it was read. The learner may reorder that in place."""

    _declared: tuple[Any, Any] | None = None
    _inputs: tuple[Any, Any] = (None, None)

    def declare(self, train: Any, test: Any) -> None:
        self._declared = train, test

    def note_table(self, table: Table) -> None:
        if self.required:
            self._of_tables |= {_digest(table.train.x): table.train_persons, _digest(table.test.x): table.test_persons}

    def note_inputs(self, train: Any, test: Any) -> None:
        """Record the inputs that an adapter has got. If these are the `x` of a table, row by row, its persons need not
        be declared."""
        if self._of_tables:
            self._inputs = train, test

    def resolve(self, train_rows: int, test_rows: int) -> SitePersons | None:
        """Return the site's persons; None unless they are required. Raises ValueError if they are not known for all
        rows, or not held out as a whole."""
        if not self.required:
            return None
        train, test = self._declared or (self._of_tables.get(_digest(x)) for x in self._inputs)
        found = SitePersons(_persons("train", train, train_rows), _persons("test", test, test_rows))
        if found.train.overlaps(found.test):
            raise ValueError(
                "a person has both training rows and held-out rows, whose metrics would reveal the person: hold out "
                "whole persons, as table.person and scikit-learn's GroupShuffleSplit do"
            )
        return found


def _digest(x: Any) -> bytes | None:
    try:
        return hashlib.sha256(np.ascontiguousarray(x, np.float32).data).digest()
    except (TypeError, ValueError, RuntimeError):  # a sparse matrix or a tensor on a GPU, for example
        return None


def _persons(name: str, ids: Any, rows: int) -> Persons:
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
