"""`.status` of a Federation: what the operator writes and the CRD's schema describes.

Small, and rebuilt from observation at any time: nothing is kept here that could not be found out again.
"""

from datetime import datetime
from enum import StrEnum
from typing import Annotated, Any

from pydantic import BaseModel, ConfigDict, Field, SerializerFunctionWrapHandler, StringConstraints, model_serializer
from pydantic.alias_generators import to_camel

_Count = Annotated[int, Field(ge=0, le=1_000_000_000)]
_Generation = Annotated[int, Field(ge=0)]
_LargeCount = Annotated[int, Field(ge=0)]
_ModelName = Annotated[str, StringConstraints(max_length=63)]
# A host name of 253 characters and a port.
_Endpoint = Annotated[str, StringConstraints(max_length=259)]

MAX_MESSAGE_LENGTH = 32_768
MAX_DECIMAL_LENGTH = 32
MAX_CAVEATS = 16
MAX_NAMED_MODELS = 256
MAX_SOURCES = 6
MAX_TEXT_LENGTH = 1000


class StatusModel(BaseModel):
    model_config = ConfigDict(
        alias_generator=to_camel,
        populate_by_name=True,
        extra="ignore",
        frozen=True,
    )


class ConditionType(StrEnum):
    CONTROLLER_AVAILABLE = "ControllerAvailable"
    """The controller's pod is running and responds."""
    LEARNERS_READY = "LearnersReady"
    """All expected learners are connected."""
    PROGRESSING = "Progressing"
    """The federation is starting, waiting for learners, training or evaluating. False if a problem prevents progress,
    and after the end."""
    SECURED = "Secured"
    """Learners and the controller authenticate each other, and traffic is encrypted."""
    SUSPENDED = "Suspended"
    """spec.suspend is true: no pods run, and the volume is kept."""
    QUEUED = "Queued"
    """The federation waits for Kueue, and its pods are stopped. The reason is then usually Kueue's own, such
    as Pending or Preempted. Only set with the label kueue.x-k8s.io/queue-name."""
    UPGRADE_AVAILABLE = "UpgradeAvailable"
    """The pods keep earlier images or settings. The message lists the new ones, and says how to ask for them. Only set
    if there are any."""
    ROUTE_ACCEPTED = "RouteAccepted"
    """The Gateway accepts the TLSRoute through which sites connect. If it refuses the route, the reason is the
    Gateway's own, such as NoMatchingListenerHostname. Only set if controller.expose.type is Gateway."""
    MODEL_DELIVERED = "ModelDelivered"
    """All requested models have been copied to spec.output. Only set if there is an output."""
    WARNINGS = "Warnings"
    """There were problems that did not end the federation, one on each line of the message. Only set if there are
    any."""
    COMPLETE = "Complete"
    """The federation has ended successfully. status.result describes its result."""
    FAILED = "Failed"
    """The federation has ended with an error."""


class ConditionStatus(StrEnum):
    TRUE = "True"
    FALSE = "False"
    UNKNOWN = "Unknown"


class _ListItem(StatusModel):
    @model_serializer(mode="wrap")
    def _without_null(self, serialise: SerializerFunctionWrapHandler) -> Any:
        """Leave out null values, because in a merge patch, null only removes a field outside of lists."""
        return {name: value for name, value in serialise(self).items() if value is not None}


class Condition(StatusModel):
    """One aspect of the federation's state, as a standard Kubernetes condition."""

    type: Annotated[str, StringConstraints(min_length=1, max_length=63)]
    """ControllerAvailable, LearnersReady, Progressing, Secured, Suspended, Complete or Failed; with an output also
    ModelDelivered, with a queue Queued, with a Gateway RouteAccepted, and UpgradeAvailable and Warnings while they are
    true."""

    status: ConditionStatus
    """Whether the condition is true."""

    observed_generation: _Generation
    """metadata.generation of the spec that the condition refers to."""

    last_transition_time: datetime
    """When `status` last changed."""

    reason: Annotated[str, StringConstraints(pattern=r"^[A-Za-z]([A-Za-z0-9_]*[A-Za-z0-9])?$", max_length=63)]
    """Machine-readable reason in CamelCase. All reasons are documented."""

    message: Annotated[str, StringConstraints(min_length=1, max_length=MAX_MESSAGE_LENGTH)]
    """Human-readable explanation. Never empty."""


class LearnersStatus(StatusModel):
    """Numbers of learners."""

    desired: _Count = 0
    """Number of learners that should be running. 0 while the federation is suspended and after its end."""

    ready: _Count = 0
    """Number of these learners that are connected to the controller."""

    participating: _Count = 0
    """Number of these learners that take part in the open round."""

    summary: Annotated[str, StringConstraints(max_length=40)] = "0/0"
    """ready/desired"""


class MetricStatus(_ListItem):
    """One metric of a model version."""

    name: Annotated[str, StringConstraints(min_length=1, max_length=63)]
    """Name of the metric, as reported by the learners' `evaluate`."""

    value: Annotated[str, StringConstraints(max_length=MAX_DECIMAL_LENGTH)]
    """Value of the metric, as a decimal string."""

    error: Annotated[str, StringConstraints(max_length=MAX_DECIMAL_LENGTH)] | None = None
    """With private metrics: the standard error that the noise causes, as a decimal string."""

    lower: Annotated[str, StringConstraints(max_length=MAX_DECIMAL_LENGTH)] | None = None
    """For the result of a complete federation: the lower limit of the 95 % interval, as a decimal string."""

    upper: Annotated[str, StringConstraints(max_length=MAX_DECIMAL_LENGTH)] | None = None
    """The upper limit of that interval."""

    coverage: Annotated[str, StringConstraints(max_length=MAX_TEXT_LENGTH)] | None = None
    """How many of the learners' held-out examples the metric covers. It is only set if some are missing."""


_Metrics = Annotated[
    list[MetricStatus],
    Field(
        max_length=64,
        json_schema_extra={"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]},
    ),
]


class EvaluatorsStatus(StatusModel):
    """Learners of groups with role Evaluator, and their results."""

    desired: _Count = 0
    """Number of evaluators that should be running. 0 while the federation is suspended and after its end."""

    ready: _Count = 0
    """Number of these evaluators that are connected to the controller."""

    summary: Annotated[str, StringConstraints(max_length=40)] = "0/0"
    """ready/desired"""

    version: _Count | None = None
    """The model version that the metrics belong to."""

    metrics: _Metrics = []
    """Means over the evaluators' held-out examples. The metric that termination.targetMetric names comes first."""

    message: Annotated[str, StringConstraints(max_length=MAX_MESSAGE_LENGTH)] | None = None
    """Problems of the evaluators, and the versions that they have missed."""


class GlobalModelStatus(StatusModel):
    """The newest stored version of the global model or, once the federation is complete, the final model."""

    version: _Count
    """Number of the round that created it. 0 is the initial model."""

    sha256: Annotated[str, StringConstraints(max_length=64)]
    """SHA-256 digest of its safetensors file."""

    location: Annotated[str, StringConstraints(max_length=1024)]
    """Name of its file on the controller's volume."""


class CaveatStatus(StatusModel):
    """Something to know before relying on the result."""

    kind: Annotated[str, StringConstraints(max_length=63)]
    """Name of the caveat, such as Untrained, Choice or NamedModels."""

    text: Annotated[str, StringConstraints(max_length=MAX_TEXT_LENGTH)]
    """The caveat in words."""


class ResultStatus(StatusModel):
    """The result of the run: the best version if one is kept and no tensors are personal, and otherwise the final one.
    Until there is such a version, this is the newest evaluated one."""

    version: _Count
    """Number of the round that created it."""

    sha256: Annotated[str, StringConstraints(max_length=64)] | None = None
    """SHA-256 digest of its global model's file, if it is the best or the final version. With `namedModels`, the
    metrics do not describe that file."""

    untrained: bool | None = None
    """True if it has a learner's initial weights, on which no round has improved."""

    metrics: _Metrics = []
    """Its metrics on the learners' held-out examples. The metric that termination.targetMetric names comes first."""

    evaluator_metrics: _Metrics = []
    """Its metrics as measured by evaluators, if they have evaluated this version."""

    trained_on: Annotated[str, StringConstraints(max_length=MAX_TEXT_LENGTH)] | None = None
    """How many examples at how many sites are behind it, and which sites have no part in it."""

    named_models: Annotated[list[_ModelName], Field(max_length=MAX_NAMED_MODELS)] | None = None
    """The models that the aggregation rule keeps beside the global one, if there are any."""

    caveats: Annotated[list[CaveatStatus], Field(max_length=MAX_CAVEATS)] | None = None
    """What to know before relying on it, as the controller states it. Left out if there is nothing."""


class PrivacyStatus(StatusModel):
    """How much of the budget privacy.differentialPrivacy.epsilon has been spent."""

    epsilon: Annotated[str, StringConstraints(max_length=MAX_DECIMAL_LENGTH)]
    """Epsilon spent so far, as a decimal string. With unit Example or Person, the largest value of any learner."""

    incomplete: bool | None = None
    """True if more may have been spent than the controller can know. The warning EarlierPrivacyUnknown says why."""

    scope: Annotated[str, StringConstraints(max_length=1000)] | None = None
    """What epsilon covers, and what it does not."""


class DefaultMasksStatus(StatusModel):
    """The masks that the operator has given to a study with external sites, because its spec chose no protection."""

    min_contributors: _Count
    """Minimum number of updates in a sum: 3, plus the learners in the cluster when the federation was created."""


class SourceStatus(_ListItem):
    """The data of one learner or evaluator, or of several that divide it."""

    learners: Annotated[str, StringConstraints(max_length=300)]
    """Names of the first three of these learners, and the number of the others."""

    usable_rows: _LargeCount | None = None
    """Number of rows or images that could be examples. Absent if it is not known or must stay at the site."""

    rows_without_target: _LargeCount | None = None
    """Number of further rows, which have no target. Absent if there are none, or if it must stay at the site."""

    has_dropped_rows: bool | None = None
    """True if these learners have warned of rows that are not among the usable ones."""

    train_examples: _LargeCount
    """Number of training examples of these learners."""

    test_examples: _LargeCount
    """Number of held-out examples of these learners."""

    partitions: _LargeCount | None = None
    """Number of partitions, if the data is divided."""


class RowsStatus(StatusModel):
    """How many rows the learners hold and use, as far as they report it. After the end, learners that have no part
    in the result are left out."""

    sources: Annotated[list[SourceStatus], Field(max_length=MAX_SOURCES)]
    """The sources with the most unused rows come first."""

    omitted: _Count = 0
    """Number of further sources. `metisfl status NAME --sites` shows every learner."""


class FederationStatus(StatusModel):
    """The state that the operator last observed."""

    conditions: Annotated[
        list[Condition],
        Field(
            max_length=16,
            json_schema_extra={"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["type"]},
        ),
    ] = []
    """Current state of the federation. To wait for its end, run `kubectl wait --for=condition=Complete mfed/NAME`."""

    observed_generation: _Generation | None = None
    """metadata.generation of the spec that the operator last acted on."""

    current_round: _Count | None = None
    """Number of the open round, or else of the last committed one. With protocol Asynchronous, the model version that
    is being created."""

    max_rounds: _Count | None = None
    """termination.maxRounds. Absent if the federation has no rounds, or if its parent decides when it ends."""

    learners: LearnersStatus | None = None
    evaluators: EvaluatorsStatus | None = None
    metrics: _Metrics = []
    """Metrics of the newest evaluated version or, once the federation is complete, of the final one. The metric that
    termination.targetMetric names comes first."""

    result: ResultStatus | None = None
    rows: RowsStatus | None = None
    global_model: GlobalModelStatus | None = None
    privacy: PrivacyStatus | None = None
    default_masks: DefaultMasksStatus | None = None
    start_time: datetime | None = None
    """When the first round began."""

    completion_time: datetime | None = None
    """When the federation completed or failed."""

    endpoint: _Endpoint | None = None
    """Address of the controller's gRPC port, as host:port. If the controller is exposed, this is the address that sites
    connect to; otherwise it is reachable only in the cluster."""
