"""Divides the histograms of a wide table among several questions, each of whose answers fits into one message. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import groupby

import numpy as np

from metisfl.spec.table import MAX_COLUMNS, ListedColumn, TableSpec
from metisfl.tables.questions import Histograms, Question, Ranges
from metisfl.wire.sums import Summands


def batch_numbers(table: TableSpec) -> dict[str, int]:
    """Return the batch of each column by its name. Those with an entry of their own are in batch 0."""
    listed = [column.name for column in table.columns if isinstance(column, ListedColumn)]
    return defaultdict(int, {name: 1 + index // MAX_COLUMNS for index, name in enumerate(listed)})


def batches_of(question: Question, table: TableSpec) -> set[int]:
    """Return the batches whose histograms a question asks for. Any other question is in batch 0."""
    numbers = batch_numbers(table)
    return {numbers[name] for name in columns_of(question)} or {0}


def columns_of(question: Question) -> Iterable[str]:
    """Return the columns whose histograms a question asks for."""
    if isinstance(question, Histograms):
        return question.grids
    return question.ranges if isinstance(question, Ranges) else ()


def by_batch(table: TableSpec) -> list[str]:
    """Return the names of the table's columns, with those of each batch together."""
    return sorted((column.name for column in table.columns), key=batch_numbers(table).__getitem__)


def in_batches(question: Histograms | Ranges, table: TableSpec) -> list[Histograms | Ranges]:
    """Return one question for each batch. The question must have the columns in the order of `by_batch`."""
    numbers = batch_numbers(table)
    batches = [list(names) for _, names in groupby(columns_of(question), numbers.__getitem__)]
    if isinstance(question, Histograms):
        return [Histograms(grids={name: question.grids[name] for name in names}) for names in batches]
    return [Ranges(ranges={name: question.ranges[name] for name in names}) for names in batches]


def joined(totals: Sequence[Summands]) -> Summands:
    """Return the total of a question from those of `in_batches`. The first wide number of each is always zero."""
    wide = [number for total in totals for number in total.wide[1:]]
    return Summands((0, *wide), np.concatenate([total.counts for total in totals]))
