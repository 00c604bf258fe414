"""Waits fail as soon as a process that they depend on has ended."""

from unittest.mock import Mock

import pytest

from tests.support.waiting import all_succeed, eventually


def process(status):
    return Mock(poll=lambda: status)


def test_a_wait_fails_with_the_log_of_a_process_that_has_ended():
    with pytest.raises(AssertionError, match="ended with status 3 before: a bundle\nthe log"):
        eventually(lambda: False, "a bundle", needs=[process(None), process(3)], state=lambda: "the log")


def test_a_process_may_end_once_it_has_fulfilled_the_condition():
    assert eventually(lambda: "done", "a result", needs=[process(0)]) == "done"


def test_one_failure_ends_the_wait_for_all_processes():
    with pytest.raises(AssertionError, match=r"exit statuses: \[None, 0, 5\]"):
        all_succeed([process(None), process(0), process(5)])
