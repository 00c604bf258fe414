"""Which ends of a process are worth another start."""

import pytest

from metisfl_driver.local.processes.restarts import (
    MAX_RESTARTS,
    Abandon,
    Fatal,
    Restart,
    decide_controller,
    decide_evaluator,
    decide_learner,
)


@pytest.mark.parametrize("exit_code", [-9, -11, -15, 0, 6, 7])
def test_a_learner_that_ended_for_what_may_pass_is_started_again(exit_code: int) -> None:
    assert isinstance(decide_learner(exit_code, 0), Restart)


@pytest.mark.parametrize("exit_code", [1, 2, 3, 4, 5, 8, 120])
def test_a_learner_that_failed_by_itself_is_not(exit_code: int) -> None:
    verdict = decide_learner(exit_code, 0)
    assert isinstance(verdict, Fatal)
    assert f"(exit status {exit_code})" in verdict.why


def test_pauses_double_up_to_a_limit_and_restarts_end() -> None:
    verdicts = [decide_learner(-9, restarts) for restarts in range(MAX_RESTARTS + 1)]
    delays = [verdict.delay_seconds for verdict in verdicts if isinstance(verdict, Restart)]
    assert delays == [1, 2, 4, 8, 16]
    assert verdicts[-1] == Fatal("it was killed by SIGKILL, after 5 restarts")


def test_a_controller_is_started_again_only_after_a_signal() -> None:
    assert isinstance(decide_controller(-9, 0), Restart)
    assert isinstance(decide_controller(-9, MAX_RESTARTS), Fatal)
    assert isinstance(decide_controller(0, 0), Fatal)
    assert decide_controller(2, 0) == Fatal("its settings or the federation are invalid (exit status 2)")


def test_a_signal_without_a_name_is_told_by_number() -> None:
    verdict = decide_learner(-63, 0)
    assert isinstance(verdict, Restart)
    assert "signal 63" in verdict.why


def test_the_run_goes_on_without_an_evaluator_that_failed() -> None:
    assert isinstance(decide_evaluator(-9, 0), Restart)
    assert decide_evaluator(4, 0) == Abandon("its code raised an error (exit status 4)")
    assert isinstance(decide_evaluator(-9, MAX_RESTARTS), Abandon)


def test_a_fault_that_an_evaluator_finds_ends_the_run() -> None:
    assert decide_evaluator(11, 0) == Fatal("it has found a fault that would make the result wrong (exit status 11)")
