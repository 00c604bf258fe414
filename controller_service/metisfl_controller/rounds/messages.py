"""The events that the state machine receives, and the commands that it returns."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from metisfl.api.reasons import RunReason
from metisfl.api.warnings import WarningReason
from metisfl.faults import Fault
from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.requests import Request
from metisfl_controller.rounds.values.evaluation import EvaluationReport, Mean
from metisfl_controller.rounds.values.panels import Panel
from metisfl_controller.rounds.values.stage import Stage
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport as TrainingReport
from metisfl_controller.rounds.values.votes import Lead

# Events


@dataclass(frozen=True)
class OpenedRounds:
    """Rounds whose masked sums a site has helped to open, and the aliases of their contributors."""

    numbers: range
    contributors: frozenset[str]


@dataclass(frozen=True)
class LearnerReady:
    """A learner has opened its task stream. It may hold results or be working on a task from before."""

    learner: str
    kept: tuple[str, ...] = ()
    running: str = ""
    examples: int = 0
    """Size of its training data."""
    opened: tuple[OpenedRounds, ...] = ()
    declines_fine_tuning: bool = False

    @property
    def tasks(self) -> tuple[str, ...]:
        """All tasks that it reports. The one that it is working on comes last."""
        return (*self.kept, self.running) if self.running else self.kept


@dataclass(frozen=True)
class LearnerLost:
    """A learner's lease has ended, it has left, it was refused, or its code does not respond."""

    learner: str


@dataclass(frozen=True)
class LearnerDisconnected:
    """A learner's task stream has closed. It stays ready until its lease ends, because it usually returns at once."""

    learner: str


@dataclass(frozen=True)
class InitialModelVerified:
    """The initial weights have arrived. They are complete and finite."""

    task: TaskId


@dataclass(frozen=True)
class InitialModelUnusable:
    """The initial model in the spec cannot be read, or does not match the learners' model."""

    message: str
    fault: Fault | None = None


@dataclass(frozen=True)
class UpdateVerified:
    """A training result has arrived. It is complete and finite."""

    task: TaskId
    report: TrainingReport
    undefined: tuple[str, ...] = ()
    """Names of the metrics that were NaN or infinite."""


@dataclass(frozen=True)
class UpdateRejected:
    """A training result has arrived that must not be used."""

    task: TaskId
    why: str = ""


@dataclass(frozen=True)
class TaskFailed:
    """The learner's code raised an exception, or returned an unusable result."""

    task: TaskId
    why: str = ""
    refused_update: str = ""
    """The id of another task, if this one has failed because that one's result cannot be used."""


@dataclass(frozen=True)
class BudgetSpent:
    """A learner has not trained, because that would exceed its privacy budget."""

    learner: str


@dataclass(frozen=True)
class Evaluated:
    """A learner's metrics of a version."""

    learner: str
    version: int
    report: EvaluationReport


@dataclass(frozen=True)
class MetricsSummed:
    """The answer to the latest SumMetrics. `total` has no metrics if none could be opened."""

    total: EvaluationReport
    lead: Lead | None = None
    """Set if the sites have voted on the version."""


@dataclass(frozen=True)
class LossesSummed:
    """The answer to the latest SumMetrics if only losses are masked: the same reports, which now await no total."""

    reports: Mapping[str, EvaluationReport]


@dataclass(frozen=True)
class EvaluatorReady:
    """An evaluator has opened its task stream. It may be working on a task from before."""

    evaluator: str
    running: str = ""


@dataclass(frozen=True)
class EvaluatorLost:
    """An evaluator's lease has ended, it has left, it was refused, or its code does not respond."""

    evaluator: str


@dataclass(frozen=True)
class EvaluatorReported:
    """An evaluator's metrics of a version."""

    evaluator: str
    version: int
    report: EvaluationReport


@dataclass(frozen=True)
class EarlierResultsFound:
    """The answer to FindEarlierResults."""

    versions: tuple[int, ...]


@dataclass(frozen=True)
class ResultFound:
    """The answer to FindResult: the version that is the run's result, and the evaluators in its metrics."""

    version: int
    evaluated_by: frozenset[str]


class SummationEvent:
    """Base class of the events of a scheme that protects updates. The state machine passes them to the training."""


@dataclass(frozen=True)
class SummationFailed:
    """A protected sum cannot be used, and repeating its round could reveal single updates. The federation fails."""

    reason: RunReason
    message: str


@dataclass(frozen=True)
class Committed:
    """The version that the state machine asked for is durable."""

    version: int


@dataclass(frozen=True)
class AggregationFailed:
    """The updates of the round could not be aggregated."""

    message: str


@dataclass(frozen=True)
class PlanChanged:
    """The federation's spec was changed. The new plan applies from the next round on."""

    plan: Plan


@dataclass(frozen=True)
class LocalTrainingKept:
    """A run that has not begun its gradient steps will take none."""


@dataclass(frozen=True)
class PodsReported:
    """An operator watches the learners' pods, and tells which learners fail by their own fault."""

    failing: frozenset[str] = frozenset()
    held_up: frozenset[str] = frozenset()
    """Aggregators that cannot deliver although they are connected, because their group waits for a pod."""


@dataclass(frozen=True)
class RoundRequested:
    """An aggregator has a model from its parent. An unfinished earlier request is abandoned."""

    request: Request


@dataclass(frozen=True)
class Paused:
    """A user pauses the run, or resumes it: no round begins meanwhile."""

    paused: bool


@dataclass(frozen=True)
class Stopped:
    """A user ends the run: the newest version is its result."""


@dataclass(frozen=True)
class EndRequested:
    """The federation of the aggregator's parent has ended."""

    complete: bool
    message: str


@dataclass(frozen=True)
class Summing:
    """Says which learners are connected for statistics or analyses. During that time, they are not ready for rounds."""

    present: frozenset[str] = frozenset()
    awaited: tuple[str, ...] = ()
    """The absent sites without which the next sum cannot begin."""


@dataclass(frozen=True)
class Concluded:
    """Work outside of the rounds, such as collecting statistics, ends the federation."""

    complete: bool
    reason: RunReason
    message: str
    fault: Fault | None = None


@dataclass(frozen=True)
class Tick:
    """Time has passed."""


Event = (
    LearnerReady
    | LearnerLost
    | LearnerDisconnected
    | InitialModelVerified
    | InitialModelUnusable
    | UpdateVerified
    | UpdateRejected
    | TaskFailed
    | BudgetSpent
    | Evaluated
    | MetricsSummed
    | LossesSummed
    | SummationEvent
    | SummationFailed
    | EvaluatorReady
    | EvaluatorLost
    | EvaluatorReported
    | EarlierResultsFound
    | ResultFound
    | Committed
    | AggregationFailed
    | PlanChanged
    | LocalTrainingKept
    | PodsReported
    | RoundRequested
    | Paused
    | Stopped
    | EndRequested
    | Summing
    | Concluded
    | Tick
)

# Commands


@dataclass(frozen=True)
class Dispatch:
    """Send a task to its learner."""

    task: TaskId
    round: int
    evaluate: bool = False
    """For a TRAIN task: whether to evaluate the version before training from it."""

    deadline: float | None = None
    """The task's deadline, on the clock of the machine's `now`; None if there is no limit."""

    steps: int | None = None
    """Number of batches to train on. None: as in `spec.training`."""

    seed: int | None = None
    """Seed for shuffling. None: the number of the round, the same for all learners."""

    resend: bool = False
    """The learner has the result, and only has to upload it again."""

    continues: str = ""
    """An earlier task. If the learner has its result or is working on it, that is used for this task."""

    may_be_final: bool = False
    """EVALUATE: the metrics may be reported as those of the saved model."""


@dataclass(frozen=True)
class Discard:
    """Tell a learner to cancel or forget a task."""

    learner: str
    task: str
    reason: str


@dataclass(frozen=True)
class Wait:
    """Tell a learner why there is no task for it."""

    learner: str
    reason: str


@dataclass(frozen=True)
class PlanAdopted:
    """A changed plan takes effect."""


@dataclass(frozen=True)
class AdoptInitialModel:
    """Commit this upload as version 0."""

    task: TaskId


@dataclass(frozen=True)
class AdoptGivenModel:
    """Commit the model in the spec as version 0, with the layout of this learner's model."""

    learner: str


@dataclass(frozen=True)
class TakeModel:
    """Commit the model of a request as its `base_version`."""

    request: Request


@dataclass(frozen=True)
class RequestEnded:
    """A requested round or evaluation has ended. `failure`: why it failed; empty if it succeeded."""

    request: Request
    failure: str = ""


@dataclass(frozen=True)
class RecordStage:
    """Store the stage that the run has entered."""

    stage: Stage


@dataclass(frozen=True)
class BeginRound:
    """Reset the aggregation rule."""

    number: int


@dataclass(frozen=True)
class Fold:
    """Add this verified upload, with this weight. `steps`: number of batches of local training. `scale`: factor for the
    update, such as a discount for staleness."""

    task: TaskId
    weight: float
    steps: int
    scale: float = 1.0


@dataclass(frozen=True)
class Drop:
    """This verified upload does not count after all, because it had to wait for too long."""

    task: TaskId
    reason: str


class SummationCommand:
    """Base class of the commands of a scheme that protects updates. The conductor passes them to its summation."""


@dataclass(frozen=True)
class CommitRound:
    """Finish the aggregation, and make the new version durable."""

    number: int
    attempts: int
    started_at: float
    participants: tuple[str, ...]
    contributors: tuple[str, ...]
    lost: tuple[str, ...]
    tasks: tuple[TaskId, ...]
    """Tasks whose results are in the version."""

    before_finish: SummationCommand | None = None
    """What the summation must do with the sum before the rule can use it."""
    secret: bool = False
    """The record of the round must not show who took part, or how many."""
    merger: str = ""
    """The learner that has aggregated the updates, if the controller has not."""
    closed_at: float | None = None
    """When the round stopped waiting for updates, if that was before this command."""


@dataclass(frozen=True)
class SumMetrics:
    """Add up the masked metrics that learners hold for a version, and report MetricsSummed or LossesSummed."""

    version: int
    reports: Mapping[str, EvaluationReport]


@dataclass(frozen=True)
class RecordMetrics:
    """The metrics of a version are known."""

    version: int
    means: Mapping[str, Mean]
    source: MetricSource = MetricSource.LEARNERS
    conclusive: bool = True
    """Whether they can end the federation. Otherwise, more may arrive, or too few learners have reported."""
    reports: Mapping[str, EvaluationReport] = field(default_factory=dict)
    """The reports behind the means, by learner."""
    panel: Panel = field(default_factory=Panel)


@dataclass(frozen=True)
class Warn:
    """Add an entry to the federation's list of warnings. An empty message withdraws one that is no longer true."""

    reason: WarningReason | Fault
    message: str
    learner: str = ""
    round: int = 0


@dataclass(frozen=True)
class VersionsMissed:
    """An evaluator was busy or not connected while these versions were the newest."""

    evaluator: str
    first: int
    last: int


@dataclass(frozen=True)
class FindEarlierResults:
    """Find out which versions were the result until the learners' held-out examples changed."""


@dataclass(frozen=True)
class FindResult:
    """Find out which version is the run's result if this one is published."""

    published: int


@dataclass(frozen=True)
class End:
    """The federation has ended. `published`: the version to publish; None if there is none."""

    complete: bool
    reason: RunReason
    message: str
    published: int | None
    fault: Fault | None = None


Command = (
    Dispatch
    | Discard
    | Wait
    | PlanAdopted
    | AdoptInitialModel
    | AdoptGivenModel
    | TakeModel
    | RequestEnded
    | RecordStage
    | BeginRound
    | Fold
    | Drop
    | SummationCommand
    | CommitRound
    | SumMetrics
    | RecordMetrics
    | VersionsMissed
    | Warn
    | FindEarlierResults
    | FindResult
    | End
)
