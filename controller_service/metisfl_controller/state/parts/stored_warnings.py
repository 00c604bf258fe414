"""The federation's warnings, as a list that loads and stores itself."""

from collections.abc import Sequence

from metisfl.api.warnings import WarningReason
from metisfl.logs import ContextLogger
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.sources import CodeRevision
from metisfl_controller.state.warnings import WarningList


class StoredWarnings(WarningList):
    """Warnings that are stored with the next round, or by `save`. Code that only warns takes a `WarningList`."""

    def __init__(self, store_thread: StoreThread, log: ContextLogger) -> None:
        super().__init__(log)
        self._store_thread = store_thread

    @property
    def unknown_privacy(self) -> str:
        """Why more privacy may have been spent than is recorded; empty if the record is complete."""
        warning = self.get(WarningReason.EARLIER_PRIVACY_UNKNOWN, "")
        return "" if warning is None else warning.message

    async def load(self, changed_fields: Sequence[str]) -> None:
        """Load the warnings of earlier controllers, and add those about changed settings and changed code."""
        self.restore(await self._store_thread.read(HistoryReader.warnings))
        if changed_fields:
            self.add(WarningReason.SETTINGS_CHANGED, "; ".join(changed_fields))
            await self.save()
        self._warn_of_changed_code(await self._store_thread.read(HistoryReader.sources))

    async def save(self) -> None:
        """Store changed warnings now, and not with the next round."""
        if (warnings := self.unsaved()) is not None:
            await self._store_thread.run(lambda store: store.record_warnings(warnings))

    def _warn_of_changed_code(self, sources: list[CodeRevision]) -> None:
        """Warn if the run has used more than one revision of the learners' code, and otherwise withdraw the warning."""
        known_sources = [source for source in sources if source.sha256]
        if len(known_sources) < 2:
            self.withdraw(WarningReason.CODE_CHANGED, "")
            return
        revisions = ", ".join(f"{source.sha256[:10]} from round {source.first_round}" for source in known_sources)
        self.add(WarningReason.CODE_CHANGED, f"the learners' code has changed during the run: {revisions}")
