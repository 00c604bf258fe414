"""Exit statuses of the controller and of learners, and the errors about a site's data that end a learner.

The processes return the statuses, `metisfl run` decides by them whether to restart a process, and the operator
reports them in conditions.
"""

from enum import IntEnum
from typing import Self

POLICY_REFUSAL = "refused by the site's policy"
"""How the message of a learner that ends with `LearnerExit.POLICY` begins."""
UNUSABLE_DATA = "unusable data"
"""How the message begins that the controller and Kubernetes get about a learner's missing or unusable data."""


class ExitStatus(IntEnum):
    """An exit status with its meaning."""

    meaning: str
    """Why the process ended, as part of a sentence."""
    reason: str
    """The reason in a condition of the Federation."""
    temporary: bool
    """Whether the problem may be gone after a restart."""

    def __new__(cls, status: int, meaning: str = "", reason: str = "Crashed", temporary: bool = False) -> Self:
        member = int.__new__(cls, status)
        member._value_ = status
        member.meaning = meaning
        member.reason = reason
        member.temporary = temporary
        return member

    @classmethod
    def _missing_(cls, value: object) -> Self:
        """Treat any other status as UNEXPECTED. Libraries and users' code can end a process with any status."""
        return cls["UNEXPECTED"]


class ControllerExit(ExitStatus):
    """Exit status of `python -m metisfl_controller`."""

    FINISHED = 0, "it was stopped"
    UNEXPECTED = 1, "an unexpected error"
    SETTINGS = 2, "its settings or the federation are invalid", "SettingsInvalid"
    STATE = 3, "its state directory cannot be used, or another controller uses it", "StateUnusable"


class LearnerExit(ExitStatus):
    """Exit status of `python -m metisfl_learner`, which also runs evaluators and aggregators."""

    FINISHED = 0, "it was stopped"
    """The controller sent STOP, or the process received SIGTERM or SIGINT."""

    UNEXPECTED = 1, "an unexpected error"
    """An error in this program. The traceback is in the log."""

    SETTINGS = 2, "its settings are invalid", "SettingsInvalid"
    """An environment variable is missing or invalid."""

    ENTRYPOINT = 3, "its entrypoint cannot be loaded", "EntrypointInvalid"
    """The entrypoint cannot be imported, has no such class, is not a Learner, or its constructor raised an
    exception."""

    LEARNER_FAILED = 4, "its code raised an error", "LearnerCodeFailed"
    """The learner's code raised an exception in a task, or returned an unusable value."""

    REFUSED = 5, "the controller refused it", "LearnerRefused"
    """Unknown group or ordinal, another layout, or another protocol version."""

    UNREACHABLE = 6, "it could not reach the controller", "ControllerUnreachable", True
    """The controller was unreachable for METISFL_CONNECT_DEADLINE_SECONDS."""

    UNRESPONSIVE = 7, "its code hangs", "LearnerUnresponsive", True
    """The learner's code continued with a cancelled task for too long."""

    POLICY = 8, "its site's policy refuses the federation", "RefusedByPolicy"
    """The federation asks for something that the site's policy does not allow."""

    SCRIPT_UNFINISHED = 9, "its script did not finish after the federation", "LearnerCodeFailed"
    """The federation is complete, but the code after the script's loop has failed, or has not run to its end."""

    DATA = 10, "its data is missing or cannot be used", "DataUnusable"
    """The learner's table or image folder is missing, unreadable or malformed, or its code cannot open a file."""

    FAULT = 11, "it has found a fault that would make the result wrong", "FaultFound"
    """Neither `spec.accept` nor the site accepts the fault that the message names."""


class ConfidentialError(Exception):
    """An error whose message quotes the site's data.

    The controller gets only the text `shared`, even from a site that shares its errors.
    """

    def __init__(self, message: str, *, shared: str = "") -> None:
        super().__init__(message)
        self.shared = shared


class DataError(ValueError):
    """The site's data is missing, cannot be read, or does not have the expected form."""
