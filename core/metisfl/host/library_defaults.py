"""Keeps libraries from contacting addresses that the user did not name, and from reserving a whole GPU.

Most libraries read these variables when they are imported. A value that the user has set is always kept.
"""

import os
from collections.abc import Mapping

NO_CALLS_HOME = {
    # ONNX Runtime, the Hub's client, Flower, MLflow and Ray would send telemetry.
    "ORT_DISABLE_TELEMETRY": "1",
    "HF_HUB_DISABLE_TELEMETRY": "1",
    "FLWR_TELEMETRY_ENABLED": "0",
    "MLFLOW_DISABLE_TELEMETRY": "true",
    "RAY_USAGE_STATS_ENABLED": "0",
    # On a GPU, Transformers would download compiled kernels from the Hub, and run them.
    "USE_HUB_KERNELS": "0",
    # For a model without safetensors, Transformers would send its name and the user's token to a conversion service.
    "DISABLE_SAFETENSORS_CONVERSION": "1",
    # Datasets would report each call of `load_dataset` to a bucket at Amazon, even for a local file.
    "HF_UPDATE_DOWNLOAD_COUNTS": "0",
}
"""The variables that keep libraries from contacting other hosts."""

_GPU_SHARING = {"XLA_PYTHON_CLIENT_PREALLOCATE": "false", "TF_FORCE_GPU_ALLOW_GROWTH": "true"}
"""The variables that let processes share a GPU. Without them, the first process of JAX takes 75 % of its memory,
and that of TensorFlow nearly all."""

_NO_COMPILER = {"TORCH_DISABLE_NATIVE_JIT": "1"}
"""On a GPU, PyTorch would compile Triton kernels for some ordinary operations, such as an outer product. That needs a C
compiler, which a site may lack, and time at each start of a confined study, which has no lasting cache."""

LIBRARY_DEFAULTS = NO_CALLS_HOME | _GPU_SHARING | _NO_COMPILER
"""The variables of a child process, unless its environment sets them: `LIBRARY_DEFAULTS | environment`."""


def set_library_defaults(defaults: Mapping[str, str] = LIBRARY_DEFAULTS) -> None:
    """Set the defaults for this process and its children. Call this only in a process that the project starts."""
    for name, value in defaults.items():
        os.environ.setdefault(name, value)
