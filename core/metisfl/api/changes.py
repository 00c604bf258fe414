"""What `GET /v1/events` sends, and what a report holds: the data of the web page."""

from collections.abc import Iterable
from datetime import datetime
from enum import StrEnum
from typing import Literal

from pydantic import Field, StrictInt

from metisfl.api.analyses import AnalysesDocument
from metisfl.api.documents import (
    ActivityDocument,
    CommittedRound,
    EvaluationDocument,
    EvaluatorDocument,
    FederationDocument,
    LearnerDocument,
    ModelDocument,
    RoundDocument,
    _Document,
)
from metisfl.api.statistics import StatisticsDocument
from metisfl.api.views import ResultView

MAX_LOST_NAMES = 20

EVENT_HEADERS = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}
"""Headers of a stream of events. Without the second one, nginx holds events back until its buffer is full."""

SILENCE_SECONDS = 10.0
"""The longest time for which the stream sends nothing, so that a page can notice a broken connection."""


class Action(StrEnum):
    """What a user can do to a run, as `POST /v1/<action>`."""

    PAUSE = "pause"
    RESUME = "resume"
    STOP = "stop"


class TargetDocument(_Document):
    """The metric that ends the federation when it is good enough."""

    metric: str
    value: float
    source: str = Field(description="Learners or Evaluators")


class PredictionDocument(_Document):
    """What a model of a table predicts, and from what. Columns and values have their labels, if they have any."""

    target: str
    classes: list[str] = Field(description="The values of the target; empty if it is a number")
    event: str | None = Field(default=None, description="If the target is a survival time: the column of the event")
    inputs: list[str]
    has_dates: bool = Field(default=False, description="Whether the table declares a column of dates")
    held_out: str | None = Field(default=None, description="How rows are held out, in words")


class SettingsDocument(_Document):
    """What the federation is set to do."""

    name: str
    shape: str = Field(description="Learners, protocol and aggregation rule, in words")
    goal: str = Field(description="When the federation ends, in words")
    has_rounds: bool = Field(default=True, description="False if the federation trains no model")
    target: TargetDocument | None = None
    prediction: PredictionDocument | None = None
    yaml: str = Field(description="The Federation object")


class TrivialBaseline(_Document):
    """The metric of a model that gives the same answer for every example."""

    metric: str
    value: float
    method: str = Field(description="What that model answers, in words")
    verdict: str = Field(default="", description="Says that the result is no better; empty if it is better")


class RunDocument(_Document):
    """How a run on this machine ended, in its report."""

    ending: str = Field(description="Why the run ended, in words")
    has_failed: bool = Field(default=False, description="Whether the run has failed, even if it can be continued")
    log: str | None = Field(default=None, description="The log of the process that has failed, in the run's folder")
    restarts: dict[str, int] = Field(description="How often each process was started again")
    seconds: float
    created_at: datetime
    versions: dict[str, str] = Field(description="Versions of the software that affects a run's results and speed")
    has_final_file: bool = Field(default=False, description="Whether the run's folder has final.safetensors")
    baseline: TrivialBaseline | None = None


class EndingDocument(_Document):
    """How a run on this machine ends. `metisfl run` tells the controller before it stops it, for the open pages."""

    state: Literal["Complete", "Failed", "Interrupted"]
    message: str = Field(description="Why the run ends, in words")
    folder: str = Field(description="The run's folder")
    report: str | None = Field(default=None, description="The file of the report, if the run writes one")
    log: str | None = Field(default=None, description="The log of the process that has failed")
    command: str | None = Field(default=None, description="The command that continues an unfinished run")
    models: dict[str, StrictInt] = Field(default={}, description="The version in each model file that the run saved")


class RoundSummary(CommittedRound):
    """A committed round with the numbers of learners instead of their names; `lost` has the first 20."""

    participants: int
    contributors: int

    @classmethod
    def of(cls, document: RoundDocument) -> RoundSummary:
        shortened = {
            "participants": len(document.participants),
            "contributors": len(document.contributors),
            "lost": document.lost[:MAX_LOST_NAMES],
        }
        return cls(**(dict(document) | shortened))


class ChangesDocument(_Document):
    """One event of `GET /v1/events`. The first ones describe everything, later ones what has changed: a field that is
    missing is as before. Entries of lists replace those with the same id or number."""

    actions: list[Action] | None = Field(default=None, description="What can be done now with `POST /v1/<action>`")
    absent: str | None = Field(default=None, description="Why there is no controller to ask; empty if there is one")
    settings: SettingsDocument | None = None
    ends_by: datetime | None = Field(
        default=None, description="When the run ends at the pace of its last rounds; past while that is unknown"
    )
    federation: FederationDocument | None = Field(default=None, description="Without `learners` and `evaluators`")
    learners: list[LearnerDocument] | None = None
    gone: list[str] | None = Field(default=None, description="Learners and evaluators that are no longer members")
    evaluators: list[EvaluatorDocument] | None = None
    rounds: list[RoundSummary] | None = None
    models: list[ModelDocument] | None = Field(default=None, description="All that are stored")
    evaluations: list[EvaluationDocument] | None = Field(
        default=None,
        description="Each learner's own metrics of the newest version that learners have evaluated or, after the end, "
        "of the result",
    )
    statistics: StatisticsDocument | None = None
    analyses: AnalysesDocument | None = None
    analysis_views: dict[str, ResultView] | None = Field(default=None, description="How the page shows `analyses`")
    activities: list[ActivityDocument] | None = None
    run: RunDocument | None = Field(default=None, description="Only in reports")
    ending: EndingDocument | None = Field(default=None, description="Only in the last event of a local run")

    @property
    def empty(self) -> bool:
        return all(value is None for _, value in self)


def head(document: FederationDocument) -> FederationDocument:
    """Return a copy of the document without its lists of learners and evaluators, which can be long."""
    return document.model_copy(update={"learners": [], "evaluators": []})


def evaluated_version(document: FederationDocument) -> int:
    """The version whose metrics at each site are shown: the run's result, or else the newest evaluated one."""
    return document.result.version if document.result else newest_evaluated_version(document)


def newest_evaluated_version(document: FederationDocument) -> int:
    """The newest version that learners have evaluated; 0 if there is none."""
    return max((metric.version for metric in document.metrics), default=0)


def summaries(rounds: Iterable[RoundDocument]) -> list[RoundSummary]:
    return [RoundSummary.of(document) for document in rounds]
