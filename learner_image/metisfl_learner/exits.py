"""The errors that end a learner process, and how much of their text leaves the site."""

import traceback

from metisfl.exits import UNUSABLE_DATA, ConfidentialError, DataError, LearnerExit
from metisfl.faults import Fault, stop_message
from metisfl.user_code.entrypoints import users_frames

ExitCode = LearnerExit

_FILE_ERRORS = (FileNotFoundError, IsADirectoryError, NotADirectoryError, PermissionError)


class ReportedError(Exception):
    """An error of this package. Its message contains the error that caused it."""

    @property
    def origin(self) -> BaseException:
        """The original cause, or this error if there is none."""
        cause: BaseException = self
        while isinstance(cause, ReportedError) and cause.__cause__ is not None:
            cause = cause.__cause__
        return cause


class FaultError(Exception):
    """The learner has found a fault that nobody has accepted. `private` is only for the site's log."""

    def __init__(self, fault: Fault, problem: str, private: str = "") -> None:
        super().__init__(fault, problem, private)
        self.fault = fault
        self.problem = problem
        self.private = private

    def __str__(self) -> str:
        return self.worded(f"{self.problem} ({self.private})" if self.private else self.problem)

    def worded(self, problem: str) -> str:
        """Return the error's message with this description of the problem."""
        accept_with = f"add {self.fault} to the list spec.accept, or to what the site accepts"
        return stop_message(self.fault, problem, accept_with=accept_with)


def exit_code_of(error: BaseException | None, otherwise: ExitCode) -> ExitCode:
    """Return the exit status for an error that the learner's code has raised."""
    cause = error.origin if isinstance(error, ReportedError) else error
    if isinstance(cause, FaultError):
        return ExitCode.FAULT
    return ExitCode.DATA if is_about_data(cause) else otherwise


def is_about_data(error: BaseException | None) -> bool:
    """Return whether an error was caused by a DataError, or by a file that the user's code cannot open."""
    cause = error.origin if isinstance(error, ReportedError) else error
    if isinstance(cause, _FILE_ERRORS):
        return bool(users_frames(traceback.extract_tb(cause.__traceback__)))
    return isinstance(cause, DataError)


def shareable_text(error: Exception, *, share_text: bool, place: str = "") -> str:
    """Return the text about an error that may be sent to the controller.

    A message may contain data. Without `share_text`, the text therefore has only the exception's type and `place`, the
    line of code that the site allows to be named.
    """
    text = _shareable_part(error, share_text=share_text, place=place)
    return f"{UNUSABLE_DATA}: {text}" if is_about_data(error) else text


def _shareable_part(error: Exception, *, share_text: bool, place: str) -> str:
    cause = error.origin if isinstance(error, ReportedError) else error
    if isinstance(cause, ConfidentialError):
        return cause.shared
    if isinstance(cause, FaultError):
        return cause.worded(cause.problem if share_text else "the site's log has the details")
    if share_text:
        return str(error)
    if isinstance(cause, FatalError) and cause.code not in (ExitCode.ENTRYPOINT, ExitCode.LEARNER_FAILED):
        return str(cause)  # These messages, about connections and hangs, are this package's own and contain no data.
    text = f"{type(cause).__name__}; the message stays at the site unless METISFL_SHARE_ERRORS is set there"
    return f"{text}; raised in {place}" if place else text


class FatalError(ReportedError):
    """Ends the process with `code`. The message is one paragraph for the person who has to solve the problem."""

    def __init__(self, code: ExitCode, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


def unexpected(error: Exception) -> FatalError:
    """Return the FatalError for an exception that nothing has handled."""
    fatal = FatalError(ExitCode.UNEXPECTED, f"unexpected {type(error).__name__}: {error}")
    fatal.__cause__ = error
    return fatal
