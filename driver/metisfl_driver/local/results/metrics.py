"""All metrics of a run, by the round whose model they describe. Pure."""

import math
from collections.abc import Iterable, Iterator
from itertools import chain

from metisfl.api import FederationDocument, MetricValue, ModelDocument, RoundDocument
from metisfl.display.formatting import NOISE_ERROR, evaluators_name, printable
from metisfl.display.intervals import metric_title, supported_digits
from metisfl.display.rows import evaluators_coverage, partial_coverage
from metisfl.metrics.intervals import OBSERVED_EXPECTED, SLOPE
from metisfl.spec.termination import MetricSource
from metisfl.text import number, plural
from metisfl_driver.local.results.record import RunRecord


def metrics_by_round(record: RunRecord) -> dict[str, dict[int, float]]:
    """Return the finite values of all metrics, by name and then by round.

    Metrics of held-out examples come first, then those of training as `train_…`, then those of evaluators as
    `evaluators_…`. In each of these groups, losses come last.
    """
    documents: list[RoundDocument | ModelDocument] = [*record.rounds, *record.models]
    latest = record.document
    held_out = _name_version_value([*(entry.metrics for entry in documents), latest.metrics])
    evaluators = _name_version_value([*(entry.evaluator_metrics for entry in documents), latest.evaluator_metrics])
    training = (
        (name.removeprefix("train_"), entry.number, value)
        for entry in record.rounds
        for name, value in entry.train_metrics.items()
    )
    return _columns("", held_out) | _columns("train_", training) | _columns("evaluators_", evaluators)


def by_shown_name(document: FederationDocument | ModelDocument) -> dict[str, MetricValue]:
    """The metrics of learners and then those of evaluators, by their names in a summary."""
    learner_metrics = {metric.name: metric for metric in document.metrics}
    return learner_metrics | {evaluators_name(metric.name): metric for metric in document.evaluator_metrics}


def how_combined(metric: MetricValue) -> str:
    """Say how a metric follows from those of the sites."""
    if metric.pooled:
        return "pooled"
    return "mean over tokens" if metric.tokens else "mean over sites"


def metric_texts(document: FederationDocument, *, says_if_pooled: bool = True) -> dict[str, str]:
    """Describe each metric by its shown name: its value, error and version, and the held-out examples that it lacks."""
    coverage = partial_coverage(document) | evaluators_coverage(document)
    texts = {}
    for name, metric in by_shown_name(document).items():
        error = f" ± {metric.error:.2g}" if metric.error else ""
        value, limits = number(metric.value), list[str]()
        if metric.lower is not None and metric.upper is not None:
            value, *limits = supported_digits(metric.value, metric.lower, metric.upper)
        parts = [f"{value}{error} (version {metric.version})"]
        if says_if_pooled:
            parts.append(how_combined(metric))
        if metric.before is not None:
            parts.append(f"{number(metric.before)} before training")
        if limits:
            parts.append(f"95 % CI {' to '.join(limits)} from {plural(metric.examples, 'example')}")
        if name in coverage:
            parts.append(coverage[name])
        if metric.error:
            parts.append(NOISE_ERROR)
        texts[name] = ", ".join(parts)
    return texts


def validation_texts(document: FederationDocument) -> list[tuple[str, str]]:
    """Describe the metrics that only the result's validation has, and then what that lacks."""
    texts, notes = [], []
    known = by_shown_name(document.of_result())
    for validation in document.result.validations if document.result else ():
        shown = evaluators_name if validation.source == MetricSource.EVALUATORS else str
        metrics = validation.overall.metrics if validation.overall else {}
        for name, estimate in metrics.items():
            if name.startswith((SLOPE, OBSERVED_EXPECTED, "specificity")) and shown(name) not in known:
                text = "{}, 95 % CI {} to {}".format(*supported_digits(*estimate.numbers))
                texts.append((shown(printable(metric_title(name, validation.classes))), text))
        notes += [(shown("intervals"), note) for note in validation.notes]
    return texts + notes


def _name_version_value(lists: Iterable[Iterable[MetricValue]]) -> Iterator[tuple[str, int, float]]:
    """Flatten lists of metrics to one tuple of name, model version and value for each metric."""
    return ((metric.name, metric.version, metric.value) for metric in chain.from_iterable(lists))


def _columns(prefix: str, values: Iterable[tuple[str, int, float]]) -> dict[str, dict[int, float]]:
    """Group finite values by name and round, with losses last. If a round has several values, the last one counts."""
    by_name: dict[str, dict[int, float]] = {}
    for name, round_number, value in values:
        if math.isfinite(value):
            by_name.setdefault(name, {})[round_number] = value
    names_with_losses_last = sorted(by_name, key=lambda name: ("loss" in name, name))
    return {prefix + name: by_name[name] for name in names_with_losses_last}
