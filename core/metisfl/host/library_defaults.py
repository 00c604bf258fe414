"""Keeps libraries from contacting addresses that the user did not name.

Most libraries read these variables when they are imported. A value that the user has set is always kept.
"""

# A learner process imports this module before the standard library comes first in its search path.
import os

LIBRARY_DEFAULTS = {
    # ONNX Runtime would send telemetry to Microsoft.
    "ORT_DISABLE_TELEMETRY": "1",
    # On a GPU, Transformers would download compiled kernels from the Hub, and run them.
    "USE_HUB_KERNELS": "0",
}
"""The variables of a child process, unless its environment sets them: `LIBRARY_DEFAULTS | environment`."""


def set_library_defaults() -> None:
    """Set the defaults for this process and its children. Call this only in a process that the project starts."""
    for name, value in LIBRARY_DEFAULTS.items():
        os.environ.setdefault(name, value)
