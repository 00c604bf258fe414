"""Keeps libraries from contacting addresses that the user did not name.

Most libraries read these variables when they are imported. A value that the user has set is always kept.
"""

import os

LIBRARY_DEFAULTS = {
    # ONNX Runtime, the Hub's client, Flower and Ray would send telemetry.
    "ORT_DISABLE_TELEMETRY": "1",
    "HF_HUB_DISABLE_TELEMETRY": "1",
    "FLWR_TELEMETRY_ENABLED": "0",
    "RAY_USAGE_STATS_ENABLED": "0",
    # On a GPU, Transformers would download compiled kernels from the Hub, and run them.
    "USE_HUB_KERNELS": "0",
    # For a model without safetensors, Transformers would send its name and the user's token to a conversion service.
    "DISABLE_SAFETENSORS_CONVERSION": "1",
    # Datasets would report each call of `load_dataset` to a bucket at Amazon, even for a local file.
    "HF_UPDATE_DOWNLOAD_COUNTS": "0",
}
"""The variables of a child process, unless its environment sets them: `LIBRARY_DEFAULTS | environment`."""


def set_library_defaults() -> None:
    """Set the defaults for this process and its children. Call this only in a process that the project starts."""
    for name, value in LIBRARY_DEFAULTS.items():
        os.environ.setdefault(name, value)
