"""Divides a table into training rows and held-out rows.

Each row has a place from 0 to 1, which follows from its digest alone. Rows whose place is in a `Share` are held out.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass

import numpy as np
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from numpy.typing import NDArray

from metisfl.spec.table import TableSpec
from metisfl.tables.preparation import is_missing
from metisfl_learner.tables.digests import Digests
from metisfl_learner.tables.errors import TableError
from metisfl_learner.tables.reading import TableRows
from metisfl_learner.tables.splitting import Share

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

    @classmethod
    def of(
        cls, rows: TableRows, table: TableSpec, share: Share, key: str = "", *, by_position: bool = False
    ) -> TableSplit:
        """Divide the rows. `key` is the site's secret, if any. With `by_position`, `train` and `test` are those of
        release 0.2. Raises TableError if no row has a target."""
        assert rows.digests is not None
        names = _encrypted(rows.digests, key)
        if table.person is None:
            # A table with few columns has many identical rows. Give each copy its own place, or all of them would land
            # on the same side.
            names += _copy_numbers(names) * _GOLDEN

        held_out = _are_in(share, names)

        # Only rows that have all outcomes are trained on or tested.
        usable = np.arange(len(names))
        for name in table.outcomes:
            usable = usable[~is_missing(rows.columns[name][usable])]
            if not len(usable):
                raise TableError(f"{rows.name}: column '{name}' has no values", name)
        is_test = _by_position(len(usable), share) if by_position else held_out[usable]
        return cls(rows, names, train=usable[~is_test], test=usable[is_test], counted=np.flatnonzero(~held_out))


def holds_out_any(rows: TableRows, share: Share, key: str) -> bool:
    """Return whether any person of a whole file is held out."""
    assert rows.digests is not None
    return bool(_are_in(share, _encrypted(np.atleast_2d(rows.digests)[-1], key)).any())


def _are_in(share: Share, names: Digests) -> NDArray[np.bool_]:
    # The top 53 bits, which a float64 holds exactly, give a place from 0 to 1.
    places = (names >> np.uint64(11)) / (1 << 53)
    return (share.start <= places) & (places < share.end)


def _encrypted(digests: Digests, key: str) -> Digests:
    """Apply AES as a pseudorandom function: without the key, a row's content says nothing about its place."""
    blocks = np.zeros((len(digests), 2), "<u8")
    blocks[:, 0] = digests
    aes_key = hashlib.sha256(key.encode(errors="surrogateescape")).digest()
    encrypted = Cipher(algorithms.AES(aes_key), modes.ECB()).encryptor().update(blocks.tobytes())
    first_halves = np.frombuffer(encrypted, "<u8")[::2]
    return first_halves.astype(np.uint64)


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
