"""Scores predictions against the true answers, beside a model that ignores its inputs. Pure."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import numpy as np

from metisfl.api.changes import TrivialBaseline
from metisfl.api.documents import Estimate, ValidationDocument
from metisfl.display.formatting import metric_order, printable
from metisfl.display.intervals import interval_text, metric_title, written_like
from metisfl.metrics.paired import pseudo_values
from metisfl.metrics.pooled import values_of
from metisfl.text import number, plural
from metisfl_analyses.presenting import table
from metisfl_driver.display.analyses import block_lines
from metisfl_driver.prediction import Notify, PredictionError
from metisfl_learner.pooling import PooledMetrics
from metisfl_learner.prediction import Score
from metisfl_reports.validation.view import cell, row_blocks

if TYPE_CHECKING:
    from metisfl_driver.prediction.validating import Answered


@dataclass(frozen=True)
class Scores:
    """What `evaluate` returns."""

    examples: int
    """The number of examples that were scored."""

    metrics: dict[str, float]
    """For a classifier: `accuracy`, `precision`, `recall`, `f1`, `log_loss`, and with up to 32 classes `auc`. Of two
    classes, the second is the positive one. Of more, the metrics are unweighted means over the classes. For a
    regression: `rmse`, `mae` and `r2`. For a language model: `loss` and `perplexity`, over the tokens of all answers. A
    metric that the examples do not determine is left out."""

    baseline: TrivialBaseline
    """The `metric`, `value` and `method` of always giving the most frequent class or the mean of these examples. For a
    language model, it is the loss of its base model."""

    classes: Sequence[str] = ()
    held_out: Mapping[str, float] = field(default_factory=dict)
    """The metrics that the run has reported for the same version, on the learners' held-out examples."""

    threshold: float | None = None
    """The threshold that was given. `held_out` then lacks the metrics that depend on it."""

    notes: Sequence[str] = field(default=(), repr=False, compare=False)
    """From a `LoadedModel`: what `metisfl evaluate` would print about this data, such as the rows that it left out."""

    validation: ValidationDocument | None = field(default=None, repr=False)
    """The metrics with their 95 % intervals in `overall`, and `subgroups`, `calibration` and `net_benefits`.
    `overall` also has `calibration_slope`, `observed_expected` and `specificity`."""

    importance: Mapping[str, Estimate] = field(default_factory=dict, repr=False)
    """With `importance`: by how much the log loss or the RMSE rises if an input is shuffled, the largest first."""

    @property
    def intervals(self) -> dict[str, tuple[float, float]]:
        """The limits of each metric's 95 % interval, as far as it has one."""
        return {name: (each.lower, each.upper) for name, each in self._estimates.items()}

    @property
    def _estimates(self) -> Mapping[str, Estimate]:
        return self.validation.overall.metrics if self.validation and self.validation.overall else {}

    def as_json(self) -> dict[str, Any]:
        """Return what `metisfl evaluate --json` prints."""
        return {
            "examples": self.examples,
            "metrics": self.metrics,
            "baseline": self.baseline.model_dump(),
            "classes": list(self.classes),
            "heldOut": dict(self.held_out),
            "threshold": self.threshold,
            "intervals": self.intervals,
            "validation": self.validation and self.validation.model_dump(by_alias=True),
            "importance": {name: each.model_dump() for name, each in self.importance.items()},
        }

    def __str__(self) -> str:
        rows = []
        further = {name: each.value for name, each in self._estimates.items() if name not in self.metrics}
        for name, value in (self.metrics | further).items():
            text = interval_text(value, *self.intervals[name]) if name in self._estimates else number(value)
            in_run = f"  (held out in the run: {number(self.held_out[name])})" if name in self.held_out else ""
            rows.append((metric_title(name, self.classes), f"{text}{in_run}"))
        baseline = self.baseline
        trivial = written_like(baseline.value, self._estimates.get(baseline.metric))
        rows.append(("baseline", f"{baseline.metric} {trivial} by {baseline.method}"))
        title = plural(self.examples, "example")
        if len(self.classes) == 2:
            title += f"; the positive class is {self.classes[1]!r}"
        if self.threshold is not None:
            title += f", from a probability of {self.threshold:g}"
        width = max(10, *(len(name) for name, _ in rows))
        lines = [title, *(f"  {name:<{width}} {text}" for name, text in rows), *self._further_lines()]
        return "\n".join(map(printable, lines))

    def _further_lines(self) -> Iterator[str]:
        if self.validation is None:
            return
        if self._estimates:
            persons = f", from {plural(self.validation.persons, 'person')}" if self.validation.persons else ""
            yield f"in brackets: the 95 % interval{persons}"
        yield from self.validation.notes
        losses = [[name, cell(loss)] for name, loss in self.importance.items()]
        title = f"rise of {'log_loss' if self.classes else 'rmse'} if shuffled"
        for block in (*row_blocks("subgroup", self.validation.subgroups, None), *table(["input", title], losses)):
            if lines := block_lines(block):
                yield from ["", *lines]


def score_conversations(scores: Sequence[Score], notify: Notify) -> Scores:
    """Return the loss of all answers' tokens, beside that of the base model. Raises PredictionError without any."""
    if cut := sum(score.is_cut for score in scores):
        notify(f"note: cut {plural(int(cut), 'conversation')} as in training; -p maxLength=TOKENS sets the length")
    scored = [score for score in scores if score.tokens]
    if not scored:
        raise PredictionError("the data has no conversation with an answer to score")
    if left_out := len(scores) - len(scored):
        notify(f"note: left out {plural(left_out, 'conversation')} without an answer to score")
    tokens = sum(score.tokens for score in scored)
    loss = sum(score.loss for score in scored) / tokens
    base_loss = sum(score.base_loss for score in scored) / tokens
    baseline = TrivialBaseline(metric="loss", value=base_loss, method="the base model without the adapter")
    return Scores(len(scored), {"loss": loss, "perplexity": math.exp(loss)}, baseline)


def score_numbers(answers: Answered) -> Scores:
    targets, predicted = answers.outcomes.targets.astype(np.float64), answers.outcomes.predicted
    rmse, deviation = float(answers.losses.mean()), float(targets.std())
    metrics = {"rmse": rmse, "mae": float(np.abs(targets - predicted).mean())}
    if np.ptp(targets):
        metrics["r2"] = 1 - (rmse / deviation) ** 2
    baseline = TrivialBaseline(metric="rmse", value=deviation, method="always answering the mean")
    return Scores(len(targets), metrics, baseline)


def score_classes(answers: Answered, classes: Sequence[str]) -> Scores:
    targets = answers.outcomes.targets
    pooled = PooledMetrics(["precision", "recall", "f1"])
    pooled.add_classes(targets, answers.outcomes.predicted, len(classes))
    of_examples = pseudo_values(answers.outcomes) | {"log_loss": answers.losses}
    metrics = values_of(pooled.sums) | {name: float(values.mean()) for name, values in of_examples.items()}
    sizes = np.bincount(targets, minlength=len(classes))
    method = f"always answering {classes[int(sizes.argmax())]!r}"
    baseline = TrivialBaseline(metric="accuracy", value=sizes.max() / len(targets), method=method)
    metrics = {name: metrics[name] for name in sorted(metrics, key=metric_order)}
    return Scores(len(targets), metrics, baseline, classes)
