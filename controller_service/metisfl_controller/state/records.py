"""Data classes for the contents of the state directory."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from metisfl.archive.manifest import model_file
from metisfl.faults import Fault
from metisfl.local_baseline import BaselineRound
from metisfl.wire.layout import Layout
from metisfl.wire.limits import GLOBAL_MODEL
from metisfl.wire.unsent import UnsentTensors
from metisfl_controller.rounds.values.evaluation import Mean, weighted_means
from metisfl_controller.rounds.values.training_report import TrainingReport


class StateError(RuntimeError):
    """The state directory cannot be used. The message says what to do."""


class DiskFailedError(StateError):
    """The disk is full, read-only or broken. The existing data may be intact."""


@dataclass(frozen=True)
class PublishedFile:
    """The published file of a version, with all tensors."""

    sha256: str
    bytes: int


@dataclass(frozen=True)
class StoredVersion:
    """A committed version. `sha256` and `bytes` describe the stored file, which contains the tensors that are sent in
    every round. `stored` says whether that file is still kept."""

    version: int
    sha256: str
    bytes: int
    created_at: float
    stored: bool
    whole: PublishedFile | None = None
    """The published file, if it differs from the stored one because there are unsent tensors."""
    name: str = GLOBAL_MODEL
    """Which of the version's models this is."""

    @property
    def lacks_checksums(self) -> bool:
        """Whether the file is stored, but `sha256` and `whole` are still being computed."""
        return self.stored and not self.sha256

    @property
    def published(self) -> PublishedFile:
        """The checksum and size of the file that users get, which has all tensors."""
        return self.whole or PublishedFile(self.sha256, self.bytes)

    @property
    def file(self) -> str:
        """Name of the file. The name in the database is never used, because it may have come from an archive."""
        return model_file(self.version, self.name)


class TaskWeight(NamedTuple):
    """The weight and the scale with which an update was added to its version: see `Fold`."""

    weight: float
    scale: float


@dataclass(frozen=True)
class RoundRecord:
    """A committed round. Times are seconds since the epoch."""

    number: int
    version: int
    started_at: float
    ended_at: float
    attempts: int
    train_seconds: float
    aggregate_seconds: float
    commit_seconds: float
    bytes_received: int
    bytes_sent: int
    contributed: Mapping[str, TrainingReport]
    lost: tuple[str, ...] = ()
    tasks: tuple[str, ...] = ()
    """Ids of the tasks whose results are in the version."""
    stored_means: Mapping[str, Mean] | None = None
    """In a record from the history: the training means, if the stored reports are not enough to compute them."""
    merger: str = ""
    """In a swarm: the learner that has merged the updates."""
    task_weights: Mapping[str, TaskWeight] = field(default_factory=dict)
    """With protocol Asynchronous: how each task's result has counted, by id. Releases before 0.6.0 did not store it."""

    @property
    def training_means(self) -> Mapping[str, Mean]:
        """The example-weighted means of the contributors' training metrics."""
        if self.stored_means:
            return self.stored_means
        return weighted_means(_with_all_metrics(report) for report in self.contributed.values())


def _with_all_metrics(report: TrainingReport) -> TrainingReport:
    """Return the report with the metrics that may only be used in means among its other metrics."""
    if not report.metrics_for_means:
        return report
    return replace(report, metrics={**report.metrics, **report.metrics_for_means})


@dataclass(frozen=True)
class LearnerEvaluation:
    """A learner's metrics of a version over `examples` held-out examples, and those of its local baseline."""

    version: int
    learner: str
    examples: int
    metrics: Mapping[str, float]
    local_baseline: Mapping[str, float]
    best_baseline: BaselineRound | None = None
    model: str | None = None
    """The named model that the metrics describe; None for the global model."""


@dataclass(frozen=True)
class MetricRow:
    """One metric of a version. `created_at`: when the version was committed."""

    version: int
    name: str
    value: float
    conclusive: bool
    created_at: float


@dataclass(frozen=True)
class Outcome:
    """How the federation ended."""

    state: str
    reason: str
    message: str
    completed_at: float
    published_version: int | None
    fault: Fault | None = None
    """The fault that has made it fail, if one has."""


@dataclass(frozen=True)
class Snapshot:
    """The state that a controller finds at startup."""

    incarnation: int
    layout: Layout | None
    unsent: UnsentTensors
    latest: StoredVersion | None
    started_at: float | None
    outcome: Outcome | None
