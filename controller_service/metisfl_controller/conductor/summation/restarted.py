"""Sums readable updates in rounds whose attempts each begin a new sum."""

from __future__ import annotations

from metisfl_controller.conductor.summation.clear import ClearSummation
from metisfl_controller.conductor.versions import Versions


class RestartedSummation(ClearSummation):
    """Implements `Summation` for `RestartedTraining`."""

    def __init__(self, versions: Versions) -> None:
        self._versions = versions

    async def begin(self) -> None:
        # Updates that an abandoned attempt had accepted are not in any version.
        self._versions.accepted.clear()
