"""The sums from which a model is validated: its metrics with their intervals, its calibration, and its subgroups. Pure.

Sums are arrays by name, which add up over sites. A *column* is the second of two classes, or each of more.

    moments  (terms, terms)           the products of each person's totals of the terms below, summed over persons
    scores   (columns, 2 · roc.BINS)  the histograms of `roc`
    fine     (columns, 2 · roc.BINS)  its fine histograms, which order the scores within a bin
    risks    (columns, 5, bins)       between consecutive THRESHOLDS: the examples, their risks and their events, and
                                      the `_person_shares` of the events and of the other examples

A metric is a function of the terms' totals, which are the first row of `moments`. The other rows give its variance by
person, whatever the pooled values turn out to be, so one pass over the examples is enough.

Subgroups have the first three, with SUBGROUPS before the name, and a first axis for each value of each category.
"""

import json
import math
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain, product
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.metrics import roc

type Floats = NDArray[np.float64]
type ValidationSums = Mapping[str, Floats]
type Shapes = Mapping[str, Sequence[int]]
type Grouping = Sequence[list[list[int]]]
"""For each category, its subgroups, each with the indices of its values."""

MOMENTS, SCORES, RISKS = "moments", "scores", "risks"
FINE = "fine"
"""Only the AUC of scores in a narrow range needs this sum, and peers without the capability FineScores lack it."""

SUBGROUPS = "subgroups."
OF_EACH_SUBGROUP = (MOMENTS, SCORES, FINE)
SITES = f"{SUBGROUPS}sites"
"""The number of sites that have each value, with the shape (values,)."""

SIZES = f"{SUBGROUPS}sizes"
"""The `_person_shares` of each class that have each value, with the shape (values, classes)."""

PAIRS = f"{SUBGROUPS}pairs"
"""Above 0 if any example has both of two values, with the shape (values, values). It is in no masked total."""

CROSSED = f"{SUBGROUPS}crossed"
"""What merging leaves of PAIRS, with the shape (categories, categories): above 0 if each subgroup of one category has
examples in each of the other. Unlike a pair of values, that describes no person."""

THRESHOLDS = (0.01, 0.02, 0.05, 0.1, 0.15, 0.2, 0.3, 0.4, 0.5, 0.6, 0.7, 0.8, 0.9, 0.95)

CLASSIFIER_TERMS = ("person", "row", "correct", "log_loss")
CLASS_TERMS = ("actual", "predicted", "found")
SCORE_TERMS = ("risk", "u", "u2", "u3", "actual_u", "actual_u2", "actual_u3")
"""These follow the CLASS_TERMS of each column. They have the powers of u, the position of a score in its histogram."""

REGRESSION_TERMS = ("person", "row", "squared_error", "absolute_error", "target", "squared_target")

POSITIONS = (np.arange(roc.BINS) + 0.5) / (roc.BINS / 2) - 1
LARGEST_LOGIT = -math.log(np.finfo(np.float32).eps)
"""Larger logits count as this one in the log loss and the calibration slope. float32 rounds their risks to 0 or 1."""

_MAX_MOMENTS = 1 << 14
_MAX_SUMS = 1 << 18
"""With these limits, a masked sum fits into a message. Models with more classes get fewer metrics."""

_PERSONS_AT_ONCE = 1 << 16


@dataclass(frozen=True)
class Outcomes:
    """What a model has predicted for each example, and what is true. Arrays have the shape (examples,)."""

    targets: NDArray[Any]
    predicted: NDArray[Any]
    classes: int = 0
    """The number of classes, or 0 for a regression."""

    logits: Floats | None = None
    """The log-odds of each column, with the shape (examples, columns)."""

    are_risks: bool = True
    """False if `logits` only rank the examples, as the margins of an SVM do."""

    persons: NDArray[Any] | None = None
    subgroups: NDArray[np.bool_] | None = None
    """Whether each example has each value, with the shape (examples, values)."""

    def rows(self, chosen: NDArray[Any]) -> Outcomes:
        arrays: dict[str, Any] = {name: value[chosen] for name, value in vars(self).items() if np.ndim(value)}
        return replace(self, **arrays)

    @property
    def columns(self) -> range:
        return range(1 if self.classes == 2 else 0, self.classes)

    @property
    def log_losses(self) -> Floats:
        if self.logits is None or not self.are_risks:
            return np.zeros(len(self.targets))
        of_classes = np.hstack([-self.logits, self.logits]) if self.classes == 2 else self.logits
        of_true_class = of_classes[np.arange(len(self.targets)), self.targets]
        return np.asarray(np.minimum(np.logaddexp(0, -of_true_class), LARGEST_LOGIT))


def validation_sums(outcomes: Outcomes) -> ValidationSums:
    """Return the sums of these examples, with those of their subgroups. They are empty if a value is not finite."""
    if outcomes.logits is not None and np.isnan(outcomes.logits).any():
        return {}
    with np.errstate(all="ignore"):
        sums = _sums(outcomes, groups=1)
        if SCORES in sums and outcomes.are_risks:
            sums[RISKS] = _risks(outcomes)
        if (members := outcomes.subgroups) is not None:
            parts = [_sums(outcomes.rows(rows), groups=members.shape[1]) for rows in members.T]
            sums |= {SUBGROUPS + name: np.array([part[name] for part in parts]) for name in parts[0]}
            sums[SITES] = np.asarray(members.any(axis=0), np.float64)
            sums[PAIRS] = np.sign(members.T.astype(np.float64) @ members)
            classes = [outcomes.targets == index for index in range(outcomes.classes)]
            if not 0 < len(classes) * members.shape[1] <= _MAX_MOMENTS:
                classes = [np.ones(len(members), bool)]
            sums[SIZES] = np.transpose([_person_shares(rows, outcomes.persons) @ members for rows in classes])
    return sums if all(np.isfinite(values).all() for values in sums.values()) else {}


def _sums(outcomes: Outcomes, groups: int) -> dict[str, Floats]:
    """Return the sums of one of so many `groups`, which share the limits of a message."""
    count = len(outcomes.targets)
    if not outcomes.classes:
        targets = outcomes.targets.astype(np.float64)
        errors = targets - outcomes.predicted
        return {MOMENTS: _moments([np.ones(count), errors**2, np.abs(errors), targets, targets**2], outcomes.persons)}

    def fits(terms_of_column: int) -> bool:
        return groups * (len(CLASSIFIER_TERMS) + len(outcomes.columns) * terms_of_column) ** 2 <= _MAX_MOMENTS

    logits = outcomes.logits if fits(len(CLASS_TERMS + SCORE_TERMS)) else None
    terms = [np.ones(count), outcomes.targets == outcomes.predicted, outcomes.log_losses]
    scores, fine = [], []
    for index, label in enumerate(outcomes.columns if fits(len(CLASS_TERMS)) else ()):
        actual, predicted = outcomes.targets == label, outcomes.predicted == label
        terms += [actual, predicted, actual & predicted]
        if logits is None:
            continue
        bins = roc.bins_of(logits[:, index])
        risk = 1 / (1 + np.exp(-logits[:, index]))
        u = POSITIONS[bins]
        powers = [u, u * u, u * u * u]
        terms += [risk, *powers, *(actual * power for power in powers)]
        scores.append(np.bincount(actual * roc.BINS + bins, minlength=2 * roc.BINS))
        fine.append(roc.fine_histograms_of(actual, logits[:, index]))

    sums = {MOMENTS: _moments(terms, outcomes.persons)}
    if scores:
        sums[SCORES] = np.array(scores, np.float64)
        sums[FINE] = np.array(fine)
    return sums


def _risks(outcomes: Outcomes) -> Floats:
    assert outcomes.logits is not None
    sums = []
    for label, logits in zip(outcomes.columns, outcomes.logits.T, strict=True):
        actual, risk = outcomes.targets == label, 1 / (1 + np.exp(-logits))
        # A risk on a threshold counts as positive, also after the rounding errors of its logit.
        bins = np.searchsorted(THRESHOLDS, risk + 1e-12)
        shares = (_person_shares(rows, outcomes.persons) for rows in (actual, ~actual))
        sums.append([np.bincount(bins, weights, len(THRESHOLDS) + 1) for weights in (None, risk, actual, *shares)])
    return np.array(sums, np.float64)


def _person_shares(chosen: NDArray[np.bool_], persons: NDArray[Any] | None) -> Floats:
    """Return weights that add up to 1 over the chosen examples of each person, and are 0 for the others.

    Their total over any examples is at most the number of persons behind these, and it adds up over bins and values.
    """
    shares = chosen.astype(np.float64)
    if persons is not None:
        _, owners, counts = np.unique(persons[chosen], return_inverse=True, return_counts=True)
        shares[chosen] = 1 / counts[owners]
    return shares


def _moments(terms: Sequence[NDArray[Any]], persons: NDArray[Any] | None) -> Floats:
    """Return the `moments`, given each example's terms after `person`."""
    if persons is not None:
        _, owners = np.unique(persons, return_inverse=True)
        terms = [np.bincount(owners, term) for term in terms]
    terms = [np.ones(len(terms[0])), *terms]
    moments = np.zeros((len(terms), len(terms)))
    for start in range(0, len(terms[0]), _PERSONS_AT_ONCE):
        totals = np.array([term[start : start + _PERSONS_AT_ONCE] for term in terms], np.float64)
        moments += totals @ totals.T
    return moments


def added(parts: Sequence[ValidationSums]) -> dict[str, Floats]:
    """Return the totals of the sums that all parts have in the same shape."""
    return {name: np.sum([part[name] for part in parts], axis=0) for name in common_shapes(list(map(shapes_of, parts)))}


def with_merged_subgroups(sums: ValidationSums, grouping: Grouping) -> dict[str, Floats]:
    """Return the sums with an entry for each subgroup instead of each value, except in SITES. Raises IndexError."""
    merged = dict(sums)
    if (pairs := merged.pop(PAIRS, None)) is not None:
        merged[CROSSED] = np.zeros((len(grouping), len(grouping)))
        for (row, one), (column, other) in product(enumerate(grouping), repeat=2):
            merged[CROSSED][row, column] = all(pairs[np.ix_(*groups)].any() for groups in product(one, other))
    for name in sums.keys() & {SIZES, *(SUBGROUPS + name for name in OF_EACH_SUBGROUP)}:
        merged[name] = np.array([sums[name][group].sum(axis=0) for group in chain.from_iterable(grouping)])
    return merged


def shapes_of(sums: ValidationSums) -> dict[str, list[int]]:
    return {name: list(values.shape) for name, values in sums.items()}


def common_shapes(offers: Sequence[Shapes]) -> Shapes:
    """Return the shapes of the sums that all offers have. The moments of a model with other scores fit no others."""
    first, *others = offers
    common = {name: shape for name, shape in first.items() if all(other.get(name) == shape for other in others)}
    return common if MOMENTS in common else {}


def packed(sums: ValidationSums) -> bytes:
    """Return the values of the sums in their order, compressed because most bins are empty."""
    return zlib.compress(b"".join(values.astype("<f8").tobytes() for values in sums.values()), level=1)


def parse_shapes(text: str) -> Shapes:
    """Read the JSON of `shapes_of`, which comes from another party. Raises ValueError."""
    shapes = json.loads(text)
    names = {*OF_EACH_SUBGROUP, *(SUBGROUPS + name for name in OF_EACH_SUBGROUP), RISKS, SITES, SIZES, PAIRS, CROSSED}
    if not isinstance(shapes, dict) or not shapes.keys() <= names:
        raise ValueError("these are not the sums of a validation")
    are_sizes = all(
        isinstance(shape, list) and all(isinstance(size, int) and size > 0 for size in shape)
        for shape in shapes.values()
    )
    if not are_sizes or sum(map(math.prod, shapes.values())) > _MAX_SUMS:
        raise ValueError("the sums of the validation have invalid shapes")
    return shapes


def unpacked(content: bytes, shapes: Shapes) -> dict[str, Floats]:
    """The inverse of `packed`. Raises ValueError."""
    try:
        values = np.frombuffer(zlib.decompressobj().decompress(content, 8 * _MAX_SUMS), "<f8")
    except zlib.error as error:
        raise ValueError("the sums of the validation are damaged") from error
    if not np.isfinite(values).all():
        raise ValueError("the sums of the validation are not finite")
    return shaped(values, shapes)


def shaped(values: Floats, shapes: Shapes) -> dict[str, Floats]:
    """Divide flat values into sums. Raises ValueError if their number does not fit."""
    ends = np.cumsum([math.prod(shape) for shape in shapes.values()], dtype=np.int64)
    parts = np.split(values, ends[:-1])
    return {name: part.reshape(shape) for (name, shape), part in zip(shapes.items(), parts, strict=False)}
