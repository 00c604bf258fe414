"""Decides what to report, and whether the learner continues, when its code fails in a task."""

from dataclasses import dataclass

from metisfl.exits import ConfidentialError
from metisfl_learner.exits import ExitCode, FatalError, FaultError, exit_code_of
from metisfl_learner.learner import TaskCancelled
from metisfl_learner.tasks.steps import TaskSteps
from metisfl_learner.user_code.checks import DivergedError, LearnerError, OutOfBudgetError, RaisedError

MAX_FAILURES = 3
"""By default, the learner ends if its code raises an exception in this number of consecutive tasks."""


@dataclass(frozen=True)
class Failure:
    message: str
    """The text that the controller gets."""
    in_a_row: int
    """Number of tasks in which the learner's code has raised an exception since the last one that succeeded."""
    budget_spent: bool = False
    fatal: FatalError | None = None
    """Set if other tasks would fail, too, so that the learner must end."""


def failure_of(steps: TaskSteps, error: LearnerError | TaskCancelled, in_a_row: int, *, share_text: bool) -> Failure:
    """Log the error of a task that was not cancelled, and decide whether the learner continues. `in_a_row` counts the
    consecutive failures before this task."""
    if isinstance(error, OutOfBudgetError):
        steps.log.info("not training, because that would exceed the privacy budget: %s", error)
        return Failure(str(error), in_a_row, budget_spent=True)

    if isinstance(error, TaskCancelled):
        error = RaisedError("the learner's code cancelled a task that is still needed")
    is_fault = isinstance(error.origin, FaultError)
    if not is_fault:  # The learner logs a fault when it ends.
        steps.log.error("the learner's code failed: %s", error, exc_info=error.__cause__)

    where = f"(task of round {steps.task.round})"
    text = steps.gate.release_error(error, share_text=share_text)
    confidential = steps.prepared.context.private_training and error.__cause__ is not None and not is_fault
    if confidential:
        # The text of an exception may quote an example.
        text = f"{type(error.origin).__name__}; with differential privacy, only the learner's log has more"
    message = f"{text} {where}"

    if isinstance(error, RaisedError):
        in_a_row += 1
    has_attempts_left = in_a_row < MAX_FAILURES or steps.prepared.learner.continues_after_failures
    if isinstance(error, DivergedError) or (isinstance(error, RaisedError) and has_attempts_left):
        steps.log.warning("this update is lost; the learner continues with the next task")
        return Failure(message, in_a_row)

    fatal = FatalError(exit_code_of(error, ExitCode.LEARNER_FAILED), f"{error} {where}")
    # The process tells the controller and Kubernetes why it ends, and must not say more than the failure.
    fatal.__cause__ = ConfidentialError(str(error), shared=message) if confidential else error
    return Failure(message, in_a_row, fatal=fatal)
