"""Access to a run on this machine: to its controller while it runs, and to its stored state at any time."""

from __future__ import annotations

import json
import os
import shlex
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

import click

from metisfl.api.client import ControllerClient, read_token
from metisfl.api.transport import ControllerApiError, HttpTransport, Response, http_client
from metisfl.archive.manifest import HISTORY, MODELS
from metisfl.spec import Federation, SpecError, load_federation
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.results.outcome import folder_argument

if TYPE_CHECKING:
    from metisfl_controller.state.store import Store

_RESPONSE_SECONDS = 30


@dataclass(frozen=True)
class LocalRun:
    """A run that is in progress, was interrupted or has ended. All members raise click.ClickException."""

    folder: RunFolder
    identity: RunIdentity

    def __str__(self) -> str:
        """The folder, as it is written in a command."""
        return shlex.quote(folder_argument(self.folder.root))

    @property
    def federation(self) -> Federation:
        try:
            return load_federation(self.folder.federation)
        except (OSError, SpecError) as error:
            raise click.ClickException(f"{self.folder.federation} cannot be read: {error}") from error

    @property
    def is_running(self) -> bool:
        from metisfl_controller.state.opening import is_in_use

        return is_in_use(self.folder.root)

    @property
    def is_serving(self) -> bool:
        """Whether the controller listens. That of a simulation never does."""
        return self.is_running and self.folder.endpoints.exists()

    @property
    def address(self) -> str:
        """The host and port of the controller's REST API."""
        if not self.is_serving:
            raise click.ClickException(f"the run in {self} has no running controller; see `metisfl status {self}`")
        return str(json.loads(self.folder.endpoints.read_bytes())["http"])

    @contextmanager
    def controller(self) -> Iterator[ControllerClient[Response]]:
        try:
            with http_client(_RESPONSE_SECONDS) as connections:
                transport = HttpTransport(connections, lambda: self.address)
                yield ControllerClient(transport, lambda: read_token(self.folder.token))
        except ControllerApiError as error:
            raise click.ClickException(f"a request to the controller of {self} has failed: {error}") from error

    @contextmanager
    def store(self) -> Iterator[Store]:
        """Open a temporary copy of the run's committed state.

        A copy is needed because opening a Store locks and changes its directory.
        """
        from metisfl_controller.state.records import StateError
        from metisfl_controller.state.store import Store

        running = self.is_running
        try:
            with TemporaryDirectory(prefix=".metisfl-", dir=self.folder.root if running else None) as copy:
                self._copy_state(Path(copy), running=running)
                with closing(Store(Path(copy), self.identity.uid, self.identity.federation, adopt=True)) as store:
                    store.best_by = self.federation.spec.best
                    yield store
        except (StateError, sqlite3.Error) as error:
            raise click.ClickException(f"the run in {self}: {error}") from error

    def _copy_state(self, target: Path, *, running: bool) -> None:
        """Copy the run's history database into `target`, and link its model files there."""
        if not self.folder.history.exists():
            return
        (target / MODELS).mkdir()
        with (
            closing(sqlite3.connect(self.folder.history)) as history,
            closing(sqlite3.connect(target / HISTORY)) as copy,
        ):
            # During this read transaction, a controller commits no version. Hard links keep the files afterwards.
            history.execute("BEGIN")
            history.execute("SELECT count(*) FROM sqlite_master").fetchall()
            history.backup(copy)
            link = os.link if running else os.symlink
            for file in self.folder.versions.glob("*.safetensors"):
                with suppress(FileNotFoundError):  # The controller has just removed an old version.
                    link(file, target / MODELS / file.name)
