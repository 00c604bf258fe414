"""Documents of the controller's REST API, used by the controller and its clients."""

from metisfl.api.documents import (
    ActivityDocument,
    ConfusionMatrix,
    EvaluationDocument,
    EvaluatorDocument,
    FederationDocument,
    FederationState,
    GlobalModel,
    KernelProgress,
    LearnerDocument,
    MetricValue,
    ModelDocument,
    OutputDocument,
    RoundDocument,
    RoundProgress,
    UpdateDocument,
    WarningDocument,
)

__all__ = [
    "ActivityDocument",
    "ConfusionMatrix",
    "EvaluationDocument",
    "EvaluatorDocument",
    "FederationDocument",
    "FederationState",
    "GlobalModel",
    "KernelProgress",
    "LearnerDocument",
    "MetricValue",
    "ModelDocument",
    "OutputDocument",
    "RoundDocument",
    "RoundProgress",
    "UpdateDocument",
    "WarningDocument",
]
