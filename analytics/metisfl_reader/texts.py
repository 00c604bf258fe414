"""Turns the columns of type Text into a model's inputs, and into a site's counts of buckets. Pure."""

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.spec.derived import recipe_of
from metisfl.spec.table import TableSpec, TextEncoding
from metisfl.tables.counted import Counted
from metisfl.tables.preparation import Columns, Preparation
from metisfl.tables.questions import BucketCounts
from metisfl.tables.rarities import bucket_weights
from metisfl.wire.sums import Summands
from metisfl_reader.words import Hashes, Hashing, by_person, common_terms


class HashedText(NamedTuple):
    """The inputs of one row of a table with hashed texts."""

    features: NDArray[np.float32]
    """The row's numbers and categories, with the shape (features,)."""

    buckets: NDArray[np.int32]
    """The different buckets that its text uses, with the shape (terms,)."""

    weights: NDArray[np.float32]
    """The value of each of these buckets. The squares add up to 1."""


class RawText(NamedTuple):
    """The inputs of one row of a table whose `table.text.encoding` is Raw."""

    features: NDArray[np.float32]
    """The row's numbers and categories, with the shape (features,)."""

    text: str


type TextRows = list[HashedText] | list[RawText]


def joined_texts(columns: Columns, names: Sequence[str], rows: NDArray[np.intp]) -> list[str]:
    """Return one text for each of these rows, with a line for each of the columns `names` that has a value."""
    return ["\n".join(filter(None, texts)) for texts in zip(*(columns[name][rows] for name in names), strict=True)]


def text_rows(
    features: NDArray[np.float32], texts: Sequence[str], preparation: Preparation, kept: Hashes | None
) -> TextRows:
    """Return the inputs of rows with these features and texts. For `kept`, see `Hashing`."""
    spec = preparation.table.text
    assert spec is not None
    if spec.encoding is TextEncoding.RAW:
        return list(map(RawText, features, texts, strict=True))
    hashing = Hashing(spec.buckets, kept)
    weights = bucket_weights(preparation.rarities, spec.all_buckets)
    return [HashedText(row, *own) for row, own in zip(features, hashing.weighted(texts, weights), strict=True)]


def kept_terms(
    table: TableSpec, columns: Columns, rows: NDArray[np.intp], persons: NDArray[Any] | None
) -> Hashes | None:
    """Return the terms of these rows that `table.text.minTexts` keeps; None if it keeps all.

    Each site decides this from its own rows, so that it need not trust the controller.
    """
    if table.text is None or table.text.min_texts_or_default == 1:
        return None
    return common_terms(_groups(columns, recipe_of(table).texts, rows, persons), table.text.min_texts_or_default)


def bucket_counts(asked: BucketCounts, counted: Counted) -> Summands:
    """Return a site's answer, without the columns in which it has too few texts. Raises SumError."""
    table = counted.table
    shape = asked.shape(table)
    names = [name for name in recipe_of(table).texts if asked.asks(name) and len(counted.values(name))]
    if not names:
        return Summands.zeros(shape)
    assert table.text is not None
    hashing = Hashing(table.text.buckets, kept_terms(table, counted.columns, counted.rows, counted.persons))
    groups = _groups(counted.columns, names, counted.rows, counted.persons)
    return Summands((len(groups),), hashing.counts(groups))


def _groups(
    columns: Columns, names: Sequence[str], rows: NDArray[np.intp], persons: NDArray[Any] | None
) -> list[list[str]]:
    return by_person(joined_texts(columns, names, rows), None if persons is None else persons[rows].tolist())
