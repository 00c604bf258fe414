"""Tells a restore from a restart. Pure.

A backup knows nothing of what came after it, so the evidence must come from outside its content. A copy of the history
is a new file, with another birth time. A snapshot of a disk keeps that time, but in a cluster the operator has seen the
restore, and gives each one an ID.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Start:
    """What a controller records about its state, for the next one to compare."""

    uid: str
    """The federation's UID."""
    birth_time: float | None
    """When the history's file was created; None if the file system does not say."""
    restore_id: str
    """The operator's ID of the latest restore; empty if it has seen none."""
    awaited_code: str = ""
    """The code of a restore that has not been confirmed yet."""

    def is_restore(self, earlier: Start | None) -> bool:
        """Return whether the state was restored since this federation's `earlier` start."""
        if earlier is None:
            return bool(self.restore_id)
        if self.restore_id not in ("", earlier.restore_id):
            return True
        return None not in (self.birth_time, earlier.birth_time) and self.birth_time != earlier.birth_time
