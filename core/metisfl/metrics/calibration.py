"""Calibration: how predicted risks compare with the observed share of events, in ten bins of equal width. Pure.

The sums of one label have shape (3 · BINS,): the examples in each bin, the sum of their risks, and their events.
"""

import math

import numpy as np
from numpy.typing import NDArray

BINS = 10

AT_MOST = "calibration_at_most"
"""The name of the metric that carries `upper_bound`.

It is not a pooled metric, so controllers of every release accept it.
"""

TOLERANCE = 0.01
"""The largest change of the calibration error that merging bins may cause without a warning."""

type _Sums = NDArray[np.float64]
_EDGES = np.linspace(0, 1, BINS + 1)[1:-1]


def sums_of(targets: NDArray[np.int64], risks: NDArray[np.float64]) -> _Sums:
    """Return the calibration sums of one label, which contain NaN if any risk is NaN.

    As in scikit-learn's `calibration_curve`, a bin includes its upper edge.
    """
    bins = np.searchsorted(_EDGES, risks)
    summands = (np.ones(len(risks)), risks, targets)
    return np.concatenate([np.bincount(bins, weights=values, minlength=BINS) for values in summands])


def error(sums: _Sums) -> float:
    """Return the expected calibration error for sums of shape (3 · BINS, labels).

    This is the distance between a bin's mean risk and its share of events, averaged over all bins and labels, with the
    bins weighted by their numbers of examples.
    """
    examples, risks, events = np.split(sums, 3)
    return float(np.abs(risks - events).sum() / examples.sum())


def merged(sums: _Sums, min_count: int) -> _Sums | None:
    """Merge bins until none has from 1 to `min_count` - 1 examples with or without an event, and return the new sums.

    None if all examples together have so few. `sums`: shape (3 · BINS, labels).

    Neighbours are merged, and go into the bin of their mean risk. So the sums of sites can still be added, and a bin
    still compares the risks of some examples with the events of the same examples.
    """
    result = np.zeros((3, BINS, sums.shape[1]))
    bins_by_label = sums.reshape(3, BINS, -1).transpose(2, 1, 0)  # shape (labels, BINS, 3)
    for label, bins in enumerate(bins_by_label):
        # Each bin and each group has its number of examples, the sum of their risks, and their events.
        occupied_bins = [bin_sums for bin_sums in bins if bin_sums[0]]
        groups = _without_small_groups(occupied_bins, min_count)
        if groups is None:
            return None
        for group in groups:
            mean_risk = group[1] / group[0]
            # A mean of risks on an edge may be rounded to just above it.
            target_bin = np.searchsorted(_EDGES, mean_risk - 1e-9)
            result[:, target_bin, label] += group
    return result.reshape(sums.shape)


def _without_small_groups(groups: list[_Sums], min_count: int) -> list[_Sums] | None:
    """Merge the smallest of the small groups with its smaller neighbour until none is small; None if that fails."""
    groups = list(groups)

    def examples(index: int) -> float:
        return float(groups[index][0])

    while True:
        small = [index for index, group in enumerate(groups) if _is_small(group, min_count)]
        if not small:
            return groups
        if len(groups) == 1:
            return None

        smallest = min(small, key=examples)
        neighbours = [index for index in (smallest - 1, smallest + 1) if 0 <= index < len(groups)]
        smaller_neighbour = min(neighbours, key=examples)
        left = min(smallest, smaller_neighbour)
        groups[left : left + 2] = [groups[left] + groups[left + 1]]


def hides_error(exact: _Sums, sent: _Sums) -> bool:
    """Return whether merging bins may have changed the calibration error by more than TOLERANCE.

    `exact` and `sent` are a site's sums before and after `merged`. The error changes because risks that are too high
    and too low cancel within a bin. If the result is False at every site, the error over all sites is also within the
    tolerance.
    """
    examples, risks, events = np.split(exact, 3)
    _, sent_risks, sent_events = np.split(sent, 3)
    change_by_bin = np.abs(risks - events - sent_risks + sent_events)
    return bool(change_by_bin.sum() > TOLERANCE * examples.sum())


def upper_bound(exact: _Sums) -> float:
    """Return a site's calibration error before merging, rounded up to hundredths so that it reveals no single risk.

    Errors can cancel between sites, but cannot grow, so the mean of these bounds is at least the error of all examples.
    """
    return math.ceil(100 * error(exact)) / 100


def _is_small(group: _Sums, min_count: int) -> bool:
    """Return whether a group has from 1 to `min_count` - 1 examples with an event, or as few without one."""
    examples, _, events = group
    return bool(0 < events < min_count or 0 < examples - events < min_count)
