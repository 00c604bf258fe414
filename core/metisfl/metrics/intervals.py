"""Metrics with their 95 % intervals, from the sums of `validation`. Pure.

A variance is the sum of the squared influences of the persons on a metric (the delta method, or sandwich). For the AUC,
that is the method of DeLong et al. (Biometrics 44:837, 1988), and with persons that of Obuchowski (Biometrics 53:567,
1997). An interval is symmetric on the metric's scale, and takes Student's t for the persons who determine it.
"""

import math
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.metrics import roc
from metisfl.metrics.validation import (
    CLASS_TERMS,
    CLASSIFIER_TERMS,
    FINE,
    LARGEST_LOGIT,
    MOMENTS,
    POSITIONS,
    REGRESSION_TERMS,
    SCORE_TERMS,
    SCORES,
    Floats,
    ValidationSums,
)

SLOPE = "calibration_slope"
OBSERVED_EXPECTED = "observed_expected"
"""With more than two classes, these two names are followed by a slash and the number of the class."""

OF_CELLS = frozenset({"precision", "recall", "specificity", "f1"})
"""The metrics from which the cells of a confusion matrix follow."""

OF_COUNTS = OF_CELLS | {"accuracy"}
"""The metrics from which any count of right or wrong answers follows."""


class Scale(NamedTuple):
    """A transformation after which the estimates of a metric are nearly normal."""

    forward: Callable[[float], float]
    back: Callable[[float], float]
    derivative: Callable[[float], float]


_LINEAR = Scale(float, float, lambda x: 1.0)
_LOG = Scale(math.log, lambda x: math.exp(min(x, 700)), lambda x: 1 / x)
_LOGIT = Scale(lambda x: math.log(x / (1 - x)), lambda x: (1 + math.tanh(x / 2)) / 2, lambda x: 1 / (x * (1 - x)))
_LOG_OF_REST = Scale(lambda x: -math.log(1 - x), lambda x: 1 - _LOG.back(-x), lambda x: 1 / (1 - x))
_SCALES = {SLOPE: _LINEAR, "r2": _LOG_OF_REST, **dict.fromkeys(("accuracy", "auc", *OF_CELLS), _LOGIT)}

_LOGITS = roc.bin_centres().clip(-LARGEST_LOGIT, LARGEST_LOGIT)
_POWERS = np.vander(POSITIONS, 4, increasing=True)


def scale_of(name: str) -> Scale:
    return _SCALES.get(name.partition("/")[0], _LOG)


class Interval(NamedTuple):
    value: float
    lower: float
    upper: float
    error: float
    """The standard error on the metric's scale. It is 0 for a share of exactly 0 or 1."""


def extreme_interval(share: float, persons: float) -> Interval:
    """Return the interval of Clopper and Pearson for a share of 0 or 1."""
    bound = 0.025 ** (1 / persons)
    return Interval(1.0, bound, 1.0, 0.0) if share > 0.5 else Interval(0.0, 0.0, 1 - bound, 0.0)


def student_quantile(freedom: float) -> float:
    """Return the 97.5 % quantile of Student's t for any degrees of freedom (Abramowitz and Stegun, 26.7.5)."""
    return 1.959964 + 2.372272 / freedom + 2.822499 / freedom**2 + 2.555850 / freedom**3 + 1.589534 / freedom**4


class _Linearised(NamedTuple):
    """A metric, near which it changes like the terms with the weights `influence`."""

    value: float
    influence: Floats
    basis: Floats
    """The weights of the terms that count the examples which determine it."""

    inflation: float = 1.0
    """By how much the variance is larger than that of the terms, if these only approximate the influence."""

    further_variance: float = 0.0
    """The variance of the influences of which the terms say nothing."""

    doubt: float = 0.0
    """By how much the examples' true value may differ from `value`, because their sums are too coarse."""


class Estimator:
    """Estimates the metrics of one set of examples. `sums` have no axis for subgroups."""

    def __init__(self, sums: ValidationSums) -> None:
        self._sums = sums
        self._moments = sums[MOMENTS]
        # Each term is a unit vector, so that a sum of terms is a sum of vectors.
        units = np.eye(len(self._moments))
        self.is_regression = len(units) == len(REGRESSION_TERMS)
        self._terms = dict(zip(REGRESSION_TERMS if self.is_regression else CLASSIFIER_TERMS, units, strict=False))
        names = CLASS_TERMS + SCORE_TERMS if SCORES in sums else CLASS_TERMS
        of_columns = units[len(self._terms) :].reshape(-1, len(names), len(units))
        self._columns = [dict(zip(names, column, strict=True)) for column in of_columns]
        self._row = self._terms["row"]

    @property
    def examples(self) -> int:
        return round(self._total(self._row))

    @property
    def persons(self) -> int:
        return round(float(self._moments[0, 0]))

    @property
    def events(self) -> int | None:
        """The number of examples in the second of two classes, or None for another outcome."""
        return round(self._total(self._columns[0]["actual"])) if len(self._columns) == 1 else None

    def fewest(self, what: str) -> float:
        """Return a lower bound of the persons in the smallest of the `classes`, of the `cells` of the confusion matrix,
        or of the right and wrong `answers`. Empty ones do not count."""
        parts = [self._row]
        if what == "answers" and not self.is_regression:
            parts += [self._terms["correct"], self._row - self._terms["correct"]]
        for actual, predicted, found in ((column[name] for name in CLASS_TERMS) for column in self._columns):
            if what == "classes":
                parts += [actual, self._row - actual]
            elif what == "cells" or len(self._columns) == 1:  # With two classes, the answers can give the cells.
                parts += [found, actual - found, predicted - found, self._row - actual - predicted + found]
        return min((round(self._effective(part), 6) for part in parts if self._total(part) > 0.5), default=0)

    def revealing(self, min_count: int) -> frozenset[str]:
        """Return the metrics from which a count of fewer than `min_count` persons follows."""
        names = OF_CELLS if self.fewest("cells") < min_count else frozenset()
        return names | {"accuracy"} if self.fewest("answers") < min_count else names

    def intervals(self, min_count: int = 2) -> dict[str, Interval]:
        """Return the metrics that can be estimated, by name.

        With two classes, there are none unless each has `min_count` persons. With more classes, the accuracy remains.
        """
        has_one_class = self.events in (0, self.examples)
        has_small_class = has_one_class or self.fewest("classes") < min_count
        if self.persons < min_count or (has_small_class and self.events is not None):
            return {}
        metrics = dict(self._of_regression() if self.is_regression else self._of_classifier(not has_small_class))
        intervals = {name: self._interval(name, metric) for name, metric in metrics.items() if metric}
        return {name: interval for name, interval in intervals.items() if interval}

    def _total(self, terms: Floats) -> float:
        return float(self._moments[0] @ terms)

    def _effective(self, terms: Floats) -> float:
        """Return Kish's effective number of the persons who have such examples, which is at most their number."""
        return self._total(terms) ** 2 / max(float(terms @ self._moments @ terms), 1e-300)

    def _interval(self, name: str, metric: _Linearised) -> Interval | None:
        scale, value = scale_of(name), metric.value
        persons = self._effective(metric.basis)
        if persons < 1.5:
            return None
        if scale is _LOGIT and not 1e-12 < value < 1 - 1e-12:
            return extreme_interval(value, persons)
        variance = metric.inflation * float(metric.influence @ self._moments @ metric.influence)
        variance += metric.further_variance
        if variance <= 0 or (scale is _LOG and value <= 0):
            return None
        error = math.sqrt(variance * persons / (persons - 1)) * scale.derivative(value)
        centre, margin = scale.forward(value), student_quantile(persons - 1) * error
        lower, upper = scale.back(centre - margin), scale.back(centre + margin)
        if metric.doubt:
            lower, upper = max(lower - metric.doubt, 0.0), min(upper + metric.doubt, 1.0)
        return Interval(value, lower, upper, error)

    def _mean_of_ratios(self, *ratios: tuple[Floats, Floats]) -> _Linearised | None:
        """Return the mean of some ratios of terms. As in scikit-learn, 0 / 0 is 0."""
        defined = [(above, below, self._total(below)) for above, below in ratios if self._total(below) > 0]
        if not defined:
            return None
        values = [self._total(above) / total for above, _, total in defined]
        parts = [(above - value * below) / total for value, (above, below, total) in zip(values, defined, strict=True)]
        rarest = min((below for _, below, _ in defined), key=self._total)
        return _Linearised(sum(values) / len(ratios), np.sum(parts, axis=0) / len(ratios), rarest)

    def _of_regression(self) -> Iterator[tuple[str, _Linearised | None]]:
        row, squared_error, target, squared_target = map(
            self._terms.__getitem__, ("row", "squared_error", "target", "squared_target")
        )
        mse = self._mean_of_ratios((squared_error, row))
        if mse is None or mse.value <= 0:
            return
        # Large errors dominate, so the persons who count are those who have them.
        rmse = math.sqrt(mse.value)
        yield "rmse", _Linearised(rmse, mse.influence / (2 * rmse), squared_error)
        yield "mae", self._mean_of_ratios((self._terms["absolute_error"], row))
        mean = self._total(target) / self.examples
        squared_deviation = squared_target - 2 * mean * target + mean**2 * row
        # The fourth moments of targets that are far from 0 have no correct digits left.
        is_precise = self._total(squared_deviation) > 1e-6 * self._total(squared_target)
        if is_precise and (rest := self._mean_of_ratios((squared_error, squared_deviation))):
            yield "r2", _Linearised(1 - rest.value, rest.influence, squared_error)

    def _of_classifier(self, with_classes: bool) -> Iterator[tuple[str, _Linearised | None]]:
        row = self._row
        yield "accuracy", self._mean_of_ratios((self._terms["correct"], row))
        if not with_classes:
            return
        columns = [each for each in self._columns if self._total(each["actual"] + each["predicted"])]
        yield "recall", self._mean_of_ratios(*((each["found"], each["actual"]) for each in columns))
        if len(self._columns) == 1:
            actual, predicted, found = (columns[0][name] for name in CLASS_TERMS)
            yield "specificity", self._mean_of_ratios((row - actual - predicted + found, row - actual))
        yield "precision", self._mean_of_ratios(*((each["found"], each["predicted"]) for each in columns))
        yield "f1", self._mean_of_ratios(*((2 * each["found"], each["actual"] + each["predicted"]) for each in columns))
        if SCORES not in self._sums:
            return

        histograms = {index: counts.reshape(2, -1) for index, counts in enumerate(self._sums[SCORES])}
        histograms = {index: counts for index, counts in histograms.items() if counts.any(axis=1).all()}
        if histograms:
            yield "auc", self._mean_auc(histograms)
        if not self._total(self._terms["log_loss"]):  # The scores only rank the examples.
            return
        log_loss = self._mean_of_ratios((self._terms["log_loss"], row))
        yield "log_loss", log_loss and log_loss._replace(basis=self._terms["log_loss"])
        for index, counts in histograms.items():
            column = self._columns[index]
            label = f"/{index}" if len(self._columns) > 1 else ""
            if slope := _slope(counts):
                yield SLOPE + label, self._mean_of_fits({index: slope})
            ratio = self._mean_of_ratios((column["actual"], column["risk"]))
            yield OBSERVED_EXPECTED + label, ratio and ratio._replace(basis=column["actual"])

    def _mean_auc(self, histograms: Mapping[int, Floats]) -> _Linearised:
        """Return the mean AUC of some columns. Where their bins are too wide, the fine histograms divide them."""
        fits = {}
        deviations = doubt = 0.0
        for index, counts in histograms.items():
            if roc.are_coarse(counts) and FINE in self._sums:
                parts = roc.divided(counts, self._sums[FINE][index])
                value, influences = _auc(parts.reshape(2, -1))
                influences = influences.reshape(parts.shape)
                by_bin = (parts * influences).sum(axis=2) / np.maximum(counts, 1)
                fits[index] = value, by_bin
                # No term tells how alike a person's examples are within a bin, so they count as equal.
                actual = self._columns[index]["actual"]
                repeats = [self._total(each) / self._effective(each) for each in (self._row - actual, actual)]
                deviations += math.sqrt((parts * (influences - by_bin[..., None]) ** 2).sum(axis=(1, 2)) @ repeats)
            else:
                fits[index] = _auc(counts)
                doubt += roc.tied_share(counts) / 2 if roc.are_coarse(counts) else 0.0
        auc = self._mean_of_fits(fits)
        return auc._replace(further_variance=(deviations / len(fits)) ** 2, doubt=doubt / len(fits))

    def _mean_of_fits(self, fits: Mapping[int, tuple[float, Floats]]) -> _Linearised:
        """Return the mean of some columns' values, each given with the influence of an example in each bin.

        The histogram gives the variance of independent examples exactly. How much persons add to it follows from the
        cubic in u that is nearest to the influences, because `moments` has its terms.
        """
        influence = np.zeros_like(self._row)
        exact = approximated = 0.0
        classes = []
        for index, (_, by_bin) in fits.items():
            column = self._columns[index]
            actual = np.array([column[name] for name in ("actual", "actual_u", "actual_u2", "actual_u3")])
            others = np.array([self._row, column["u"], column["u2"], column["u3"]]) - actual
            histograms = self._sums[SCORES][index].reshape(2, -1)
            for terms, counts, influences in zip((others, actual), histograms, by_bin, strict=True):
                bins = counts > 0
                weights = np.sqrt(counts[bins])
                powers = _POWERS[bins] * weights[:, None]
                cubic = np.linalg.lstsq(powers, influences[bins] * weights, rcond=1e-5)[0]
                influence += cubic @ terms / len(fits)
                exact += float(counts @ influences**2)
                approximated += float(np.square(powers @ cubic).sum())
                classes.append(terms[0])
        value = sum(value for value, _ in fits.values()) / len(fits)
        return _Linearised(value, influence, min(classes, key=self._effective), exact / max(approximated, 1e-300))


def _auc(counts: Floats) -> tuple[float, Floats]:
    """Return the AUC, and the influence of one example. It has the shape of the histograms, (2, bins)."""
    sizes = counts.sum(axis=1, keepdims=True)
    negatives_below, positives_below = (counts.cumsum(axis=1) - counts / 2) / sizes
    auc = float(counts[1] @ negatives_below / sizes[1, 0])
    return auc, (np.array([1 - positives_below, negatives_below]) - auc) / sizes


def _slope(counts: Floats) -> tuple[float, Floats] | None:
    """Return the slope of a logistic regression of the events on the logits, as `_auc` returns the AUC.

    Returns None if there is no estimate, because the logits are all equal or separate the classes.
    """
    negatives, positives = (_LOGITS[of_class > 0] for of_class in counts)
    if negatives.max() <= positives.min() or positives.max() <= negatives.min():
        return None
    bins = counts.any(axis=0)
    examples, events = counts[:, bins].sum(axis=0), counts[1, bins]
    design = np.array([np.ones(len(examples)), _LOGITS[bins] - examples @ _LOGITS[bins] / examples.sum()])
    coefficients = np.array([_LOGIT.forward(events.sum() / examples.sum()), 0.0])
    for _ in range(50):
        risks = (1 + np.tanh(coefficients @ design / 2)) / 2
        information = (design * examples * risks * (1 - risks)) @ design.T
        if np.linalg.det(information) <= 0:
            return None
        effects = np.linalg.solve(information, design)
        step = effects @ (events - examples * risks)
        # A full step can overshoot if a few logits lie far from the others.
        coefficients += step / max(1.0, np.sqrt(examples @ (step @ design) ** 2 / examples.sum()))
        if np.abs(step).max() < 1e-7:
            influences = np.zeros_like(counts)
            influences[:, bins] = effects[1] * np.array([-risks, 1 - risks])
            return float(coefficients[1]), influences
    return None


def mean_interval(values: Floats, persons: NDArray[Any] | None = None) -> Interval | None:
    """Return the mean of one value for each example, or None if there are fewer than two persons.

    Student's t has Satterthwaite's degrees of freedom. They are few if a few persons make up most of the variance, as
    the events do in an AUC or a log loss.
    """
    owners = np.arange(len(values)) if persons is None else np.unique(persons, return_inverse=True)[1]
    effective = len(values) ** 2 / np.square(np.bincount(owners)).sum()
    if effective < 1.5:
        return None
    mean = float(values.mean())
    squares = np.square(np.bincount(owners, values - mean))
    error = math.sqrt(squares.sum() * effective / (effective - 1)) / len(values)
    freedom = float(2 * len(squares) * squares.mean() ** 2 / squares.var()) if squares.var() else math.inf
    margin = student_quantile(min(effective - 1, freedom)) * error
    return Interval(mean, mean - margin, mean + margin, error)
