"""Stores how long a federation has been active, and warns if other time has used up termination.maxDurationSeconds."""

from dataclasses import InitVar, dataclass, field

from metisfl.api.reasons import RunReason
from metisfl.api.warnings import WarningReason
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.warnings import WarningList

SAVE_SECONDS = 30.0
"""The active time is stored at this interval, so at most this much is lost if the controller is killed."""

_NOTABLE_FRACTION = 0.1
"""Inactive time causes a warning if it exceeds this fraction of the limit."""


@dataclass
class ActiveTime:
    """Stores the active time that the state machine counts, so that a restarted controller continues from it."""

    machine: Machine
    store_thread: StoreThread
    warnings: WarningList
    has_ended: InitVar[bool]
    _saved_seconds: float = field(init=False)

    def __post_init__(self, has_ended: bool) -> None:
        self._saved_seconds = self.machine.active_seconds
        if not has_ended:
            # This warning belongs to an earlier end, after which the run continues.
            self.warnings.withdraw(WarningReason.INACTIVE_TIME_COUNTED, "")

    @property
    def is_due(self) -> bool:
        return self.machine.active_seconds - self._saved_seconds >= SAVE_SECONDS

    async def save(self) -> None:
        """Store the active time if it has changed. Raises StateError."""
        seconds = self.machine.active_seconds
        if seconds != self._saved_seconds:
            self._saved_seconds = seconds
            await self.store_thread.run(lambda store: store.record_active_seconds(seconds))

    async def before_end(self, reason: str) -> None:
        """Store the active time, and warn if inactive time has used up the run's limit. Raises StateError."""
        limit = self.machine.plan.max_duration
        active = self.machine.active_seconds
        was_notably_inactive = limit and active < (1 - _NOTABLE_FRACTION) * limit
        if reason == RunReason.MAX_DURATION_REACHED and was_notably_inactive:
            self.warnings.add(
                WarningReason.INACTIVE_TIME_COUNTED,
                f"the run was only active for {active:.0f} of the {limit:g} seconds of termination.maxDurationSeconds, "
                "which also counts the time in which it was suspended; to continue, replace it by maxActiveSeconds",
            )
        await self.save()
