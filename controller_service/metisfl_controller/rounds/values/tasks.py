"""Task ids."""

from enum import StrEnum
from typing import NamedTuple


class Kind(StrEnum):
    INITIALISE = "initialise"
    TRAIN = "train"
    EVALUATE = "evaluate"
    MERGE = "merge"


def incarnation(starts: int, now: float) -> int:
    """Return the number that identifies one start of the controller in its task ids.

    It is the number of `starts` with this state directory, followed by the milliseconds of `now`.

    It increases with each start, whatever happens to the clock. After a backup was restored, the same number of starts
    may occur again, but the time differs. `now`: seconds since the epoch.
    """
    milliseconds = int(1000 * now)  # These have 13 digits.
    return starts * 10**13 + milliseconds


class TaskId(NamedTuple):
    """Identifies a task permanently. Uploads are idempotent by task id, also after restarts of the controller or the
    learner.

    As text: `<federation uid>/<incarnation>/<kind>/<base version>/<learner>/<attempt>`.
    """

    federation: str
    incarnation: int
    """The `incarnation` of the controller that created the task."""

    kind: Kind
    base_version: int
    learner: str
    attempt: int

    def __str__(self) -> str:
        return f"{self.federation}/{self.incarnation}/{self.kind}/{self.base_version}/{self.learner}/{self.attempt}"

    @classmethod
    def parse(cls, text: str) -> TaskId:
        """Parse a task id. Raises ValueError if the text is not one."""
        parts = text.split("/")
        if len(parts) != 6:
            raise ValueError(f"not a task id: '{text[:100]}'")
        federation, incarnation, kind, base, learner, attempt = parts
        task = cls(federation, int(incarnation), Kind(kind), int(base), learner, int(attempt))
        if str(task) != text:
            raise ValueError(f"not a task id: '{text[:100]}'")
        return task
