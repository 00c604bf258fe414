"""A pooled metric, such as F1, is computed by the controller over the examples of all sites, from sums that each site
sends. This module creates these sums from predictions, for `Evaluation.sums`.

For example:

    metrics = PooledMetrics(["f1", "recall"])
    metrics.add_classes(targets, predicted, classes=2)
    return Evaluation(len(targets), {"loss": loss}, sums=metrics.sums)

When a framework adapter collects the sums for pooled metrics, it skips targets that the loss ignores or that have a
negative class index. Class weights and sample weights do not affect these metrics, except that the Keras adapter leaves
out targets with a weight of 0. The scikit-learn adapter does not support `perplexity` and `dice`.

The metric `auc` is computed from a histogram of the scores, and scores in the same bin count as ties. The reported
`auc` is therefore inexact if a model gives all examples nearly the same score.

Some adapters get the model's outputs from a function that you write, such as `predict`. If your classifier has a single
output or is multi-label, that function should return boolean decisions, such as `logits > 0`. The metric `auc`,
however, needs a logit for each class. If the model has a single logit `z`, return two columns for `auc`: zeros in the
first, and `z` in the second.

If the federation's metrics are differentially private and you write `evaluate` yourself, create a
`PooledMetrics(["predictions"])` object, or `PooledMetrics(["predictions", "rmse"])` for a regression. Pass your
predictions to its `add_…` methods, in the order of the held-out examples. Then return the object's `sums` as
`Evaluation.sums`.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.metrics import calibration, roc
from metisfl.metrics.pooled import (
    AUC,
    C_INDEX,
    CALIBRATION,
    CONFUSION_MATRIX,
    DICE,
    MAX_SUMS,
    POOLED_METRICS,
    Sums,
    sums_of,
)
from metisfl.metrics.private import NOISY_COUNTS, PREDICTIONS, Predictions
from metisfl.metrics.validation import Outcomes
from metisfl_learner.concordance import count_pairs

_CLASS_METRICS = ("precision", "recall", "f1")
_NAMES = [name for name in POOLED_METRICS if name != NOISY_COUNTS]
_MAX_ANSWERS = 1 << 22
"""The most predictions that are kept for intervals. More are probably those of tokens or pixels, which get none."""


def pooled_names(names: Iterable[str], *, private: bool) -> list[str]:
    """Return the list of metric names to pass to `PooledMetrics`. The result is `names` if `private` is false. If it is
    true, the result is `["predictions"]`, or `["predictions", "rmse"]` if `names` are those of a regression. Pass
    `LearnerContext.private_metrics` as `private`. Raises ValueError if an entry of `names` is not a pooled metric."""
    checked_names = PooledMetrics(names).names
    if not private:
        return checked_names
    is_regression = checked_names and set(checked_names) <= {"rmse", "r2"}
    return [PREDICTIONS, "rmse"] if is_regression else [PREDICTIONS]


class _CollectedSums(dict[str, Any]):
    """The sums by name, which also bring the single predictions to the site's gate. These never leave the site."""

    outcomes: Outcomes | None = None


def outcomes_of(sums: Mapping[str, Any]) -> Outcomes | None:
    """Return the predictions behind `PooledMetrics.sums`, if the model has one class or number for each example."""
    return sums.outcomes if isinstance(sums, _CollectedSums) else None


class PooledMetrics:
    """Collects, during one evaluation, the sums from which the controller computes metrics over all sites. `names`
    lists the metrics, such as `["f1", "auc"]`. Call the `add_…` methods once with all examples, or once for each batch.
    Each method updates only the metrics that can be computed from its arguments: for example, `add_classes` updates
    "f1" but not "auc". The constructor raises ValueError if `names` contains an unknown metric. The methods raise
    ValueError for invalid arrays, such as targets and predictions of different shapes."""

    def __init__(self, names: Iterable[str]) -> None:
        self.names = [names] if isinstance(names, str) else list(names)
        unknown = [name for name in self.names if name not in (*_NAMES, PREDICTIONS)]
        if unknown:
            raise ValueError(f"{unknown[0]!r} is not a pooled metric; choose from {', '.join(_NAMES)}")
        self._predictions = Predictions() if PREDICTIONS in self.names else None
        self._sums = _CollectedSums({} if self._predictions is None else {PREDICTIONS: self._predictions})
        self._answers: list[tuple[NDArray[Any], NDArray[Any]]] = []
        self._logits: list[NDArray[np.float64]] = []
        self._answer_count = self._classes = 0
        self._are_risks = False
        self._survival: list[NDArray[np.float64]] = []

    @property
    def sums(self) -> Mapping[str, Sums]:
        """The collected sums, by metric name. Raises ValueError if nothing was added for one of the metrics."""
        if self._survival:  # Pairs reach across batches, so they are counted at the end.
            times, events, risks = np.concatenate(self._survival).T
            self._sums[C_INDEX] = sums_of(C_INDEX, [*count_pairs(times, events.astype(np.int64), risks), events.sum()])
        missing = [name for name in self.names if name not in self._sums]
        if missing:
            raise ValueError(f"the pooled metric {missing[0]} cannot be computed from these outputs and targets")
        self._sums.outcomes = self._outcomes()
        return self._sums

    def _outcomes(self) -> Outcomes | None:
        if not self._answers or self._answer_count > _MAX_ANSWERS:
            return None
        targets, predicted = map(np.concatenate, zip(*self._answers, strict=True))
        outcomes = Outcomes(targets, predicted, self._classes, are_risks=self._are_risks)
        logits = np.concatenate(self._logits or [np.zeros((0, 0))])
        return replace(outcomes, logits=logits) if logits.shape == (len(targets), len(outcomes.columns)) else outcomes

    def _keep_answers(self, targets: NDArray[Any], predicted: NDArray[Any], classes: int) -> None:
        self._answer_count += len(targets)
        if self._answer_count <= _MAX_ANSWERS:
            self._answers.append((targets, predicted))
            self._classes = classes

    @property
    def needs_classes(self) -> bool:
        return any(name in (*_CLASS_METRICS, CONFUSION_MATRIX) for name in self.names) or self.needs_scores

    @property
    def needs_scores(self) -> bool:
        return AUC in self.names or CALIBRATION in self.names or (PREDICTIONS in self.names and not self.needs_values)

    @property
    def needs_segmentation(self) -> bool:
        return DICE in self.names

    @property
    def needs_survival(self) -> bool:
        return C_INDEX in self.names

    @property
    def needs_values(self) -> bool:
        return "rmse" in self.names or "r2" in self.names

    def add_classes(self, targets: Any, predicted: Any, classes: int) -> None:
        """Add predicted classes, for the metrics `precision`, `recall`, `f1` and `confusion_matrix`. `targets` and
        `predicted` are class indices from 0 to `classes` - 1.

        With two classes, precision, recall and F1 treat class 1 as the positive class. With more classes, each of these
        metrics is an unweighted mean over the classes, as with scikit-learn's `average="macro"`.
        """
        targets, predicted = _as_columns(targets, predicted)
        targets = _class_numbers(targets.ravel(), classes)
        predicted = _class_numbers(predicted.ravel(), classes)

        if self.needs_classes:
            self._keep_answers(targets, predicted, classes)
        if self._predictions is not None:
            self._predictions.classes = classes
            self._predictions.decisions.append(np.array([targets, predicted]))
        if CONFUSION_MATRIX in self.names and classes**2 > MAX_SUMS:
            raise ValueError(f"a confusion matrix has at most {int(MAX_SUMS**0.5)} classes, and there are {classes}")

        # The three rows count, for each class, the correct predictions, the targets and all predictions.
        correct = targets[targets == predicted]
        counts = np.array([np.bincount(labels, minlength=classes) for labels in (correct, targets, predicted)])
        for name in _CLASS_METRICS:
            # Of two classes, only the positive one counts.
            self._add(name, lambda: counts[:, 1:] if classes == 2 else counts)

        # The cells of the matrix are numbered row by row, with one row for each target class.
        self._add(CONFUSION_MATRIX, lambda: np.bincount(targets * classes + predicted, minlength=classes**2))

    def add_decisions(self, targets: Any, predicted: Any) -> None:
        """Add yes-or-no decisions (0 or 1), for the same metrics as `add_classes`. `targets` and `predicted` both have
        the shape (examples,), or (examples, labels) for a multi-label model. The metric `confusion_matrix` is not
        available for a multi-label model."""
        if np.ndim(predicted) > 2:
            raise ValueError(f"decisions have shape {np.shape(predicted)}; reshape them to (examples, labels)")
        targets, predicted = (_class_numbers(labels, 2) for labels in _as_columns(targets, predicted))
        if targets.shape[1] == 1:
            self.add_classes(targets, predicted, 2)
            return

        # The three rows count, for each label, the true positives, the positive targets and the positive predictions.
        for name in _CLASS_METRICS:
            self._add(name, lambda: np.sum([targets & predicted, targets, predicted], axis=1))

    def add_logits(self, targets: Any, logits: Any) -> None:
        """Add logits, for the metrics `auc` and `calibration`. `targets` are 0 or 1, and `logits` are the log-odds of
        class 1. For a binary classifier, both arrays have the shape (examples,). For a multi-label or multi-class
        model, both have the shape (examples, columns), with one column for each label or class, and each metric is the
        mean over the columns."""
        self.add_scores(targets, logits)
        self._are_risks = True
        if CALIBRATION in self.names:
            with np.errstate(over="ignore"):
                self.add_risks(targets, 1 / (1 + np.exp(-np.asarray(logits, np.float64))))

    def add_scores(self, targets: Any, scores: Any) -> None:
        """Add scores that rank the examples but are not log-odds, such as the margins of an SVM. The scores are used
        only for the metric `auc`. `targets` and `scores` have the same shapes as for `add_logits`."""
        if self._predictions is not None:
            pair = np.hstack(_as_columns(targets, scores))
            is_binary = pair.shape[1] == 2  # One column of targets and one of scores.
            if is_binary:
                self._predictions.scores.append(np.array([_class_numbers(pair[:, 0], 2), pair[:, 1]], np.float64))
        self._add_columns(AUC, roc.histograms_of, targets, scores)
        if AUC in self.names and self._answer_count <= _MAX_ANSWERS:
            self._logits.append(_as_columns(targets, scores)[1].astype(np.float64))

    def add_risks(self, targets: Any, risks: Any) -> None:
        """Add predicted probabilities for the metric `calibration`. `targets` are 0 or 1, and `risks` are the predicted
        probabilities of class 1. Unlike `add_probabilities`, this method does not update `auc`."""
        self._add_columns(CALIBRATION, calibration.sums_of, targets, _checked_probabilities(risks))

    def add_class_logits(self, targets: Any, logits: Any) -> None:
        """Add the logits of a multi-class model, for the metrics `auc` and `calibration`, which are computed
        one-vs-rest for each class. `targets` are class indices. `logits` are the outputs before softmax, with the shape
        (examples, classes). You can also pass log-probabilities."""
        if self.needs_scores:
            values = np.asarray(logits, np.float64)
            class_count = values.shape[1]
            # With two classes, both have the same AUC.
            first_class = 1 if class_count == 2 else 0
            classes = np.arange(first_class, class_count)
            self._check_column_count(len(classes))

            # Compute the log-odds of each class against all others.
            log_odds = []
            with np.errstate(invalid="ignore"):
                for index in classes:
                    other_logits = np.delete(values, index, axis=1)
                    log_odds.append(values[:, index] - np.logaddexp.reduce(other_logits, axis=1))

            one_hot_targets = np.reshape(targets, (-1, 1)) == classes
            self.add_logits(one_hot_targets, np.transpose(log_odds))

    def add_probabilities(self, targets: Any, probabilities: Any) -> None:
        """This method works like `add_logits`, but takes the predicted probability of class 1 instead of its
        log-odds."""
        if self.needs_scores:
            values = _checked_probabilities(probabilities)
            with np.errstate(divide="ignore"):
                self.add_scores(targets, np.log(values) - np.log1p(-values))
            self.add_risks(targets, values)
            self._are_risks = True

    def add_segmentation(self, targets: Any, predicted: Any, classes: int | None = None) -> None:
        """Add whole images or volumes, the *cases*, for the metric `dice`. Both arrays have the same shape.

        - With `classes`, they are label maps of shape (cases, …), with values from 0, the background, to `classes` - 1.
        - Without it, they are masks of 0 and 1 with the shape (cases, channels, …). Each channel is a class. Channels
          may overlap, and none is the background.

        Voxels with a negative target are ignored. For each case and class, Dice is 2 |A ∩ B| / (|A| + |B|). The metric
        is its mean over the cases whose target has the class, and then over the classes.
        """
        if not self.needs_segmentation:
            return
        targets, predicted = np.asarray(targets), np.asarray(predicted)
        if targets.shape != predicted.shape or targets.ndim < (3 if classes is None else 2):
            raise ValueError(
                "dice needs label maps of shape (cases, …) and their number of classes, or masks of shape (cases, "
                f"channels, …); these are targets of shape {targets.shape} and predictions of shape {predicted.shape}"
            )
        for case in zip(targets, predicted, strict=True):
            self._add(DICE, partial(_dice_sums, *case, classes))

    def add_survival(self, targets: Any, risks: Any) -> None:
        """Add the predictions of a survival model, for the metric `c_index` (the concordance index). `targets` has the
        shape (examples, 2). Its first column is the time, and its second is 1 for an event or 0 if the example was
        censored. `risks` has one score for each example, such as a log-hazard. A higher score means that an earlier
        event is expected."""
        if not self.needs_survival:
            return
        targets = np.asarray(targets, np.float64)
        risks = np.asarray(risks, np.float64)
        if targets.shape != (risks.size, 2):
            raise ValueError(
                f"c_index needs a time, an event and one risk for each example, and these are targets of shape "
                f"{targets.shape} and predictions of shape {risks.shape}; in spec.table, set event beside target"
            )
        if not np.isin(targets[:, 1], (0, 1)).all():
            raise ValueError("for c_index, the first column of the targets is the time, and the second must be 0 or 1")
        self._survival.append(np.column_stack([targets, risks.ravel()]))

    def add_values(self, targets: Any, predicted: Any) -> None:
        """Add the predictions of a regression, for the metrics `rmse` and `r2`. `targets` and `predicted` both have the
        shape (examples,) or (examples, outputs). With several outputs, each metric is averaged over the outputs."""
        targets, predicted = (array.astype(np.float64) for array in _as_columns(targets, predicted))
        if self.needs_values and targets.shape[1] == 1:
            self._keep_answers(targets[:, 0], predicted[:, 0], classes=0)
            if self._predictions is not None:
                self._predictions.errors.append(np.abs(targets - predicted)[:, 0])
        with np.errstate(all="ignore"):
            count = np.full(targets.shape[1], len(targets))
            squared_errors = np.square(targets - predicted).sum(axis=0)
            mean = targets.sum(axis=0) / max(1, len(targets))
            self._add("rmse", lambda: [count, squared_errors])
            self._add("r2", lambda: [count, squared_errors, mean, np.square(targets - mean).sum(axis=0)])

    def add_cross_entropy(self, total: float, tokens: int) -> None:
        """Add the loss of a language model, for perplexity. `total` is the sum of the tokens' cross-entropies in nats,
        and `tokens` is the number of tokens."""
        self._add("perplexity", lambda: [tokens, total])

    def _add_columns(self, name: str, of_column: Callable[[Any, Any], Sums], targets: Any, scores: Any) -> None:
        """Add to the metric `name` the sums that `of_column` computes from each column's targets and scores."""
        if name in self.names:
            targets, scores = _as_columns(targets, scores)
            self._check_column_count(targets.shape[1])
            columns = zip(_class_numbers(targets, 2).T, scores.astype(np.float64).T, strict=True)
            self._add(name, lambda: np.transpose([of_column(*column) for column in columns]))

    def _check_column_count(self, count: int) -> None:
        """Raise ValueError if `auc` or `calibration` would need too many sums for `count` classes or labels."""
        for name, sums_per_column in ((AUC, 2 * roc.BINS), (CALIBRATION, 3 * calibration.BINS)):
            max_columns = MAX_SUMS // sums_per_column
            if name in self.names and count > max_columns:
                raise ValueError(f"{name} allows at most {max_columns} classes or labels, and there are {count}")

    def _add(self, name: str, values: Callable[[], Any]) -> None:
        """Add the sums that `values()` returns to the metric `name`. Does nothing if that metric is not collected."""
        if name in self.names:
            sums = sums_of(name, values())
            earlier_sums = self._sums.get(name)
            if earlier_sums is not None and earlier_sums.shape != sums.shape:
                raise ValueError(f"the batches of {name} differ in their number of classes or outputs")
            self._sums[name] = sums if earlier_sums is None else POOLED_METRICS[name].add(earlier_sums, sums)


def _dice_sums(target: NDArray[Any], predicted: NDArray[Any], classes: int | None) -> Sums:
    """Return the sums of `dice` for the label maps of one case or, without `classes`, for its masks."""
    if classes is None:
        return np.hstack([_dice_sums(*channel, 2) for channel in zip(target, predicted, strict=True)])
    if (target >= classes).any():
        raise ValueError(
            f"the targets of dice have values above {classes - 1}. Divide masks of 0 and 255 by 255, and set a label "
            "that is to be ignored to -1"
        )
    counted = target >= 0
    true, found = (_class_numbers(labels[counted], classes) for labels in (target, predicted))
    both, in_true, in_found = (np.bincount(each, minlength=classes)[1:] for each in (true[true == found], true, found))
    return np.array([in_true > 0, 2 * both / np.maximum(in_true + in_found, 1)], np.float64)


def _checked_probabilities(given: Any) -> NDArray[np.float64]:
    values = np.asarray(given, np.float64)
    if ((values < 0) | (values > 1)).any():
        raise ValueError("probabilities must be from 0 to 1; use add_logits for other scores")
    return values


def _as_columns(targets: Any, predicted: Any) -> tuple[NDArray[Any], NDArray[Any]]:
    """Return both arrays with the shape (examples, columns). Raises ValueError if their shapes differ."""
    targets = np.atleast_1d(targets)
    predicted = np.atleast_1d(predicted)
    target_columns = targets.reshape(len(targets), int(np.prod(targets.shape[1:])))
    predicted_columns = predicted.reshape(len(predicted), int(np.prod(predicted.shape[1:])))
    if target_columns.shape != predicted_columns.shape:
        raise ValueError(f"targets of shape {targets.shape} do not fit predictions of shape {predicted.shape}")
    return target_columns, predicted_columns


def _class_numbers(labels: NDArray[Any], classes: int) -> NDArray[np.int64]:
    """Return `labels` as int64. Raises ValueError unless all are whole numbers from 0 to `classes` - 1."""
    is_numeric = labels.dtype.kind in "biuf"
    if not is_numeric or not ((labels >= 0) & (labels < classes) & (labels % 1 == 0)).all():
        raise ValueError(f"targets and predictions of pooled metrics must be whole numbers from 0 to {classes - 1}")
    return labels.astype(np.int64)
