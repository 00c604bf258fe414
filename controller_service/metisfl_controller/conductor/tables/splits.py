"""Decides whether a learner splits its table by the content of its rows, or by their position as release 0.2 did."""

from __future__ import annotations

from metisfl.api.warnings import WarningReason
from metisfl_controller.conductor.background import Background
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.registry import Learner
from metisfl_controller.state.splits import EVERYONE

_CONSEQUENCE = (
    "rows are held out by their position; if a site adds, removes or reorders rows, or shares its file with another "
    "release, metrics include rows that the model was trained on"
)


class Splits:
    """Knows which learners of a federation with `spec.table` hold out their rows by position."""

    def __init__(self, committed: CommittedState, background: Background) -> None:
        self._committed = committed
        self._background = background
        self._by_position: set[str] = set()

    async def start(self, person: str | None) -> None:
        """Load the stored splits, and warn if an earlier release began the run. `person` is the table's column of
        persons, which takes precedence. Raises StateError."""
        self._by_position = await self._committed.in_store(self._committed.store.splits.begin)
        if EVERYONE not in self._by_position or self._committed.outcome is not None:
            return
        if person is not None:
            message = "this run began without table.person, so the model was trained on rows that are now held out"
            self._committed.warnings.add(WarningReason.SPLIT_CHANGED, message)
        else:
            message = f"an earlier release began this run, so {_CONSEQUENCE}"
            self._committed.warnings.add(WarningReason.SPLIT_BY_POSITION, message)

    def joined(self, learner: Learner) -> None:
        """Record and warn that a joining learner of an earlier release splits its rows by position.

        The learner keeps that split even after it has been upgraded.
        """
        if learner.stable_split or {EVERYONE, learner.id} & self._by_position:
            return
        self._by_position.add(learner.id)
        message = f"it has joined with an earlier release, so its {_CONSEQUENCE}"
        self._committed.warnings.add(WarningReason.SPLIT_BY_POSITION, message, learner=learner.id)
        self._background.start(self._committed.in_store(lambda: self._committed.store.splits.add(learner.id)))

    def is_stable(self, learner: Learner) -> bool:
        """Return whether a learner splits its table by the content of the rows, and not by their position."""
        return not {EVERYONE, learner.id} & self._by_position
