"""Finds groups of rows that a model would recognise, so that it errs much more on new groups. Pure.

A quick fit predicts each row's target from its nearest row, once among all rows and once among those of other groups.
Both predictions are for the same rows, so a few hundred rows show a difference. An amount such as an age also forms
groups, but neighbouring ages have similar targets.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.tables.preparation import is_missing
from metisfl_cli.projects.persons import LARGEST_SHARE, LEAST_GROUPS, UNRELATED
from metisfl_cli.projects.pooled_rows import ranks_of

type Floats = NDArray[np.float64]
type Codes = NDArray[np.intp]

_GREAT_FACTOR = 2.0
_GREAT_SHARE = 0.05
"""Squared errors change greatly if they grow by _GREAT_FACTOR, and by _GREAT_SHARE of those of a blind guess."""

_STANDARD_ERRORS = 3

_MOST_FITS = 3
_MOST_INPUTS = 12
_ROWS = 2400
_ROWS_PER_GROUP = 20
_TESTED_ROWS = 500
_BINS = 10
_LEAST_WEIGHT = 0.01
"""An input that says nothing about the target by itself can still tell groups apart."""


class RecognisedGroups(NamedTuple):
    name: str
    groups: int
    factor: float
    """How many times larger the error is for new groups: the root of the squared error, or the share of wrong
    classes. It can be infinite."""


def find_recognised_groups(
    candidates: Mapping[str, NDArray[Any]], inputs: Mapping[str, NDArray[Any]], target: NDArray[Any]
) -> RecognisedGroups | None:
    """Return the candidate whose groups change the error greatly when they are held out; None if none does.

    Of several, it is the one with the most groups, because the regions of countries change the error too.
    All arrays have a value for each row. Numbers are floats, and categories are integers.
    """
    target = ranks_of(target) if target.dtype.kind == "f" else target
    groups = {}
    for name, values in candidates.items():
        codes = _groups_of(values)
        if codes is not None and not (values.dtype.kind == "f" and _are_amounts(codes, target)):
            groups[name] = codes
    explained = {name: _explained_share(codes, target) for name, codes in groups.items()}
    found = []
    for name in sorted(explained, key=lambda name: -explained[name])[:_MOST_FITS]:
        if explained[name] >= _GREAT_SHARE and (factor := _growth_of_error(groups[name], inputs, target)):
            found.append(RecognisedGroups(name, int(groups[name].max()) + 1, factor))
    return max(found, key=lambda each: each.groups, default=None)


def _groups_of(values: NDArray[Any]) -> Codes | None:
    """Return the number of each row's group; None unless the values could identify many groups of several rows."""
    if is_missing(values).any() or (values != np.floor(values)).any():
        return None
    _, codes, sizes = np.unique(values, return_inverse=True, return_counts=True)
    are_groups = np.count_nonzero(sizes > 1) >= LEAST_GROUPS and np.median(sizes[codes]) > 1
    return codes if are_groups and sizes.max() <= LARGEST_SHARE * len(values) else None


def _are_amounts(groups: Codes, target: NDArray[Any]) -> bool:
    """Return whether groups with neighbouring numbers have similar targets. Those of identifiers are unrelated."""
    outcome = target if target.dtype.kind == "f" else target == np.bincount(target).argmax()
    means = np.bincount(groups, outcome) / np.bincount(groups)
    return bool(np.mean(np.diff(means) ** 2) / 2 < UNRELATED * means.var())


def _growth_of_error(groups: Codes, inputs: Mapping[str, NDArray[Any]], target: NDArray[Any]) -> float | None:
    """Return the factor by which the error grows for new groups; None unless it grows greatly, and beyond chance."""
    rows = _rows_of_some_groups(groups)
    columns = [values[rows] for values in inputs.values()]
    # A copy would predict its original, whatever the groups are.
    table = np.nan_to_num(np.column_stack([*columns, target[rows]]), nan=np.inf)
    originals = np.random.default_rng(0).permutation(list({row.tobytes(): n for n, row in enumerate(table)}.values()))
    groups, target = groups[rows][originals], target[rows][originals]
    tested = np.arange(min(_TESTED_ROWS, len(originals)))
    if len(np.unique(groups[tested])) < LEAST_GROUPS:
        return None

    distances = _distances([values[originals] for values in columns], target, len(tested))
    distances[tested, tested] = np.inf
    among_all = _errors(target[tested], target[distances.argmin(axis=1)])
    distances[groups[tested, None] == groups] = np.inf
    among_others = _errors(target[tested], target[distances.argmin(axis=1)])

    growth = among_others - among_all
    # The rows of a group err together, so chance is judged from the groups' sums.
    standard_error = np.linalg.norm(np.bincount(groups[tested], growth - growth.mean())) / len(tested)
    blind = _errors(target, np.roll(target, 1)).mean()
    is_great = among_others.mean() >= _GREAT_FACTOR * among_all.mean() and growth.mean() >= _GREAT_SHARE * blind
    if not is_great or growth.mean() <= _STANDARD_ERRORS * standard_error:
        return None
    factor = among_others.mean() / among_all.mean() if among_all.any() else np.inf
    return float(np.sqrt(factor) if target.dtype.kind == "f" else factor)


def _rows_of_some_groups(groups: Codes) -> Codes:
    """Return at most _ROWS rows, of randomly chosen groups. Single rows of a large table would have no neighbours."""
    chance = np.random.default_rng(0)
    shuffled = chance.permutation(len(groups))
    places = chance.permutation(groups.max() + 1)[groups[shuffled]]
    order = np.argsort(places, kind="stable")
    number_in_group = np.arange(len(order)) - np.searchsorted(places[order], places[order])
    most = max(_ROWS_PER_GROUP, _ROWS // (int(groups.max()) + 1))
    return shuffled[order[number_in_group < most][:_ROWS]]


def _distances(columns: list[NDArray[Any]], target: NDArray[Any], tested: int) -> NDArray[np.float32]:
    """Return the distances from the first `tested` rows to all. An input counts as much as it says about the target."""
    shares = [_as_shares(values) if values.dtype.kind == "f" else values for values in columns]
    bins = [np.floor(_BINS * values) if values.dtype.kind == "f" else values for values in shares]
    weights = np.array([_explained_share(np.unique(each, return_inverse=True)[1], target) for each in bins])
    distances = np.zeros((tested, len(target)), np.float32)
    step = np.empty_like(distances)
    for index in np.argsort(-weights)[:_MOST_INPUTS]:
        values, weight = shares[index], np.float32(max(weights[index], _LEAST_WEIGHT))
        if values.dtype.kind == "f":
            # Two random shares are a third apart, and two random categories at most 1.
            scaled = 3 * weight * values.astype(np.float32)
            np.abs(np.subtract(scaled[:tested, None], scaled, out=step), out=step)
        else:
            codes = values.astype(np.int32)
            np.multiply(codes[:tested, None] != codes, weight, out=step)
        distances += step
    return distances


def _as_shares(values: Floats) -> Floats:
    """Return each number's place among the others, from 0 to 1. A missing number lies in the middle."""
    present = int(np.count_nonzero(~np.isnan(values)))
    return np.nan_to_num(ranks_of(values) / max(1, present), nan=0.5)


def _explained_share(groups: Codes, target: NDArray[Any]) -> float:
    """Return the share of the target's variance, or of its Gini impurity, that the groups explain beyond chance."""
    sizes = np.bincount(groups)
    if target.dtype.kind == "f":
        centred = target - target.mean()
        total = float(centred @ centred)
        within = total - (np.bincount(groups, centred) ** 2 / sizes).sum()
    else:
        classes = int(target.max()) + 1
        cells, counts = np.unique(groups * classes + target, return_counts=True)
        total = len(target) - (np.bincount(target) ** 2).sum() / len(target)
        within = len(target) - (counts**2 / sizes[cells // classes]).sum()
    if total <= 0 or len(sizes) == len(target):
        return 0.0
    return float(1 - within / (len(target) - len(sizes)) / (total / (len(target) - 1)))


def _errors(target: NDArray[Any], predicted: NDArray[Any]) -> Floats:
    return np.asarray((target - predicted) ** 2 if target.dtype.kind == "f" else target != predicted, np.float64)
