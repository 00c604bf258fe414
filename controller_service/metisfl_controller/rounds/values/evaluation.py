"""Federated evaluation: metrics of a model version over the held-out examples of all learners."""

import math
from collections.abc import Collection, Iterable, Mapping, Set
from dataclasses import dataclass, field, replace

from metisfl.metrics.bounds import bound_names, bounded_names
from metisfl.metrics.calibration import AT_MOST, TOLERANCE
from metisfl.metrics.pooled import CALIBRATION, CELL_METRICS, POOLED_METRICS, Sums, total_of, values_of
from metisfl.metrics.private import NOISY_COUNTS, NoisyCounts
from metisfl.metrics.tokens import UNKNOWN, total_tokens
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport
from metisfl_controller.rounds.values.validation import ValidationOffer


@dataclass(frozen=True)
class OfferedMetrics:
    """The metrics that a learner can add to a masked total, as in the message of this name."""

    sizes: Mapping[str, int]
    first_sites: frozenset[str] = frozenset()
    min_count: int = 1
    scored_versions: frozenset[int] = frozenset()
    has_tokens: Mapping[str, bool] = field(default_factory=dict)


@dataclass(frozen=True)
class LossOffer:
    """The losses that a learner can add to a masked total, as in the message of this name."""

    names: frozenset[str]
    kept: bool = False
    few_events: bool = False


@dataclass(frozen=True)
class EvaluationReport:
    """A learner's metrics of one version, over `examples` held-out examples."""

    examples: int
    metrics: Mapping[str, float]
    local_baseline: Mapping[str, float] = field(default_factory=dict)
    """Metrics of the model that was trained on this learner's data only, if there is one."""

    only_for_means: bool = False
    """The learner's own metrics must neither be stored nor shown."""

    metric_examples: Mapping[str, int] = field(default_factory=dict)
    """The weights of metrics that cover only some of the examples, such as those of a part of a group."""

    tokens: Mapping[str, int] = field(default_factory=dict)
    """The number of tokens behind each mean over tokens, or UNKNOWN. It is never stored for a single learner."""

    sums: Mapping[str, Sums] = field(default_factory=dict)
    """The sums behind pooled metrics, by name. They are never stored for a single learner."""

    undefined: tuple[str, ...] = ()
    """Names of the metrics that were NaN or infinite."""

    offered: OfferedMetrics | None = None
    """With masked metrics, this takes the place of all values."""

    details: OfferedMetrics | None = None
    """Set if the learner has kept back the counts behind some metrics. It adds them only to a total for the result."""

    losses: LossOffer | None = None

    masked_losses: Mapping[str, float] = field(default_factory=dict)
    """The mean losses of all learners that have kept theirs back. In means, they stand for this learner's."""

    sites: Mapping[str, int] = field(default_factory=dict)
    """If this is the masked total of several learners: the number of held-out examples of each."""

    model: str = ""
    """The named model that was evaluated; empty for the global model."""

    validation: ValidationOffer | None = None

    @property
    def awaits_total(self) -> bool:
        """Whether the learner holds values for a masked total of this version."""
        return self.offered is not None or (self.losses is not None and self.losses.kept)

    @property
    def may_follow(self) -> set[str]:
        """The metrics that other versions may have, even if this report gives them no value."""
        return {*self.undefined, *(self.losses.names if self.losses else ())}

    def covers(self, metric: str) -> bool:
        """Return whether the learner has given this metric in any form, if only as undefined."""
        forms = (self.metrics, self.sums, self.masked_losses, self.undefined)
        return any(metric in names for names in forms) or metric in bounded_names(self.metrics)

    @property
    def own_metrics(self) -> dict[str, float]:
        """Return this learner's reported metrics, together with the pooled metrics of its examples alone."""
        metrics = {**self.metrics, **values_of(self.sums)}
        # If the learner has sent an upper bound of its calibration error, that bound is shown as the error.
        if CALIBRATION in metrics and AT_MOST in metrics:
            metrics[CALIBRATION] = metrics[AT_MOST]
        return metrics


@dataclass(frozen=True)
class Mean:
    """A metric over several learners, with the number of examples: a weighted mean, unless it is pooled."""

    value: float
    examples: int
    pooled: bool = False
    error: float | None = None
    """The standard error of a private metric."""
    tokens: int | None = None
    """For a mean over tokens: their number, or UNKNOWN if the learners are weighted by their examples."""


@dataclass(frozen=True)
class Total:
    """The sums of a pooled metric over several learners, with the number of examples."""

    sums: Sums
    examples: int


def kept_metrics(reports: Iterable[EvaluationReport]) -> set[str]:
    """Return the metrics whose counts some learner has kept back."""
    names: set[str] = set()
    for report in reports:
        if report.details is not None:
            names.update(report.details.sizes, report.metrics.keys() & POOLED_METRICS.keys())
    return names


def without_details(report: EvaluationReport, kept: Set[str]) -> EvaluationReport:
    """Return a report as if its learner had also `kept` back these metrics, so that none covers only some learners."""
    if not kept:
        return report
    own = {name: value for name, value in report.own_metrics.items() if name in kept}
    metrics = {name: value for name, value in {**report.metrics, **own}.items() if name not in kept & CELL_METRICS}
    return replace(report, metrics=metrics, sums={name: sums for name, sums in report.sums.items() if name not in kept})


def as_one_report(reports: Collection[EvaluationReport], names: Set[str]) -> EvaluationReport:
    """Combine the metrics `names` of several reports into one."""
    sums = {name: total for name, total in totals(reports).items() if name in names}
    means = {name: mean for name, mean in combined_metrics(reports).items() if name in names and name not in sums}
    parts: dict[str, Mean | Total] = {**means, **sums}
    return EvaluationReport(
        examples=sum(report.examples for report in reports),
        metrics={name: mean.value for name, mean in means.items()},
        metric_examples={name: part.examples for name, part in parts.items()},
        sums={name: total.sums for name, total in sums.items()},
    )


def totals(reports: Collection[EvaluationReport]) -> dict[str, Total]:
    """Add up each pooled metric over the learners that have sent its sums. Sums that cannot be added give no total, and
    nor do those that a learner has kept back."""
    kept = kept_metrics(reports)
    parts_by_name: dict[str, list[Total]] = {}
    for report in (without_details(report, kept) for report in reports):
        if report.examples <= 0:
            continue
        for name, sums in report.sums.items():
            parts_by_name.setdefault(name, []).append(Total(sums, _covered_examples(report, name)))

    totals_by_name = {}
    for name, parts in parts_by_name.items():
        total = total_of(name, [part.sums for part in parts])
        if total is not None:
            totals_by_name[name] = Total(total, sum(part.examples for part in parts))
    return totals_by_name


def combined_metrics(reports: Collection[EvaluationReport]) -> dict[str, Mean]:
    """Combine the learners' reports into the metrics of a version.

    A metric for which any learner has sent sums is computed from their total, unless another has kept its sums back.
    The others are weighted means.
    """
    kept = kept_metrics(reports)
    reports = _with_same_bounds([_with_masked_losses(without_details(report, kept)) for report in reports])
    pooled_names = {name for report in reports for name in report.sums}
    totals_by_name = totals(reports)
    pooled_values = values_of({name: total.sums for name, total in totals_by_name.items()})

    means = weighted_means(reports)
    for name, tokens in tokens_of(reports).items():
        value = means[name].value if tokens == UNKNOWN else _mean_over_tokens(reports, name)
        means[name] = replace(means[name], value=value, tokens=tokens)
    means = {name: mean for name, mean in means.items() if name not in pooled_names}
    means |= {name: Mean(value, totals_by_name[name].examples, pooled=True) for name, value in pooled_values.items()}

    # If learners report bounds of their calibration errors, the federation's error is a bound, too.
    if CALIBRATION in pooled_values and AT_MOST in means:
        means[AT_MOST] = _calibration_bound(reports)
        means[CALIBRATION] = replace(means[AT_MOST], pooled=True)  # An aggregator sends its sums instead.
    return means | private_means(totals_by_name)


def _with_masked_losses(report: EvaluationReport) -> EvaluationReport:
    return replace(report, metrics={**report.metrics, **report.masked_losses}) if report.masked_losses else report


def _with_same_bounds(reports: list[EvaluationReport]) -> list[EvaluationReport]:
    """Return the reports such that the means of a metric and of its bounds all cover the same learners.

    An exact value is its own bound. If a learner sends only bounds, the metric has no mean.
    """
    bounded = {name for report in reports for name in bounded_names(report.metrics)}
    if not bounded:
        return reports
    hidden = {name for report in reports for name in bounded_names(report.metrics) - report.metrics.keys()}

    def completed[Value](values: Mapping[str, Value]) -> dict[str, Value]:
        bounds = {bound: values[name] for name in bounded & values.keys() for bound in bound_names([name])}
        return {name: value for name, value in {**bounds, **values}.items() if name not in hidden}

    return [
        replace(report, metrics=completed(report.metrics), metric_examples=completed(report.metric_examples))
        for report in reports
    ]


def tokens_of(reports: Iterable[EvaluationReport]) -> dict[str, int]:
    """Return the total number of tokens behind each mean over tokens, or UNKNOWN unless all reports give theirs."""
    return total_tokens([(report.metrics, report.tokens) for report in reports if report.examples > 0])


def _mean_over_tokens(reports: Iterable[EvaluationReport], name: str) -> float:
    """Return Σ tokens · value / Σ tokens of a metric, for which all reports give their number of tokens."""
    mean = 0.0
    tokens = 0
    for report in reports:
        if report.examples > 0 and name in report.metrics:
            tokens += report.tokens[name]
            mean = _interpolate(mean, report.metrics[name], report.tokens[name] / tokens)
    return mean


def _calibration_bound(reports: Iterable[EvaluationReport]) -> Mean:
    """Return the weighted mean of the learners' own calibration errors, as a bound of the federation's error.

    It is reported instead of the error of the merged bins, which would be too low. For a learner that sends no bound,
    TOLERANCE is added, because its error may be off by that much.
    """
    own_errors = []
    for report in reports:
        error = report.own_metrics.get(CALIBRATION) if CALIBRATION in report.sums else None
        if error is None:
            continue
        if AT_MOST not in report.metrics:
            error += TOLERANCE
        own_errors.append(EvaluationReport(_covered_examples(report, CALIBRATION), {CALIBRATION: error}))
    return weighted_means(own_errors)[CALIBRATION]


def noisy_counts(found: Mapping[str, Total]) -> NoisyCounts | None:
    """Return the noisy histogram from which private metrics are estimated, or None if the totals have none."""
    total = found.get(NOISY_COUNTS)
    return None if total is None else NoisyCounts(total.sums, total.examples)


def private_means(found: Mapping[str, Total]) -> dict[str, Mean]:
    """Estimate the private metrics from the totals, and return those that are precise enough to be shown."""
    counts = noisy_counts(found)
    if counts is None:
        return {}
    examples = found[NOISY_COUNTS].examples
    return {
        name: Mean(estimate.value, examples, pooled=True, error=estimate.error)
        for name, estimate in counts.estimates().items()
        if estimate.is_shown
    }


def weighted_means(reports: Iterable[EvaluationReport | TrainingReport]) -> dict[str, Mean]:
    """Return Σ examples · value / Σ examples of each metric, over the learners that report it. Learners without
    examples are ignored."""
    means: dict[str, Mean] = {}
    for report in reports:
        if report.examples <= 0:
            continue
        for name, value in report.metrics.items():
            # Move the running mean towards the value, by this report's share of the examples so far.
            mean = means.get(name, Mean(0.0, 0))
            weight = _covered_examples(report, name)
            examples = mean.examples + weight
            means[name] = Mean(_interpolate(mean.value, value, weight / examples), examples)
    return means


def _covered_examples(report: EvaluationReport | TrainingReport, name: str) -> int:
    """Return the number of examples that a metric of the report covers."""
    return min(report.metric_examples.get(name, report.examples), report.examples)


def _interpolate(mean: float, value: float, share: float) -> float:
    """Return mean · (1 − share) + value · share.

    The result is exact if `mean` equals `value`, so that rounding cannot make a metric miss a target of that value.
    """
    step = value * share - mean * share
    if math.isinf(step):
        # For large values with opposite signs, only the difference overflows.
        return 2 * (mean / 2 + (value / 2 * share - mean / 2 * share))
    return mean + step


@dataclass
class Evaluation:
    """Collects the reports of one version. Once it is settled, it does not change."""

    version: int
    reports: dict[str, EvaluationReport] = field(default_factory=dict)
    settled: bool = False

    def awaits(self, version: int) -> bool:
        """Whether reports of this version still count."""
        return self.version == version and not self.settled

    def lacks(self, task: TaskId) -> bool:
        """Whether the task's learner will evaluate the version at the beginning of its task, and has not reported
        yet."""
        return task.base_version == self.version and task.learner not in self.reports

    def forget_offer(self, learner: str) -> None:
        """Drop a report whose masked metrics the learner may have lost. If it still has them, it reports again."""
        if not self.settled and learner in self.reports and self.reports[learner].awaits_total:
            del self.reports[learner]

    def means(self) -> dict[str, Mean]:
        return combined_metrics(in_order_of_names(self.reports))


def in_order_of_names(reports: Mapping[str, EvaluationReport]) -> list[EvaluationReport]:
    """Return the learners' reports in a fixed order. In the order of their arrival, a mean's last digit would depend on
    timing, and so would the choice between two equally good versions."""
    return [reports[learner] for learner in sorted(reports)]


def undefined_metrics(reports: Collection[EvaluationReport]) -> set[str]:
    """Return the metrics that may be reported for other versions, even if these reports give them no value."""
    names = {name for report in reports for name in report.may_follow}
    if any(report.sums for report in reports):
        names.update(POOLED_METRICS)
    kept = kept_metrics(reports)
    return (names | kept) - (kept & CELL_METRICS)
