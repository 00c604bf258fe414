"""Counts the work of clients, and keeps the counts for a resumed simulation."""

import json
import time
from collections.abc import Iterable
from pathlib import Path

import numpy as np

from metisfl.host.files import renaming
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_simulation.summary import Counts


class Tally:
    """The counts of a simulation. It continues from the file in the run's folder, if there is one. Raises OSError."""

    def __init__(self, folder: RunFolder, clients: int) -> None:
        self._file = folder.simulation / "tally.npz"
        self.counts = Counts()
        self.chosen = np.zeros(clients, np.bool_)
        """Whether each client has had a training task."""
        # Whole seconds, so that rounding does not depend on when a simulation is started.
        self.epoch = float(int(time.time()))
        self.version = 0
        """The newest version whose tasks are counted as used."""
        self._delivered: dict[str, float] = {}
        """The duration of uploaded tasks that are in no version yet."""
        if self._file.exists():
            with np.load(self._file) as stored:
                self.counts = Counts.model_validate_json(stored["counts"].item())
                self.chosen = np.unpackbits(stored["chosen"], count=clients).view(np.bool_)
                self.epoch = float(stored["epoch"])
                self.version = int(stored["version"])
                self._delivered = json.loads(stored["delivered"].item())

    def worked(self, client: int, seconds: float) -> None:
        """Count a training task that has ended, for whatever reason."""
        self.chosen[client] = True
        self.counts.tasks += 1
        self.counts.work_seconds += seconds

    def delivered(self, task: str, seconds: float) -> None:
        """Record a task's duration. Call this before the upload, so that an interrupt cannot come between the two."""
        self._delivered[task] = seconds

    def refused(self, task: str) -> None:
        self._delivered.pop(task, None)

    def committed(self, version: int, tasks: Iterable[str] | None) -> None:
        """Count the tasks of a version as used. `tasks` is None if participants are secret; then all delivered are."""
        self.version = version
        if tasks is None:
            tasks = list(self._delivered)
        for task in tasks:
            self.counts.used_tasks += 1
            self.counts.used_seconds += self._delivered.pop(task, 0.0)

    def forget_uncommitted(self) -> None:
        """Forget the delivered tasks, because the controller has no uploads after a restart."""
        self._delivered.clear()

    def save(self) -> None:
        """Write the counts to the run's folder. Raises OSError."""
        unfinished: Path = self._file.with_name("unfinished.npz")
        with renaming(unfinished, self._file):
            np.savez(
                unfinished,
                counts=self.counts.model_dump_json(),
                chosen=np.packbits(self.chosen),
                epoch=self.epoch,
                version=self.version,
                delivered=json.dumps(self._delivered),
            )
