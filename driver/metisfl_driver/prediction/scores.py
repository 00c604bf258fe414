"""Scores predictions against the true answers, beside a model that ignores its inputs. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from metisfl.api.changes import TrivialBaseline
from metisfl.display.formatting import metric_order, number, printable
from metisfl.metrics.pooled import values_of
from metisfl.text import plural
from metisfl_learner.pooling import PooledMetrics

if TYPE_CHECKING:
    from metisfl_driver.prediction.models import Batch

_MOST_CLASSES_FOR_AUC = 32
"""The AUC needs all probabilities in memory."""

_SMALLEST_PROBABILITY = float(np.finfo(np.float32).eps)
"""The log loss counts smaller probabilities as this one, as scikit-learn does for float32."""


@dataclass(frozen=True)
class Scores:
    """What `evaluate` returns."""

    examples: int
    """The number of examples that were scored."""

    metrics: dict[str, float]
    """For a classifier: `accuracy`, `precision`, `recall`, `f1`, `log_loss`, and with up to 32 classes `auc`. Of two
    classes, the second is the positive one. Of more, the metrics are unweighted means over the classes. For a
    regression: `rmse`, `mae` and `r2`. A metric that the examples do not determine is left out."""

    baseline: TrivialBaseline
    """The `metric`, `value` and `method` of always giving the most frequent class or the mean of these examples."""

    classes: Sequence[str] = ()
    held_out: Mapping[str, float] = field(default_factory=dict)
    """The metrics that the run has reported for the same version, on the learners' held-out examples."""

    threshold: float | None = None
    """The threshold that was given. `held_out` then lacks the metrics that depend on it."""

    notes: Sequence[str] = field(default=(), repr=False, compare=False)
    """From a `LoadedModel`: what `metisfl evaluate` would print about this data, such as the rows that it left out."""

    def as_json(self) -> dict[str, Any]:
        """Return what `metisfl evaluate --json` prints."""
        return {
            "examples": self.examples,
            "metrics": self.metrics,
            "baseline": self.baseline.model_dump(),
            "classes": list(self.classes),
            "heldOut": dict(self.held_out),
            "threshold": self.threshold,
        }

    def __str__(self) -> str:
        rows = []
        for name, value in self.metrics.items():
            in_run = f"  (held out in the run: {number(self.held_out[name])})" if name in self.held_out else ""
            rows.append((name, f"{number(value)}{in_run}"))
        baseline = self.baseline
        rows.append(("baseline", f"{baseline.metric} {number(baseline.value)} by {baseline.method}"))
        title = plural(self.examples, "example")
        if len(self.classes) == 2:
            title += f"; the positive class is {self.classes[1]!r}"
        if self.threshold is not None:
            title += f", from a probability of {self.threshold:g}"
        return "\n".join(map(printable, [title, *(f"  {name:<10} {text}" for name, text in rows)]))


def score_numbers(batches: Iterable[Batch]) -> Scores:
    """Score a regression. There must be at least one example."""
    pooled = PooledMetrics(["rmse", "r2"])
    absolute_errors = 0.0
    for batch in batches:
        assert batch.targets is not None
        pooled.add_values(batch.targets, batch.outputs)
        absolute_errors += float(np.abs(batch.targets - batch.outputs).sum())
    count, _, _, squared_deviations = pooled.sums["r2"][:, 0].tolist()
    values = values_of(pooled.sums)
    metrics = {"rmse": values["rmse"], "mae": absolute_errors / count}
    if squared_deviations > 0:
        metrics["r2"] = values["r2"]
    deviation = (squared_deviations / count) ** 0.5
    return Scores(
        int(count), metrics, TrivialBaseline(metric="rmse", value=deviation, method="always answering the mean")
    )


def score_classes(batches: Iterable[Batch], classes: Sequence[str]) -> Scores:
    """Score a classifier. There must be at least one example."""
    pooled = PooledMetrics(["precision", "recall", "f1"])
    correct = 0
    log_loss = 0.0
    all_targets = []
    probabilities = []
    for batch in batches:
        assert batch.targets is not None
        predicted = batch.predicted
        pooled.add_classes(batch.targets, predicted, len(classes))
        correct += int((predicted == batch.targets).sum())
        of_true_class = batch.outputs[np.arange(len(predicted)), batch.targets].astype(np.float64)
        log_loss -= float(np.log(of_true_class.clip(_SMALLEST_PROBABILITY, 1)).sum())
        all_targets.append(batch.targets)
        if len(classes) <= _MOST_CLASSES_FOR_AUC:
            probabilities.append(batch.outputs)

    targets = np.concatenate(all_targets)
    sizes = np.bincount(targets, minlength=len(classes))
    metrics = {"accuracy": correct / len(targets), **values_of(pooled.sums), "log_loss": log_loss / len(targets)}
    present = np.flatnonzero(sizes)
    if probabilities and len(present) > 1:
        scores = np.concatenate(probabilities)
        positives = [1] if len(classes) == 2 else present.tolist()
        metrics["auc"] = float(np.mean([_auc(targets == index, scores[:, index]) for index in positives]))
    method = f"always answering {classes[int(sizes.argmax())]!r}"
    baseline = TrivialBaseline(metric="accuracy", value=sizes.max() / len(targets), method=method)
    metrics = {name: metrics[name] for name in sorted(metrics, key=metric_order)}
    return Scores(len(targets), metrics, baseline, classes)


def _auc(is_positive: NDArray[np.bool_], scores: NDArray[Any]) -> float:
    """Return the share of the pairs of a positive and a negative example that are in order. A tie counts half."""
    negatives = np.sort(scores[~is_positive])
    positives = scores[is_positive]
    below = negatives.searchsorted(positives, "left").sum()
    not_above = negatives.searchsorted(positives, "right").sum()
    return float((below + not_above) / 2 / (len(positives) * len(negatives)))
