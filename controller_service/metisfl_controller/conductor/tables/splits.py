"""Keeps the split by the position of rows for the stored runs and learners that began with it."""

from metisfl.api.warnings import WarningReason
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.registry import Learner
from metisfl_controller.state.splits import EVERYONE
from metisfl_controller.state.warnings import WarningList

_CONSEQUENCE = (
    "rows are held out by their position; if a site adds, removes or reorders rows, or uses its file in another study, "
    "metrics include rows that the model was trained on"
)


class Splits:
    """Knows which learners of a federation with `spec.table` hold out their rows by position."""

    def __init__(self, store_thread: StoreThread, warnings: WarningList) -> None:
        self._store_thread = store_thread
        self._warnings = warnings
        self._by_position: set[str] = set()

    async def start(self, person: str | None, *, has_ended: bool) -> None:
        """Load the stored splits, and warn if an earlier release began the run. `person` is the table's column of
        persons, which takes precedence. Raises StateError."""
        self._by_position = await self._store_thread.run(lambda store: store.splits.begin())
        if EVERYONE not in self._by_position or has_ended:
            return
        if person is not None:
            message = "this run began without table.person, so the model was trained on rows that are now held out"
            self._warnings.add(WarningReason.SPLIT_CHANGED, message)
        else:
            message = f"an earlier release began this run, so {_CONSEQUENCE}"
            self._warnings.add(WarningReason.SPLIT_BY_POSITION, message)

    def joined(self, learner: Learner) -> None:
        """Warn if the stored run says that a joining learner has trained with the split by position."""
        if learner.id in self._by_position:
            message = f"it first joined with release 0.2, so its {_CONSEQUENCE}"
            self._warnings.add(WarningReason.SPLIT_BY_POSITION, message, learner=learner.id)

    def is_stable(self, learner: Learner) -> bool:
        """Return whether a learner splits its table by the content of the rows, and not by their position."""
        return not {EVERYONE, learner.id} & self._by_position
