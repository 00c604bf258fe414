"""This package implements the learner, the process that trains on a site's data and connects to the controller."""

# Only import modules that Python has already imported, because the standard library may not come first yet.
import os
import sys

from metisfl.host.search_path import put_standard_library_first

if sys.argv[:1] == ["-m"]:
    # For `python -m metisfl_learner`, this is the first import. Importing numpy now would import a user's `random.py`.
    put_standard_library_first(os.environ.get("METISFL_ENTRYPOINT", ""))
    # A DataLoader forks its workers while gRPC is in use. gRPC's own handling of forks, which they do not need, ends
    # some of them with "Check failed" (github.com/grpc/grpc/issues/32992). It is read when grpc is imported.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "false")
    # gRPC would print a line for each failed handshake while a controller restarts. The session reports an outage once.
    os.environ.setdefault("GRPC_VERBOSITY", "ERROR")

    from metisfl.host.first_process import end_on_sigterm

    end_on_sigterm()

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from metisfl_learner.learner import (
        Capability,
        Evaluation,
        Learner,
        LearnerContext,
        ParameterError,
        PartitionPlace,
        Reusable,
        TaskCancelled,
        TrainingResult,
        TrainingTask,
        Weights,
    )
    from metisfl_learner.prediction import NewExample, Predictor, TrainedModel
    from metisfl_learner.private_training import PrivateTraining

__all__ = [
    "Capability",
    "Evaluation",
    "Learner",
    "LearnerContext",
    "NewExample",
    "ParameterError",
    "PartitionPlace",
    "Predictor",
    "PrivateTraining",
    "Reusable",
    "TaskCancelled",
    "TrainedModel",
    "TrainingResult",
    "TrainingTask",
    "Weights",
]


def __getattr__(name: str) -> Any:
    # Imported on first use, because importing NumPy takes long, and not every module of this package needs it.
    if name in __all__:
        from metisfl_learner import learner, prediction

        return getattr(learner if hasattr(learner, name) else prediction, name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
