"""How the list of warnings counts rounds, and its limits."""

import pytest

from metisfl.logs import logger
from metisfl_controller.state.warnings import WarningList


@pytest.fixture
def warnings():
    return WarningList(logger("test"))


def test_a_round_counts_once_however_often_it_is_reported(warnings):
    for number in (0, 1, 1, 4, 1, 4):
        warnings.add("TaskFailed", "why", learner="a-0", round=number)
    assert [str(each) for each in warnings.unsaved()] == ["TaskFailed (a-0, 2 rounds): why"]
    warnings.add("TaskFailed", "why", learner="a-0", round=4)
    assert warnings.unsaved() is None


def test_learners_cannot_grow_the_list_or_displace_the_controllers_warnings(warnings):
    for reason in range(40):
        for learner in range(40):
            warnings.add(f"Own{reason}", "text", learner=f"a-{learner}")
    warnings.add("DominantWeight", "text", learner="a-0")
    assert len(list(warnings)) == 16 * 21 + 2
    assert "further learners" in warnings.get("Own0", "").message
    assert [each.reason for each in warnings][-2:] == ["TooManyWarnings", "DominantWeight"]


def test_a_message_becomes_one_short_line_without_control_characters(warnings):
    warnings.add("TaskFailed", f"first\r\n\x1b[2J{'x' * 5000}\nValueError")
    (warning,) = warnings
    assert warning.message.startswith("first ?[2Jx")
    assert warning.message.endswith("x ValueError")
    assert len(warning.message) <= 600
