"""Federated evaluation: metrics of a model version over the held-out examples of all learners."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport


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


@dataclass(frozen=True)
class Mean:
    """An example-weighted mean, with the number of examples."""

    value: float
    examples: int


def weighted_means(reports: Iterable[EvaluationReport | TrainingReport]) -> dict[str, Mean]:
    """For each metric, Σ examples · value / Σ examples over the learners that report it. Learners without held-out
    examples are ignored."""
    means: dict[str, Mean] = {}
    for report in reports:
        if report.examples <= 0:
            continue
        for name, value in report.metrics.items():
            mean = means.get(name, Mean(0.0, 0))
            weight = min(report.metric_examples.get(name, report.examples), report.examples)
            examples = mean.examples + weight
            means[name] = Mean(_interpolate(mean.value, value, weight / examples), examples)
    return means


def _interpolate(mean: float, value: float, share: float) -> float:
    """mean · (1 − share) + value · share. Exact if both are equal, because a target may be exactly this value."""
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

    def means(self) -> dict[str, Mean]:
        return weighted_means(self.reports.values())
