"""`python -m metisfl_learner`: runs one learner. Settings come from the environment, see `settings`."""

import asyncio
import logging
import os
import sys
from pathlib import Path

from metisfl import logs
from metisfl.exits import DataError
from metisfl.host.allocator import keep_chunk_memory
from metisfl.host.library_defaults import NO_CALLS_HOME, set_library_defaults
from metisfl.launcher import child
from metisfl.settings import SettingsError, SettingsReader
from metisfl.sites.outcome import JoinOutcome, write_outcome
from metisfl.variables import LearnerVariable
from metisfl_learner.checks.confinement_advice import add_advice, with_advice
from metisfl_learner.exits import ExitCode, FatalError, FaultError, ReportedError, shareable_text, unexpected
from metisfl_learner.process.run import run
from metisfl_learner.process.settings import Settings
from metisfl_learner.script.job import ScriptError
from metisfl_learner.script.learner import ScriptLearner
from metisfl_learner.user_code.checks import RaisedError
from metisfl_learner.user_code.loading import EntrypointError, preload_in_workers
from metisfl_learner.user_code.worker import Worker

_NO_MESSAGE = "the learner was killed or has crashed; see its log"
"""The termination message that is written at the start, and that remains if the process is killed.

Without a message, Kubernetes would take the end of the log, which may quote data, and the operator would copy that into
the Federation's conditions.
"""


def main() -> int:
    """Run a learner; returns its exit code (`metisfl.exits`)."""
    try:
        settings = Settings.from_environment(os.environ)
    except SettingsError as error:
        for problem in error.problems:
            print(f"metisfl_learner: {problem}", file=sys.stderr)
        _write_termination_log(SettingsReader(os.environ).path(LearnerVariable.TERMINATION_LOG), str(error))
        return ExitCode.SETTINGS
    logs.configure(settings.log_format, settings.log_level)
    logging.getLogger().handlers[0].addFilter(add_advice)
    # The operator's pods have their GPUs to themselves. Elsewhere, a learner inherits the variables that share one.
    set_library_defaults(NO_CALLS_HOME)
    preload_in_workers(settings.entrypoint)
    keep_chunk_memory(one_arena=False)
    if child.fork_server is not None:  # It shares the machine with the other learners of a run.
        child.wait_for_turn()
    worker = Worker()
    code = _run(settings, worker)
    if worker.busy:
        # The learner's code has ignored its cancellation. Shutting down the interpreter while it runs could crash.
        logging.shutdown()
        sys.stderr.flush()
        os._exit(code)
    return code


def _run(settings: Settings, worker: Worker) -> ExitCode:
    """Run the learner, write its termination log and outcome file, and return its exit code."""
    log = logs.logger(__name__, learner=settings.learner)
    _write_termination_log(settings.termination_log, _NO_MESSAGE)
    try:
        outcome, message = asyncio.run(run(settings, worker))
        _finish_script()
    except FatalError as error:
        log.error("ending with exit status %d: %s", error.code, error.message, exc_info=_raised_by_user(error))
        _write_termination_log(settings.termination_log, shareable_text(error, share_text=True))
        _write_outcome(settings, JoinOutcome.of_error(error.code), error.message)
        return error.code
    except Exception as error:
        log.exception("unexpected error")
        _write_termination_log(settings.termination_log, shareable_text(unexpected(error), share_text=True))
        _write_outcome(settings, JoinOutcome.ERROR, unexpected(error).message)
        return ExitCode.UNEXPECTED
    _write_termination_log(settings.termination_log, "")
    _write_outcome(settings, outcome, message)
    return ExitCode.FINISHED


def _finish_script() -> None:
    """Wait for the code that follows a script's training loop to finish.

    Raises FatalError if it does not run to its end.
    """
    try:
        ScriptLearner.finish()
    except ScriptError as error:
        raise FatalError(ExitCode.SCRIPT_UNFINISHED, str(error)) from None


def _write_outcome(settings: Settings, outcome: JoinOutcome, message: str) -> None:
    if settings.outcome_file is not None:
        try:
            write_outcome(settings.outcome_file, outcome, with_advice(message))
        except OSError as error:
            logging.getLogger(__name__).warning("cannot write %s: %s", settings.outcome_file, error)


def _raised_by_user(error: FatalError) -> BaseException | None:
    """Return the exception whose traceback should be logged, if the user's entrypoint raised one, and otherwise None.

    For other errors, the message is sufficient, or the traceback has already been logged.
    """
    cause = error.__cause__ if isinstance(error, EntrypointError) else None
    while isinstance(cause, RaisedError):
        cause = cause.__cause__
    return None if isinstance(cause, ReportedError | DataError | FaultError) else cause


def _write_termination_log(termination_log: Path | None, message: str) -> None:
    if termination_log is not None:
        try:
            termination_log.write_text(f"{message}\n" if message else "", encoding="utf-8")
        except OSError as error:
            logging.getLogger(__name__).warning("cannot write %s: %s", termination_log, error)


if __name__ == "__main__":
    child.end(main())
