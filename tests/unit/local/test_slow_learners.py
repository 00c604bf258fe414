"""A local run waits for learners that load their data, and for their code after the end."""

import time
from unittest.mock import MagicMock

import pytest

from metisfl.sites.outcome import FINISHING_FILE
from metisfl.variables import LearnerVariable
from metisfl_driver.local.processes.supervisor import Launch
from metisfl_driver.local.session import Limits, RunFailedError, Session


def session_with(limits, folder):
    other, notes = MagicMock(), []
    session = Session(other, other, "uid", other, MagicMock(), MagicMock(note=notes.append), limits, print)
    session._start_learners([Launch("a-0", (), {LearnerVariable.STATE_DIR: str(folder)})])
    session._direct = ["a-0"]
    return session, notes


@pytest.mark.parametrize(("given", "limit"), [(None, 86_400), (3600, 3600)])
def test_a_learner_that_loads_is_named_once_and_awaited_until_the_limit(tmp_path, given, limit):
    session, notes = session_with(Limits(startup=given), tmp_path)
    for minutes in (2, 33):
        session._judge_waiting(MagicMock(), time.monotonic() - 60 * minutes)
    assert notes == ["waiting for a-0 to load code and data; --startup-timeout limits this wait"]
    with pytest.raises(RunFailedError, match="missing: a-0; to wait longer, set --startup-timeout"):
        session._judge_waiting(MagicMock(), time.monotonic() - limit - 1)


def test_a_learner_whose_code_runs_after_the_end_is_not_stopped(tmp_path):
    session, notes = session_with(Limits(learners_end=0), tmp_path)
    (tmp_path / FINISHING_FILE).touch()
    codes = iter([None] * 5)
    session._supervisor.exit_codes = lambda _: {"a-0": next(codes, 0)}
    session.wait_for_learners()
    assert notes == ["waiting for the code of a-0 to finish"]
