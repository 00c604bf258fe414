"""Decides what to do when a process of a run ends. Pure. In a cluster, the kubelet makes the same decisions."""

from dataclasses import dataclass

from metisfl.backoff import Backoff
from metisfl.exits import ControllerExit, ExitStatus, LearnerExit
from metisfl.launcher.endings import signal_name

MAX_RESTARTS = 5
BACKOFF = Backoff(first=1.0, longest=30.0)


@dataclass(frozen=True)
class Restart:
    """Start the process again after a delay."""

    delay_seconds: float
    why: str


@dataclass(frozen=True)
class Fatal:
    """Starting the process again would not help, so the run ends."""

    why: str


@dataclass(frozen=True)
class Abandon:
    """Starting the process again would not help. The run continues without it."""

    why: str


Verdict = Restart | Fatal | Abandon


def decide_learner(exit_code: int, restarts: int) -> Restart | Fatal:
    """Decide about a learner that has exited before the end of the federation."""
    if exit_code > 0 and not LearnerExit(exit_code).temporary:
        return Fatal(_exit_reason(exit_code, LearnerExit))
    why = _exit_reason(exit_code, LearnerExit) if exit_code else LearnerExit.FINISHED.meaning
    return _restart_or_give_up(why, restarts)


def decide_evaluator(exit_code: int, restarts: int) -> Verdict:
    """Decide about an evaluator as about a learner, except that only a fault ends the run."""
    verdict = decide_learner(exit_code, restarts)
    if isinstance(verdict, Fatal) and exit_code != LearnerExit.FAULT:
        return Abandon(verdict.why)
    return verdict


def decide_controller(exit_code: int, restarts: int) -> Restart | Fatal:
    """Decide about a controller that has exited before the end of the run.

    It is only restarted if a signal has killed it, and then continues from its last commit.
    """
    why = _exit_reason(exit_code, ControllerExit)
    return _restart_or_give_up(why, restarts) if exit_code < 0 else Fatal(why)


def _restart_or_give_up(why: str, restarts: int) -> Restart | Fatal:
    if restarts >= MAX_RESTARTS:
        return Fatal(f"{why}, after {restarts} restarts")
    return Restart(BACKOFF.delay(restarts), why)


def _exit_reason(exit_code: int, statuses: type[ExitStatus]) -> str:
    """Describe why a process has ended. A negative `exit_code` is the number of the signal that killed it."""
    if exit_code >= 0:
        return f"{statuses(exit_code).meaning} (exit status {exit_code})"
    return f"it was killed by {signal_name(-exit_code)}"
