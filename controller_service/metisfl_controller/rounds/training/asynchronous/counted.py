"""Remembers which updates already count, so that none counts twice when its learner offers it again."""

from typing import NamedTuple

from metisfl_controller.rounds.values.tasks import TaskId


class UpdateKey(NamedTuple):
    """Identifies an update. Tasks with the same key have the same seed, so their results are the same update, whichever
    controller requested them."""

    learner: str
    base_version: int
    attempt: int


def update_key(task: TaskId) -> UpdateKey:
    return UpdateKey(task.learner, task.base_version, task.attempt)


class CountedUpdates:
    """Remembers the latest `remembered` updates of each learner that have been counted.

    Older updates are assumed to be counted too, because a learner only holds results that are not committed yet.
    """

    def __init__(self, remembered: int) -> None:
        self._remembered = remembered
        self._latest: dict[str, set[UpdateKey]] = {}

    def add(self, task: TaskId) -> None:
        latest = self._latest.setdefault(task.learner, set())
        latest.add(update_key(task))
        if len(latest) > self._remembered:
            latest.remove(min(latest))

    def __contains__(self, task: TaskId) -> bool:
        key = update_key(task)
        latest = self._latest.get(task.learner, set())
        if key in latest:
            return True
        # An update that is older than all remembered ones may have been forgotten, and is assumed to be counted.
        may_have_forgotten = len(latest) == self._remembered
        return may_have_forgotten and key < min(latest)
