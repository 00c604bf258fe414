"""The rows of all files of a new project in one table, for the checks of its target. Pure."""

from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.tables.preparation import is_missing
from metisfl_reader.reading import TableRows

_MOST_ROWS = 20_000


class PooledRows:
    """The rows that have a target, in their order. Of large files, it has a random sample."""

    def __init__(self, files: Sequence[TableRows], target: str, *, has_persons: bool) -> None:
        self._files = files
        with_target = np.flatnonzero(~is_missing(np.concatenate([rows.columns[target] for rows in files])))
        self._sample = np.sort(np.random.default_rng(0).permutation(with_target)[:_MOST_ROWS])
        self.target = self.column(target)
        self.files = self.sampled([np.full(len(rows.numbers), number) for number, rows in enumerate(files)])
        self.persons = np.arange(len(self._sample))
        """A number for the person of each row. Without `table.person`, each row is another person."""
        if has_persons:
            digests = self.sampled([rows.digests for rows in files])
            self.persons = np.unique(digests, return_inverse=True)[1] * len(files) + self.files

    def column(self, name: str) -> NDArray[Any]:
        return self.sampled([rows.columns[name] for rows in self._files])

    def positions_in(self, file: int) -> NDArray[np.intp]:
        """Return which of a file's rows are among these."""
        first = sum(len(rows.numbers) for rows in self._files[:file])
        return np.asarray(self._sample[self.files == file] - first, np.intp)

    def sampled(self, of_files: Sequence[Any]) -> NDArray[Any]:
        """Return the values of these rows, given an array for each file with a value for each of its rows."""
        values: NDArray[Any] = np.concatenate(of_files)[self._sample]
        return values


def ranks_of(values: NDArray[Any]) -> NDArray[np.float64]:
    """Return the rank of each value, or NaN where it is missing. Ranks keep outliers from deciding a variance."""
    _, positions, counts = np.unique(values, return_inverse=True, return_counts=True)
    return np.where(is_missing(values), np.nan, (np.cumsum(counts) - counts / 2)[positions])
