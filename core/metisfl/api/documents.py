"""Documents returned by `/v1/federation`, `/v1/rounds`, `/v1/models` and `/v1/activities`.

JSON keys are in camelCase like those of the Federation object. Times are RFC 3339 in UTC. Readers ignore unknown keys,
so an older command line can watch a newer controller.
"""

from collections.abc import Mapping
from datetime import datetime
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field
from pydantic.alias_generators import to_camel

from metisfl.faults import Fault
from metisfl.result import choose_result
from metisfl.text import plural
from metisfl.time_limits import LONG_WORK_SECONDS

if TYPE_CHECKING:
    from metisfl.metrics.intervals import Interval


class FederationState(StrEnum):
    """Where the controller stands. `Complete` and `Failed` are final."""

    WAITING_FOR_LEARNERS = "WaitingForLearners"
    INITIALISING = "Initialising"
    TRAINING = "Training"
    EVALUATING = "Evaluating"
    DELIVERING = "Delivering"
    COMPLETE = "Complete"
    FAILED = "Failed"

    @property
    def final(self) -> bool:
        return self in (FederationState.COMPLETE, FederationState.FAILED)


class LearnerState(StrEnum):
    """Where a learner stands. It was refused by the controller or by its site's policy."""

    PREPARING = "Preparing"
    WAITING = "Waiting"
    WORKING = "Working"
    PAUSED = "Paused"
    DECLINED = "Declined"
    LEFT = "Left"
    REFUSED = "Refused"
    FAILED = "Failed"
    LOST = "Lost"


class LearnerActivity(StrEnum):
    """What a learner that is present is doing. Loading and Analysing only occur in a WorkDocument."""

    IDLE = "Idle"
    LOADING = "Loading"
    INITIALISING = "Initialising"
    DOWNLOADING = "Downloading"
    EVALUATING = "Evaluating"
    TRAINING = "Training"
    UPLOADING = "Uploading"
    MERGING = "Merging"
    ANALYSING = "Analysing"
    UNRESPONSIVE = "Unresponsive"


def _is_unset(value: object) -> bool:
    """Return whether an optional field is None.

    Such a field is left out of the JSON instead of being written as null.
    """
    return value is None


class _Document(BaseModel):
    model_config = ConfigDict(alias_generator=to_camel, populate_by_name=True, extra="ignore", frozen=True)


class MetricValue(_Document):
    """One metric over the held-out data of the learners, or of the evaluators."""

    name: str
    value: float
    version: int = Field(description="The model version it belongs to")
    examples: int = Field(description="Held-out examples behind it")
    pooled: bool = Field(
        default=False, description="Computed from the totals of all sites; otherwise their weighted mean"
    )
    tokens: int | None = Field(
        default=None,
        exclude_if=_is_unset,
        description="For a mean over tokens: their number, or 0 if the sites are weighted by their examples instead",
    )
    error: float | None = Field(
        default=None, exclude_if=_is_unset, description="Private metrics: the standard error that noise causes"
    )
    before: float | None = Field(
        default=None, exclude_if=_is_unset, description="The result's perplexity: that of version 0 on as many examples"
    )
    lower: float | None = Field(default=None, exclude_if=_is_unset, description="The result's 95 % interval")
    upper: float | None = Field(default=None, exclude_if=_is_unset)


class ConfusionMatrix(_Document):
    """Numbers of held-out examples by their class and the predicted one, over all sites."""

    version: int
    source: str = Field(description="Learners or Evaluators")
    counts: list[list[int]] = Field(description="A row for each class, and a column for each predicted class")
    classes: list[str] | None = Field(default=None, exclude_if=_is_unset, description="Names of the classes, if known")
    error: float | None = Field(
        default=None, exclude_if=_is_unset, description="Private metrics: the standard error of each count"
    )


class PartialConfusionMatrix(_Document):
    """A confusion matrix with a count below `table.minCount`."""

    version: int
    source: str = Field(description="Learners or Evaluators")
    counts: list[list[int | None]] = Field(description="Null for small counts, and for those that would reveal them")
    classes: list[str] | None = Field(default=None, exclude_if=_is_unset, description="Names of the classes, if known")


class CalibrationBin(_Document):
    """Examples with similar predicted risks."""

    examples: int
    events: int
    risk: float = Field(description="Their mean predicted risk")


class CalibrationCurve(_Document):
    """Predicted risks and observed events over the held-out examples of all sites."""

    version: int
    source: str = Field(description="Learners or Evaluators")
    label: int | None = Field(default=None, description="The number of the class or label, if there are several")
    error: float = Field(description="The expected calibration error")
    bins: list[CalibrationBin] = Field(description="By increasing risk, without the empty ones")
    merged: bool = Field(default=False, description="Sites merge bins for minCount, so the true error can be larger")


class ThresholdMetrics(_Document):
    """The metrics if the second of two classes is predicted from this probability on, estimated from histograms."""

    threshold: float
    recall: float
    precision: float
    specificity: float


class RocCurve(_Document):
    """The curve of the pooled metric `auc`; with several classes or labels, the mean of their curves."""

    version: int
    source: str = Field(description="Learners or Evaluators")
    auc: float
    true_positive_rates: list[float] = Field(
        description="At evenly spaced false positive rates from 0 to 1; empty if they would show a small count"
    )
    thresholds: list[ThresholdMetrics] = Field(default=[], description="Only with two classes")


class Estimate(_Document):
    """A metric with its 95 % interval."""

    value: float
    lower: float
    upper: float
    error: float = Field(description="The standard error, on the scale on which the interval is symmetric")

    @property
    def numbers(self) -> tuple[float, float, float]:
        return self.value, self.lower, self.upper


class ValidationRow(_Document):
    """The metrics of all held-out examples, of one site, or of one subgroup."""

    label: str
    column: str | None = Field(default=None, exclude_if=_is_unset, description="The column of a subgroup")
    examples: int
    events: int | None = Field(description="In the second of two classes, unless withheld; a site rounds them to 5")
    metrics: dict[str, Estimate] = Field(description="Empty if they are withheld")

    @classmethod
    def of(
        cls, label: str, examples: int, events: int | None, intervals: Mapping[str, Interval], column: str | None = None
    ) -> ValidationRow:
        metrics = {name: Estimate(**interval._asdict()) for name, interval in intervals.items()}
        return cls(label=label, column=column, examples=examples, events=events, metrics=metrics)


class NetBenefit(_Document):
    """A point of a decision curve: the events found per example, less the false alarms weighted by the threshold."""

    threshold: float
    model: float
    treat_all: float


class ValidationDocument(_Document):
    """The metrics of a model with their intervals, in all, by site and by subgroup."""

    source: str = Field(description="Learners or Evaluators, or File for `metisfl evaluate`")
    examples: int
    site_count: int
    has_persons: bool = Field(description="Whether the variances are by person")
    persons: int | None = None
    min_count: int
    classes: list[str] = []
    group_labels: dict[str, str] | None = Field(
        default=None, exclude_if=_is_unset, description="What results call the sites of learner groups, by their names"
    )
    overall: ValidationRow | None = None
    revealing: list[str] = Field(default=[], description="The overall metrics from which a small count follows")
    sites: list[ValidationRow] = []
    subgroups: list[ValidationRow] = []
    calibration: list[list[CalibrationBin]] = Field(default=[], description="For the second of two classes, or each")
    net_benefits: list[NetBenefit] = []
    gains: list[ValidationRow] = Field(default=[], description="In a local run: the result minus a local baseline")
    notes: list[str] = Field(default=[], description="What is missing, and why")

    def with_note(self, note: str) -> ValidationDocument:
        return self.model_copy(update={"notes": [*self.notes, note]})


class WorkDocument(_Document):
    """An activity of a learner that takes long."""

    activity: str = Field(description="The learner's activity, or Loading before it is ready, or Analysing in a query")
    fraction: float = Field(default=0.0, description="How far it is, from 0 to 1; 0 if that is not known")
    seconds: int = Field(description="Time since it began, or since the controller's restart")
    silent_seconds: int = Field(description="Time since it last advanced")
    seconds_left: int | None = Field(default=None, exclude_if=_is_unset, description="An estimate, if there is one")
    stalled: bool = Field(default=False, description="Whether it has not advanced for unusually long")


class LearnerDocument(_Document):
    """One learner as the controller sees it."""

    id: str = Field(description="Name of the learner, as GROUP-ORDINAL")
    group: str = Field(description="Name of its learner group")
    site: str | None = Field(
        default=None, exclude_if=_is_unset, description="What results call it, if its group has the parameter siteLabel"
    )
    connected: bool = Field(description="Whether it is connected to the controller")
    activity: str = Field(
        description="Idle, Downloading, Evaluating, Training, Uploading, Merging or Initialising; Unresponsive if "
        "its code ignores the cancellation of a task; Left if it has signed off, Lost if it has not"
    )
    state: str = Field(
        default="",
        description=f"{', '.join(LearnerState)}; empty for a site that has not returned since the controller's restart",
    )
    code_sha256: str = Field(default="", description="Digest of the code that it last joined with, if it sent one")
    progress: float = Field(default=0.0, description="Progress of its current activity, from 0 to 1")
    work: WorkDocument | None = Field(
        default=None, exclude_if=_is_unset, description=f"Its activity, once that has lasted {LONG_WORK_SECONDS} s"
    )
    message: str = Field(default="", description="Why it is lost, was refused or failed; empty if there is no problem")
    train_examples: int = Field(default=0, description="Number of its training examples")
    test_examples: int = Field(default=0, description="Number of its held-out examples")
    usable_rows: int | None = Field(
        default=None,
        exclude_if=_is_unset,
        description="Number of rows or images in all of its data that could be examples; missing if that is not known, "
        "with differential privacy, and under a site's policy",
    )
    rows_without_target: int | None = Field(
        default=None,
        exclude_if=_is_unset,
        description="Number of further rows, which have no target; missing if there are none, or if it is withheld",
    )
    partitions: int | None = Field(
        default=None,
        exclude_if=_is_unset,
        description="If it is known to use only one partition of its data: the number of partitions",
    )
    contributions: int = Field(default=0, description="Number of committed rounds that it took part in")
    example_share: float | None = Field(
        default=None, exclude_if=_is_unset, description="Its share of the known training examples, from 0 to 1"
    )
    weight_share: float | None = Field(
        default=None,
        exclude_if=_is_unset,
        description="Its share of the weight in `globalModel` or, after the end, in the result, from 0 to 1; missing "
        "with a robust or custom rule",
    )
    last_version: int | None = Field(
        default=None, exclude_if=_is_unset, description="The last version up to that one that it contributed to"
    )
    result_rounds: int | None = Field(
        default=None,
        exclude_if=_is_unset,
        description="If the run's result is not the newest version: its `contributions` up to the result",
    )
    result_code_sha256: str | None = Field(
        default=None,
        exclude_if=_is_unset,
        description="If the run's result is not the newest version: its `codeSha256` in the result's round",
    )
    last_seen: datetime | None = Field(default=None, description="When the controller last heard from it")


class EvaluatorDocument(LearnerDocument):
    """A learner of a group with role Evaluator."""

    version: int | None = Field(default=None, description="The newest version it has evaluated")
    evaluations: int = 0
    missed: int = Field(default=0, description="Versions before that one that it was too busy or not there for")


class RoundProgress(_Document):
    """The current round. Round r turns model version r - 1 into version r. With protocol Asynchronous, a round lasts
    until `bufferSize` updates have arrived."""

    number: int = Field(description="Number of the round")
    attempt: int = Field(default=1, description="Number of the attempt at this round, from 1")
    participants: int = Field(
        default=0, description="Number of participants; with Asynchronous, of the learners that have a task"
    )
    contributions: int = Field(default=0, description="Number of updates that have arrived")
    quorum: int = Field(
        default=0, description="Minimum number of updates that the round needs; with Asynchronous, the buffer size"
    )
    started_at: datetime = Field(description="When the round began")
    deadline_at: datetime | None = Field(
        default=None, description="Deadline of the current attempt, unless it waits for sites"
    )
    merger: str | None = Field(default=None, description="Swarm: the learner that is merging the updates")


class KernelProgress(_Document):
    """How far the kernels are compiled that aggregate models."""

    ready: int
    needed: int


class GlobalModel(_Document):
    """A committed model version."""

    version: int
    sha256: str
    location: str = Field(description="File name in the controller's state directory")
    bytes: int


class TrainedOn(_Document):
    """The training data behind a version, in all rounds up to it."""

    examples: int
    learners: int = Field(description="The number of learners that have these examples")
    members: int = Field(description="The number of all learners that train, have trained, or have never joined")
    missing: list[str] | None = Field(
        default=None, exclude_if=_is_unset, description="Up to five learners or groups that have no part in the version"
    )

    def __str__(self) -> str:
        if not self.learners:
            return "none of this run's examples"
        noun = "example" if self.examples == 1 else "examples"
        sites = "site" if self.members == 1 else "sites"
        text = f"{self.examples:,} {noun} at {self.learners:,} of {self.members:,} {sites}"
        if self.missing:
            text += f"; none from {', '.join(self.missing)}"
            if self.learners + len(self.missing) < self.members:
                text += " and others"
        return text


class BestVersion(_Document):
    """The stored version with the best value of the metric of spec.evaluation.best."""

    version: int
    metric: str = Field(description="`votes` if the sites have voted for a version that has no masked total")
    source: str = Field(description="Learners or Evaluators")
    value: float
    voters: int | None = Field(
        default=None, exclude_if=_is_unset, description="With `votes`: the number of sites that have voted"
    )
    remark: str | None = Field(
        default=None, exclude_if=_is_unset, description="How it was chosen, if not by the metrics of all versions"
    )


class ResultDocument(_Document):
    """The version that is the result of a run, and all that was measured of it."""

    version: int
    sha256: str
    untrained: bool = Field(default=False, description="Whether it has a learner's initial weights")
    metrics: list[MetricValue] = []
    evaluator_metrics: list[MetricValue] = []
    confusion_matrices: list[ConfusionMatrix] = []
    partial_confusion_matrices: list[PartialConfusionMatrix] = []
    roc_curves: list[RocCurve] = []
    calibration_curves: list[CalibrationCurve] = []
    validations: list[ValidationDocument] = Field(default=[], description="Of a complete run, for each source")
    named_models: list[str] | None = Field(
        default=None,
        exclude_if=_is_unset,
        description="Its named models, if it has any. The metrics then describe those, and not the global model, which "
        "`sha256` identifies and which may be untrained",
    )


class Caveat(_Document):
    """Something that a user must know before relying on a run's result."""

    kind: str = Field(description="Name of the caveat, in CamelCase")
    text: str = Field(description="The caveat in words")


class OutputDocument(_Document):
    """How deliveries to spec.output stand."""

    url: str = Field(description="Folder for this federation's models")
    delivered: int | None = Field(default=None, description="Newest version that is stored there")
    pending: int = Field(default=0, description="Number of versions still to be copied")
    message: str = Field(default="", description="Why the last attempt failed; empty if there is no problem")


class WarningDocument(_Document):
    """A problem that does not end the federation. There is one entry for each reason and learner."""

    reason: str = Field(description="Name of the problem, in CamelCase")
    learner: str = Field(default="", description="AGGREGATOR/LEARNER in a group; empty if no single learner is meant")
    site: str | None = Field(
        default=None, exclude_if=_is_unset, description="The `site` of that learner, if it has one"
    )
    message: str = Field(description="Cause of the latest occurrence, in one line")
    rounds: int = Field(default=0, description="Number of rounds in which it occurred; 0 if it is not about a round")
    last_round: int = Field(default=0, description="The latest of these rounds")

    def __str__(self) -> str:
        where = []
        if self.learner:
            where.append(self.site or self.learner)
        if self.rounds and self.last_round:
            where.append(f"{self.rounds} rounds" if self.rounds > 1 else f"round {self.last_round}")
        if not where:
            return f"{self.reason}: {self.message}"
        return f"{self.reason} ({', '.join(where)}): {self.message}"


class PrivacyDocument(_Document):
    """The budget of spec.privacy.differentialPrivacy."""

    unit: str
    epsilon: float = Field(description="Spent so far; unless unit is Learner, the largest of any learner")
    budget: float
    delta: float
    unknown: str = Field(default="", description="If not empty: why more than epsilon may have been spent")
    covers: list[str] = Field(default=[], description="What epsilon covers: models, updates, statistics, metrics")
    not_covered: list[str] = Field(default=[], description="What it does not cover, in words")
    colluders: int | None = Field(
        default=None, description="With sharedNoise: epsilon rests on the masks, and on at most so many colluders"
    )
    epsilon_without_masks: float | None = Field(
        default=None, description="With sharedNoise: the epsilon that remains if single updates are read"
    )
    noise_multipliers: tuple[float, float] | None = Field(
        default=None, description="The lowest and the highest noise multiplier of any training, if all are known"
    )

    @property
    def noise(self) -> str:
        """The noise multiplier or its range, in words; empty if it is not known."""
        if self.noise_multipliers is None:
            return ""
        lowest, highest = (f"{multiplier:.3g}" for multiplier in self.noise_multipliers)
        return f"noise multiplier {lowest}" + ("" if lowest == highest else f" to {highest}")

    @property
    def scope(self) -> str:
        """What ε covers, and what it does not, in words. Empty in a stored result that does not say."""
        scope = ""
        if self.covers:
            scope = f"covers {', '.join(self.covers)}; not {', '.join(self.not_covered)}"
        if self.colluders:
            scope += f"; ε rests on the masks, with at most {plural(self.colluders, 'colluding learner')}"
        if self.epsilon_without_masks is not None:
            scope += f", and is {self.epsilon_without_masks:.3g} without them"
        return scope

    def __str__(self) -> str:
        spent = f"{self.epsilon:.3g} of {self.budget:g} for each {self.unit.lower()}, with δ {self.delta:g}"
        if self.unit != "Learner":  # A person at several sites spends it at each.
            spent += ", in one site's records"
        if self.unknown:
            return f"ε at least {spent}; the total is unknown: {self.unknown}"
        return f"ε {spent}"


class ComparedNames(_Document):
    """A list of input names that the controller compares between the learners."""

    kind: str = Field(description="Such as classes, columns or vocabulary")
    count: int = Field(description="Number of names")
    unchecked: list[str] = Field(default=[], description="Up to five learners that have declared no such list")
    unchecked_count: int = Field(default=0, description="Number of all such learners")


class NamedModel(_Document):
    """A model that a rule keeps with a version, beside the global one."""

    name: str
    sha256: str
    bytes: int


class FederationDocument(_Document):
    """The current state of the federation, as `GET /v1/federation` returns it."""

    name: str = Field(description="Name of the federation")
    uid: str = Field(description="UID of the federation")
    configuration: str = Field(default="", description="Digest of the configuration that the controller read last")
    incarnation: int = Field(description="Number of times that a controller has started with this state directory")
    state: FederationState = Field(description=", ".join(FederationState))
    reason: str = Field(default="", description="Why it waits, completed or failed, as one of the reasons above")
    message: str = Field(default="", description="Human-readable explanation of the reason")
    # A newer controller may name a fault that this release does not know.
    fault: Annotated[Fault | None, BeforeValidator(lambda name: name if name in Fault else None)] = Field(
        default=None, description="The [fault](warnings.md#faults) that has stopped the run; null if none has"
    )
    current_round: int = Field(
        default=0, description="Number of the last committed round, plus one while a round is open"
    )
    protocol: str = Field(default="Synchronous", description="Value of spec.protocol.type")
    max_rounds: int = Field(
        description="Value of spec.termination.maxRounds; 0 without rounds, and for an aggregator's group"
    )
    committed_rounds: int = Field(default=0, description="Number of committed rounds")
    round: RoundProgress | None = Field(default=None, description="The current round, if one is open")
    learners: list[LearnerDocument] = Field(default=[], description="Learners that train")
    desired_learners: int = Field(default=0, description="Number of learners that are expected to train")
    evaluators: list[EvaluatorDocument] = Field(default=[], description="Learners of groups with role Evaluator")
    desired_evaluators: int = Field(default=0, description="Number of evaluators that are expected")
    metrics: list[MetricValue] = Field(
        default=[],
        description="Metrics of the newest evaluated version, or of the final one after completion",
    )
    evaluator_metrics: list[MetricValue] = Field(
        default=[],
        description="Metrics by evaluators, of the newest version that they have evaluated, or of the final one "
        "after completion",
    )
    confusion_matrices: list[ConfusionMatrix] = Field(
        default=[], description="Confusion matrices of the newest evaluated version, by learners and by evaluators"
    )
    partial_confusion_matrices: list[PartialConfusionMatrix] = Field(
        default=[], description="With spec.table, those that have a count below minCount are here instead"
    )
    roc_curves: list[RocCurve] = Field(default=[], description="ROC curves of the same versions")
    calibration_curves: list[CalibrationCurve] = Field(default=[], description="Calibration curves of up to 8 labels")
    global_model: GlobalModel | None = Field(default=None, description="The newest version, or the final one")
    result: ResultDocument | None = Field(
        default=None,
        exclude_if=_is_unset,
        description="The run's result: `best` if there is one and no tensors are personal, or else the final version. "
        "It has the `version`, its `sha256`, and the fields from `metrics` to `calibrationCurves` for that version. "
        "Left out until there is a best or a final version",
    )
    trained_on: TrainedOn | None = Field(
        default=None,
        exclude_if=_is_unset,
        description="The `examples` behind `result`, or else behind `globalModel`. They are at so many `learners` of "
        "all `members`, and `missing` names up to five others. Left out before the first round, and if participants "
        "are secret",
    )
    best: BestVersion | None = Field(default=None, description="The best version so far, if one is kept")
    has_personal_tensors: bool = Field(
        default=False, description="Whether learners have reported personal tensors, which the global model lacks"
    )
    compared_names: list[ComparedNames] | None = Field(
        default=None, description="The input names that are compared; null until there is a model"
    )
    compiling: KernelProgress | None = Field(
        default=None, description="Numbers of compiled and required kernels, during a machine's first run"
    )
    output: OutputDocument | None = Field(default=None, description="Copies of models to spec.output, if it is set")
    privacy: PrivacyDocument | None = Field(
        default=None, description="The budget of differential privacy and how much of it is spent"
    )
    codec: str = Field(default="Float32", description="Value of spec.transport.codec")
    bytes_sent: int = Field(
        default=0, description="Size of the models sent to learners, after encoding and compression"
    )
    bytes_received: int = Field(default=0, description="Size of the models received from learners, likewise")
    not_joined: list[str] = Field(default=[], description="External groups of which no learner has joined yet")
    awaited: list[str] = Field(default=[], description="Absent learners of external groups that training waits for")
    warnings: list[WarningDocument] = Field(default=[], description="Problems so far, oldest first")
    notes: list[str] = Field(default=[], description="What the learners' adapters have decided, and is no problem")
    start_time: datetime | None = Field(default=None, description="When the first round began")
    completion_time: datetime | None = Field(default=None, description="When the federation completed or failed")
    inactive_seconds: int | None = Field(
        default=None,
        exclude_if=_is_unset,
        description="How long it was paused, suspended or interrupted since `startTime`; left out if it never was",
    )
    waiting_for: list[str] = Field(default=[], description="All absent learners that the run waits for, also in pods")
    absent_since: dict[str, datetime] = Field(
        default={}, description="Learners of external groups that are away, whether or not the run waits for them"
    )

    named_models: list[str] | None = Field(
        default=None,
        exclude_if=_is_unset,
        description="The named models of the result so far, if it has any. Its metrics then describe the model that "
        "the rule has given to each learner, and not the global one",
    )
    caveats: list[Caveat] | None = Field(
        default=None,
        exclude_if=_is_unset,
        description="What to know before relying on the result so far. Each has a `text`, and a `kind` such as "
        "Untrained, Choice or NamedModels",
    )

    @property
    def result_version(self) -> int | None:
        """The version that is the run's result so far; None if there is no model."""
        return choose_result(
            last=self.global_model.version if self.global_model else None,
            best=self.best.version if self.best else None,
            has_personal_tensors=self.has_personal_tensors,
        )

    @property
    def sites(self) -> dict[str, str]:
        """The `site` of each learner and evaluator that has one, by its id."""
        return {learner.id: learner.site for learner in (*self.learners, *self.evaluators) if learner.site}

    def of_result(self) -> FederationDocument:
        """Return a copy whose metrics, matrices and curves describe the run's result, if it has one yet."""
        if self.result is None:
            return self
        measured = {name: value for name, value in self.result if name in FederationDocument.model_fields}
        return self.model_copy(update=measured)


class CommittedRound(_Document):
    """What is said of a committed round wherever it appears."""

    number: int = Field(description="Number of the round")
    version: int = Field(description="The model version that it created")
    started_at: datetime = Field(description="When the round began")
    ended_at: datetime = Field(description="When the round ended")
    attempts: int = Field(default=1, description="Number of attempts that the round needed")
    lost: list[str] = Field(default=[], description="Participants whose updates are not in the version")
    merger: str | None = Field(default=None, description="Swarm: the learner that has merged the updates")
    updates: int = Field(default=0, description="Number of updates in the version; a fast learner can have several")
    staleness: float = Field(default=0.0, description="Mean staleness of these updates, in versions")
    phase_seconds: dict[str, float] = Field(
        default={},
        description="Wall-clock time of the phases train, aggregate and commit",
    )
    train_metrics: dict[str, float] = Field(
        default={}, description="Example-weighted means of the metrics that learners reported for training"
    )
    metrics: list[MetricValue] = Field(
        default=[], description="Metrics of the version that this round created, after its evaluation"
    )
    evaluator_metrics: list[MetricValue] = Field(default=[], description="The same, as measured by evaluators")
    bytes_received: int = Field(default=0, description="Size of the models received from learners in this round")
    bytes_sent: int = Field(default=0, description="Size of the models sent to learners in this round")


class EvaluationDocument(_Document):
    """One learner's metrics of a model version, as `GET /v1/evaluations` lists them."""

    version: int
    learner: str
    examples: int = Field(description="Held-out examples behind it")
    metrics: dict[str, float]
    local_baseline: dict[str, float] = Field(
        default_factory=dict,
        description="Metrics of the model trained on this learner's data alone, with spec.evaluation.localBaseline",
    )
    best_baseline: dict[str, float] | None = Field(
        default=None,
        exclude_if=lambda value: value is None,
        description="Metrics of that model in its own best round, by the metric of the best version or else the loss",
    )
    best_baseline_round: int | None = Field(
        default=None, exclude_if=lambda value: value is None, description="That round"
    )
    model: str | None = Field(
        default=None, exclude_if=_is_unset, description="The named model that was evaluated, if not the global one"
    )


class RoundDocument(CommittedRound):
    """One completed round, as `GET /v1/rounds` lists them."""

    participants: list[str] = Field(description="Learners that were selected for the round")
    contributors: list[str] = Field(description="Learners whose updates are in the version")


class ModelDocument(_Document):
    """A stored model version, as `GET /v1/models` lists them."""

    version: int = Field(description="Number of the version")
    sha256: str = Field(description="SHA-256 digest of its safetensors file")
    bytes: int = Field(description="Size of that file")
    created_at: datetime = Field(description="When the version was committed")
    metrics: list[MetricValue] = Field(default=[], description="Its metrics on the learners' held-out examples")
    evaluator_metrics: list[MetricValue] = Field(default=[], description="Its metrics as measured by evaluators")
    published: bool = Field(default=False, description="Whether this is the final version of the federation")
    encrypted: bool = Field(default=False, description="Whether its file can only be read with the model key")
    named_models: list[NamedModel] | None = Field(
        default=None,
        exclude_if=_is_unset,
        description="The `name`, `sha256` and `bytes` of each of its named models, if it has any",
    )


class UpdateDocument(_Document):
    """One learner's update that is kept on disk, as `GET /v1/updates` lists them."""

    learner: str
    base_version: int = Field(description="The version that it was trained from")
    file: str = Field(description="Below `updates` in the controller's state directory")
    bytes: int
    created_at: datetime


MAX_ACTIVITIES = 20_000
"""The number of changes of activity that a controller remembers, of all learners together. They take about 4 MiB, and
cover 20 rounds of 200 learners."""


class ActivityDocument(_Document):
    """What a learner began to do, as `GET /v1/activities` lists it. It does so until its next entry."""

    number: int = Field(description="Counts the entries of the present controller, from 1")
    learner: str
    activity: str = Field(description="As in the learner's document")
    started_at: datetime
