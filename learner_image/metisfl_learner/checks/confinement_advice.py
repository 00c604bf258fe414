"""Tells the site which setting allows what a confined learner was denied."""

import logging
import os
import re
import traceback

from metisfl.variables import LearnerVariable

_FILES = (
    "This study is confined, and can write only its own folder. To let it read a path, add that to "
    "spec.datasets.NAME.readable in site.yaml, or to --readable of `metisfl join`. A file that was replaced is "
    "readable again after a restart"
)
_NETWORK = "This study is confined, and can connect only to its controller"
_WEIGHTS = "The coordinator can deliver pretrained weights in spec.initialModel"
_DENIED = re.compile("Permission denied|PermissionError|Read-only file system")
_UNREACHABLE = re.compile("Network is unreachable|in name resolution|ConnectionRefusedError")


def with_advice(message: str, details: str = "") -> str:
    """Add advice to a message if this process is confined, and the message or its details are about a denied access."""
    is_confined = LearnerVariable.CONFINEMENT in os.environ
    has_advice = _FILES in message or _NETWORK in message
    if not is_confined or has_advice:
        return message

    text = message + details
    if _DENIED.search(text):
        names_a_path = os.sep in message
        return f"{message}. {_FILES}" if names_a_path else f"{message}. {_NETWORK}. {_FILES}"
    return f"{message}. {_NETWORK}. {_WEIGHTS}" if _UNREACHABLE.search(text) else message


def about_scripts() -> str:
    """Return the advice for a script that has crashed, whose output the learner does not read. It is empty if this
    process is not confined."""
    return f"if it was denied an access: {_NETWORK}. {_FILES}" if LearnerVariable.CONFINEMENT in os.environ else ""


def add_advice(record: logging.LogRecord) -> bool:
    """Add advice to a logged error. This is a filter for a handler of logs, and lets every record pass."""
    if record.levelno >= logging.ERROR and LearnerVariable.CONFINEMENT in os.environ:
        details = "".join(traceback.format_exception(*record.exc_info)) if record.exc_info else ""
        record.msg = with_advice(record.getMessage(), details)
        record.args = None
    return True
