"""The versions that learners may download: the newest, and earlier ones that running tasks started from.

Earlier versions are rarely requested: after an interrupted download, or after a restart of the controller. So only the
newest IN_MEMORY versions are kept in encoded form, however many versions tasks refer to. Others are read from their
files into mapped files on request. If a version is removed from memory during a download, the download is interrupted
and then resumed.
"""

import asyncio
from collections.abc import Awaitable, Callable, Set
from dataclasses import dataclass, field

from metisfl.spec.protocol import ProtocolSpec
from metisfl.wire.transport import Transport
from metisfl_controller.conductor.versions.held_models import HeldModels
from metisfl_controller.transfers.downloads import GlobalModel

IN_MEMORY = 2
"""Number of versions to keep in encoded form. Each is as large as an encoded model."""


def travelling_models(transport: Transport, protocol: ProtocolSpec) -> int:
    """Return how much memory the downloads need, as a number of models.

    With codec Int4, each version also has a held model. One more is needed while the next held model is computed, and
    up to one more for the differences.
    """
    versions_in_memory = IN_MEMORY if protocol.outlives_versions else 1
    return 2 * versions_in_memory + 2 if transport.holds else versions_in_memory


@dataclass(eq=False)
class ServedVersions:
    """The versions that can be downloaded. `read_back` creates a version from its file, or returns None if it has none.
    It may raise StateError and OSError."""

    read_back: Callable[[int], Awaitable[GlobalModel | None]]
    held: HeldModels | None = None
    """The models that learners hold, with codec Int4."""
    _in_memory: dict[int, GlobalModel] = field(default_factory=dict)
    """The encoded versions by number, with the newest last."""
    _on_disk: dict[int, asyncio.Future[GlobalModel | None]] = field(default_factory=dict)

    @property
    def newest(self) -> GlobalModel | None:
        return next(reversed(self._in_memory.values()), None)

    def add(self, model: GlobalModel) -> None:
        """Add a version that is newer than all others."""
        self._in_memory[model.version] = model

    def keep(self, versions: Set[int]) -> None:
        """Free all versions except `versions`, which are in use and always include the newest one.

        Even of these, only the newest IN_MEMORY stay in memory.
        """
        in_use = [version for version in self._in_memory if version in versions]
        newest_in_use = set(in_use[-IN_MEMORY:])
        for version in self._in_memory.keys() - newest_in_use:
            self.free(version)
        for version in self._on_disk.keys() - versions:
            del self._on_disk[version]
        if self.held is not None:
            self.held.keep(self._in_memory.keys())

    def free(self, version: int) -> None:
        """Remove a version from memory, which interrupts its downloads."""
        self._in_memory.pop(version).retire()

    async def of(self, version: int) -> GlobalModel | None:
        """Return a version, or None if it is not stored. Raises what `read_back` raises."""
        if version in self._in_memory:
            return self._in_memory[version]

        # All callers share one read of the file. A read that fails or finds nothing is tried again by the next call.
        if version not in self._on_disk:
            self._on_disk[version] = asyncio.ensure_future(self.read_back(version))
        reading = self._on_disk[version]
        try:
            model = await asyncio.shield(reading)
        except Exception:
            self._on_disk.pop(version, None)
            raise
        if model is None:
            self._on_disk.pop(version, None)
        return model
