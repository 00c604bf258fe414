"""`spec.termination`: when to stop."""

from enum import StrEnum
from typing import Annotated

from pydantic import Field

from metisfl.spec.conditions import has
from metisfl.spec.constraint import Constraint, require
from metisfl.spec.fields import DecimalString, MetricName, SignedDecimalString, SpecModel

_Versions = Annotated[int, Field(ge=1, le=10_000)]


class MetricSource(StrEnum):
    LEARNERS = "Learners"
    EVALUATORS = "Evaluators"


class Goal(StrEnum):
    MAXIMISE = "Maximise"
    MINIMISE = "Minimise"


class TargetMetricSpec(SpecModel):
    """End the federation when model versions reach a target value. Set exactly one of atLeast and atMost."""

    name: MetricName
    """Name of the metric, as reported by the learner's `evaluate`."""

    at_least: SignedDecimalString | None = None
    """Target for metrics that increase as the model improves, such as accuracy."""

    at_most: SignedDecimalString | None = None
    """Target for metrics that decrease as the model improves, such as loss."""

    patience: _Versions = 1
    """Number of consecutive evaluated versions that must reach the target. With protocol Asynchronous, they must also
    span as much training as this number of synchronous versions."""

    source: MetricSource = MetricSource.LEARNERS
    """Whose metrics are used. Learners: the mean over the learners' held-out examples. Evaluators: the mean over the
    held-out examples of learner groups with role Evaluator."""


class PlateauSpec(SpecModel):
    """End the federation when a metric stops improving."""

    metric: MetricName
    """Name of the metric, as reported by the learner's `evaluate`."""

    rounds: _Versions = 5
    """Number of consecutive evaluated versions that do not improve on the best version before them. With protocol
    Asynchronous, their training must also be worth this number of synchronous rounds."""

    min_delta: DecimalString = "0"
    """Minimum change that counts as an improvement, as a decimal string. The change must be greater than this."""

    goal: Goal
    """Maximise: higher is better, as for accuracy. Minimise: lower is better, as for loss."""

    source: MetricSource = MetricSource.LEARNERS
    """Whose metrics are used. Learners: the mean over the learners' held-out examples. Evaluators: the mean over the
    held-out examples of learner groups with role Evaluator."""


class TerminationSpec(SpecModel):
    """When the federation ends. The first condition that is met ends it."""

    max_rounds: Annotated[int, Field(ge=1, le=1_000_000)] = 10
    """Number of committed rounds after which the federation is complete. With protocol Asynchronous, the number of
    model versions. Raise it to continue a federation that has reached it."""

    max_duration_seconds: Annotated[int, Field(ge=1, le=31_536_000)] | None = None
    """Maximum wall-clock time since the first round began, including time in which the federation was suspended. A
    round that is still open is then abandoned."""

    max_active_seconds: Annotated[int, Field(ge=1, le=31_536_000)] | None = None
    """Like maxDurationSeconds, but without the time in which the federation was suspended, paused or ended, or had no
    controller."""

    target_metric: TargetMetricSpec | None = None
    plateau: PlateauSpec | None = None

    too_few_learners_seconds: Annotated[int, Field(ge=1, le=31_536_000)] | None = None
    """The federation fails if, for this many seconds, too few learners are ready to start a round, or an open round
    waits for absent learners. That round is then abandoned. By default, the federation waits without a time limit."""


ENDS_BY_METRIC = has("termination.targetMetric") | has("termination.plateau")

CONSTRAINTS: tuple[Constraint, ...] = (
    require(
        has("atLeast").exactly_if(~has("atMost")),
        "set exactly one of atLeast and atMost",
        ("spec", "termination", "targetMetric"),
    ),
)
