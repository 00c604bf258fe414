"""Waits for a study's process to end."""

from tests.support.waiting import eventually


def finish(process):
    eventually(lambda: process.exit_status is not None, "the command ends")
    return process.exit_status
