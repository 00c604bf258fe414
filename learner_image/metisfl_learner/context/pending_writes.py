"""The writes of large state that a learner's process does between tasks, and before it ends."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol


class HeldState(Protocol):
    """State that stays in memory between tasks."""

    @property
    def is_unsaved(self) -> bool:
        """Whether something would be lost if the process ended now."""

    def write(self) -> None:
        """Write the state, unless it is on disk."""

    def drop(self) -> None:
        """Free the state's memory."""


@dataclass
class PendingWrites:
    """The states that a learner holds in memory.

    They are only written in the learner's thread, so no training can change them meanwhile.
    """

    defer: Callable[[Callable[[], None]], None]
    """Has the learner's thread call a function once its current call has returned."""
    is_writing: bool = False
    last_round: int = 0
    """The last committed round, once the federation has ended. No round up to it is repeated."""
    _states: dict[str, HeldState] = field(default_factory=dict, init=False)

    def add(self, name: str, state: HeldState) -> None:
        """Register a state. It continues an earlier one of the same name, which is therefore written now."""
        if (earlier := self._states.get(name)) is not None:
            earlier.write()
            earlier.drop()
        self._states[name] = state

    @property
    def has_unsaved(self) -> bool:
        return any(state.is_unsaved for state in list(self._states.values()))

    def finish(self) -> None:
        """Write and free all states, because their learner gets no further task."""
        for state in self._states.values():
            state.write()
            state.drop()
        self._states.clear()
