"""Which counts may be shown."""

from bisect import bisect_left
from collections.abc import Collection, Iterable

import numpy as np
from numpy.typing import ArrayLike, NDArray

ROUNDING = 5
"""Rounded counts are multiples of this."""


def rounded_counts(counts: ArrayLike) -> NDArray[np.int64]:
    """The nearest multiples of ROUNDING."""
    return np.asarray(ROUNDING * np.floor(np.divide(counts, ROUNDING) + 0.5), np.int64)


def rounded_count(count: float) -> int:
    """Round one count for display, as `rounded_counts` does, except that only an empty group gets 0."""
    return max(int(rounded_counts(count)), ROUNDING) if count > 0 else 0


def is_small(counts: ArrayLike, min_count: int) -> NDArray[np.bool_]:
    """Return a mask of the counts that must not be shown, which are those above 0 and below `min_count`."""
    return np.asarray(np.greater(counts, 0) & np.less(counts, min_count))


def hidden_parts(counts: NDArray[np.int64], min_count: int, of_few_sites: ArrayLike = False) -> NDArray[np.bool_]:
    """Return a mask of the counts to hide when their total is known.

    These are the small counts, those marked by `of_few_sites`, and the first other count that is not 0. It is chosen
    by its position, because being the smallest or the largest would bound it. Further counts follow while the hidden
    ones are nearly at their lower bounds, so that their sum would reveal them.
    """
    small = is_small(counts, min_count)
    hidden = small | np.asarray(of_few_sites)
    if hidden.any():
        above_lower_bound = counts - np.where(small, 1, min_count)
        for index in np.flatnonzero((counts > 0) & ~hidden):
            hidden[index] = True
            if above_lower_bound[hidden].sum() > 1:
                break
    return np.asarray(hidden)


def approximate_total(known: int, small_parts: int, min_count: int) -> int:
    """Estimate the sum of a known count and of some small ones. Rounding their true sum could reveal these."""
    return rounded_count(known + small_parts * min_count / 2)


def spaced(running: NDArray[np.int64], candidates: Iterable[int], min_count: int) -> list[int]:
    """Choose the positions at which a running total may be shown, and return them in ascending order.

    No small count lies between two chosen positions, before the first, or after the last. Earlier `candidates` have
    priority.
    """
    places = set[int]()
    levels = [0, int(running[-1])]
    for place in candidates:
        level = int(running[place])
        index = bisect_left(levels, level)
        if levels[index] == level:
            places.add(place)
        elif min(level - levels[index - 1], levels[index] - level) >= min_count:
            places.add(place)
            levels.insert(index, level)
    return sorted(places)


def bounds_of(running: NDArray[np.int64], shown: Collection[int], place: int, min_count: int) -> NDArray[np.int64]:
    """Return the lower and the upper bound that a reader may learn of a running total at the position `place`.

    The bounds are the nearest `shown` values. If those are at least 2 · `min_count` apart and the total is less than
    `min_count` from one of them, the range is narrowed to that end, which still leaves every small count possible.
    """
    low = max((running[position] for position in shown if position <= place), default=0)
    high = min((running[position] for position in shown if position >= place), default=running[-1])
    if high - low >= 2 * min_count:
        if running[place] - low < min_count:
            high = low + min_count - 1
        elif high - running[place] < min_count:
            low = high - min_count + 1
    return np.array([low, high])


def hidden_cells(counts: NDArray[np.int64], min_count: int) -> NDArray[np.bool_]:
    """Return a mask of the cells to hide in a matrix of counts whose row totals and column totals may be known.

    Beside the small cells, enough others are hidden that subtraction reveals none of them.
    """
    hidden = is_small(counts, min_count)
    while True:
        hidden_before = hidden.sum()
        for lines, hidden_of_lines in ((counts, hidden), (counts.T, hidden.T)):
            for line, is_hidden in zip(lines, hidden_of_lines, strict=True):
                total_reveals_hidden = is_hidden.sum() == 1 or 0 < line[is_hidden].sum() < min_count
                if total_reveals_hidden:
                    # An empty cell is the last choice, because readers may guess that it is empty.
                    cost = np.where(line > 0, line, np.inf)
                    cheapest_first = sorted(np.flatnonzero(~is_hidden), key=cost.__getitem__)
                    is_hidden[cheapest_first[:1]] = True  # This is a view of `hidden`.
        if hidden.sum() == hidden_before and not _close_a_cycle(counts, hidden):
            return hidden


def _close_a_cycle(counts: NDArray[np.int64], hidden: NDArray[np.bool_]) -> bool:
    """Hide one more cell if a hidden one follows from the totals of several rows and columns, and return whether it
    did.

    Hidden cells link their rows and columns. A cell follows if it is the only link between two parts: it is then the
    difference between the row totals and the column totals of either part.
    """
    # A cell is no such link if another row has it and one more hidden cell in common with its row.
    share_two_columns = (hidden @ hidden.T.astype(np.float32) > 1) & ~np.eye(len(hidden), dtype=np.bool_)
    for row, column in np.argwhere(hidden & ~(share_two_columns @ hidden)):
        other_links = hidden.copy()
        other_links[row, column] = False
        linked_rows, linked_columns = _linked(other_links, row)
        if linked_columns[column]:
            continue

        # The cell is the only link. Hide the smallest cell that also joins the two parts, preferring a filled one.
        possible_links = np.argwhere((linked_rows[:, None] != linked_columns) & ~hidden)
        if len(possible_links):
            cost = np.where(counts > 0, counts, np.inf)[tuple(possible_links.T)]
            hidden[tuple(possible_links[cost.argmin()])] = True
            return True
    return False


def _linked(hidden: NDArray[np.bool_], row: int) -> tuple[NDArray[np.bool_], NDArray[np.bool_]]:
    """Return masks of the rows and of the columns that a chain of hidden cells links to this row."""
    rows = np.arange(len(hidden)) == row
    while True:
        columns = np.asarray(hidden[rows].any(axis=0))
        new_rows = hidden[:, columns].any(axis=1) & ~rows
        if not new_rows.any():
            return rows, columns
        rows = rows | new_rows
