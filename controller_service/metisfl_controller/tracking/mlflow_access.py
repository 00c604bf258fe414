"""Prepares the variables from which MLflow's client takes its settings. The client has no arguments for them."""

import os

from metisfl.host.library_defaults import NO_CALLS_HOME, set_library_defaults
from metisfl_controller.tracking.tracker import TrackingError

_DEFAULTS = NO_CALLS_HOME | {
    # The client would retry for minutes without a word. Our callers report a failure at once, and try again themselves.
    "MLFLOW_HTTP_REQUEST_MAX_RETRIES": "0",
    "MLFLOW_SUPPRESS_PRINTING_URL_TO_STDOUT": "true",
    "MLFLOW_CONFIGURE_LOGGING": "false",
}


def prepare_environment() -> None:
    """Set the variables of this process, which must be one that the project has started. Call this before MLflow is
    imported. Raises TrackingError."""
    set_library_defaults(_DEFAULTS)
    if authorities := os.environ.get("SSL_CERT_FILE"):
        os.environ.setdefault("REQUESTS_CA_BUNDLE", authorities)

    # Secrets that were created from files often end with a line break.
    for name, value in list(os.environ.items()):
        if name.startswith("MLFLOW_") and value != value.strip():
            os.environ[name] = value.strip()

    # The client's own error would quote the token.
    token = os.environ.get("MLFLOW_TRACKING_TOKEN", "")
    if not (token.isascii() and token.isprintable()):
        raise TrackingError("MLFLOW_TRACKING_TOKEN must be one line of ASCII characters")
