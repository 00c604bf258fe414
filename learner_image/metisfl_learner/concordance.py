"""Counts the pairs behind Harrell's concordance index, in O(n log² n). Pure."""

import numpy as np
from numpy.typing import NDArray


def count_pairs(
    times: NDArray[np.float64], events: NDArray[np.int64], risks: NDArray[np.float64]
) -> tuple[float, float]:
    """Return the numbers of concordant pairs and of comparable pairs.

    All arrays have the shape (examples,). Both numbers are NaN if any time or risk is NaN.

    As in lifelines, an event is compared with all later times, and with the examples that were censored at its own
    time. A pair is concordant if the event has the higher risk, and counts half if the risks are equal.
    """
    if np.isnan(times).any() or np.isnan(risks).any():
        return np.nan, np.nan

    # Sort by falling time, with the censored examples before the events of the same time. In this order, the examples
    # that an event is compared with are a prefix of the list.
    _, time_ranks = np.unique(times, return_inverse=True)
    sort_keys = -2 * time_ranks + events
    order = np.argsort(sort_keys)
    sort_keys = sort_keys[order]

    _, risk_ranks = np.unique(risks, return_inverse=True)
    ranks = risk_ranks[order]
    has_event = events[order] == 1
    prefix_lengths = np.searchsorted(sort_keys, sort_keys[has_event])

    concordant = _smaller_in_prefixes(ranks, prefix_lengths, limits=ranks[has_event])
    comparable = float(prefix_lengths.sum())
    return concordant, comparable


def _smaller_in_prefixes(ranks: NDArray[np.intp], lengths: NDArray[np.intp], limits: NDArray[np.intp]) -> float:
    """Return the sum over i of how many of `ranks[:lengths[i]]` are below `limits[i]`, where equal ones count half.

    A prefix consists of one block for each bit of its length. All blocks of one size are sorted and searched at once.
    """
    count = len(ranks)
    twice_the_sum = 0
    for bit in range(count.bit_length()):
        # The key `block * count + rank` sorts by block, and by rank within each block.
        sorted_keys = np.sort((np.arange(count) >> bit) * count + ranks)

        # A prefix has a block of size 2**bit if that bit of its length is set. It is the last whole block that fits.
        has_block = ((lengths >> bit) & 1) == 1
        blocks = (lengths[has_block] >> bit) - 1
        limit_keys = np.sort(blocks * count + limits[has_block])

        # The two searches count each smaller key twice and each equal key once. Earlier blocks are then subtracted.
        ends = np.searchsorted(sorted_keys, limit_keys, "left") + np.searchsorted(sorted_keys, limit_keys, "right")
        keys_in_earlier_blocks = int((blocks << bit).sum())
        twice_the_sum += int(ends.sum()) - 2 * keys_in_earlier_blocks
    return twice_the_sum / 2
