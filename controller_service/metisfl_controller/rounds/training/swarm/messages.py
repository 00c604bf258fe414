"""The commands of a swarm's rounds."""

from collections.abc import Mapping
from dataclasses import dataclass

from metisfl_controller.rounds.messages import SummationCommand
from metisfl_controller.rounds.values.tasks import TaskId


@dataclass(frozen=True)
class KeepUpdate(SummationCommand):
    """Keep this upload until its round ends."""

    task: TaskId


@dataclass(frozen=True)
class AskToMerge(SummationCommand):
    """Send a MERGE task, and let its learner, and no other, download these updates."""

    task: TaskId
    weights: Mapping[TaskId, float]
    """The weight of each update, in the order in which the updates are added."""
    seconds: float
    """Time until the deadline."""


@dataclass(frozen=True)
class MergeFailed(SummationCommand):
    """This turn has ended without a result."""

    task: TaskId
    why: str


@dataclass(frozen=True)
class UpdateRefused(SummationCommand):
    """The learner that merges cannot use this update, which no longer counts."""

    task: TaskId
    why: str


@dataclass(frozen=True)
class TakeMerged(SummationCommand):
    """The upload of this MERGE task is the next version."""

    task: TaskId
