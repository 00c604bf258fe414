"""A run in a file: an archive of `metisfl export`, or the results of its analyses."""

import json
import sqlite3
from codecs import BOM_UTF8
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from metisfl.api.analyses import AnalysesDocument
from metisfl.api.statistics import StatisticsDocument
from metisfl.archive import ArchiveError, Manifest, unpack
from metisfl.archive.history import stored_code, stored_results, stored_statistics
from metisfl.archive.manifest import HISTORY
from metisfl.encryption.keys import ModelKey
from metisfl.faults import RunFaults
from metisfl.host.progress import Progress, ReportingReader, unreported
from metisfl.user_code.kept_code import CodeHistory
from metisfl.wire.model_choice import WantedModel
from metisfl_controller.state.faults import stored_faults
from metisfl_controller.state.records import StateError
from metisfl_driver.runs import RunAccessError
from metisfl_driver.runs.interface import Run
from metisfl_driver.runs.stored import StoredRun

if TYPE_CHECKING:
    from metisfl_controller.state.store import Store


class ResultsFile(Run):
    """A results.json."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def __str__(self) -> str:
        return str(self._path)

    def analyses(self) -> tuple[AnalysesDocument, list[str]]:
        try:
            return AnalysesDocument.model_validate_json(self._path.read_bytes().removeprefix(BOM_UTF8)), []
        except OSError as error:
            raise RunAccessError(f"{self} cannot be read: {error.strerror or error}") from error
        except ValueError as error:
            raise RunAccessError(f"{self} is damaged, or has no results of this or an earlier release") from error


class ArchiveRun(StoredRun):
    """An archive, which is checked and unpacked into a temporary folder until it is closed."""

    def __init__(self, path: Path, progress: Progress = unreported) -> None:
        super().__init__(progress)
        self._path = path
        self._code: CodeHistory | None = None
        with ExitStack() as stack, self._reading():
            self._state = Path(stack.enter_context(TemporaryDirectory(prefix="metisfl-")))
            with path.open("rb") as file:
                source = ReportingReader(file, "unpacking the archive", progress)
                self.manifest: Manifest = unpack(source, self._state, durable=False)
            self._temporary = stack.pop_all()

    def __str__(self) -> str:
        return str(self._path)

    def close(self) -> None:
        self._temporary.close()

    def statistics(self) -> StatisticsDocument:
        with self._reading():
            stored = stored_statistics(self._state / HISTORY)
            return StatisticsDocument.model_validate_json(stored) if stored else super().statistics()

    def analyses(self) -> tuple[AnalysesDocument, list[str]]:
        with self._reading():
            stored = stored_results(self._state / HISTORY)
            results = {name: json.loads(result) for name, result in stored.items() if result is not None}
            return AnalysesDocument.model_validate(results), list(stored)

    def faults(self) -> RunFaults:
        with self._reading():
            return stored_faults(self._state)

    def code(self) -> CodeHistory:
        if self._code is None:
            with self._reading():
                self._code = stored_code(self._state / HISTORY)
        return self._code

    def save_model(self, wanted: WantedModel, target: Path, key: ModelKey | None) -> int:
        if wanted.version in ("result", "best") and self.code().latest is None:
            advice = "choose a version with --version final, or by its number"
            raise RunAccessError(f"{self} has no copy of its settings, which say what is best; {advice}")
        return super().save_model(wanted, target, key)

    @contextmanager
    def store(self) -> Iterator[Store]:
        from metisfl_controller.state.store import Store  # It takes long to import.

        settings = self.code().latest
        try:
            with closing(Store(self._state, self.manifest.uid, self.manifest.federation)) as store:
                store.best_by = settings.best if settings else None
                yield store
        except (StateError, sqlite3.Error, ValueError) as error:
            raise RunAccessError(f"{self} is not a usable archive: {error}") from error

    @contextmanager
    def _reading(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise RunAccessError(f"{self} cannot be read: {error.strerror or error}") from error
        except (ArchiveError, sqlite3.Error, ValueError) as error:
            raise RunAccessError(f"{self} is not a usable archive: {error}") from error
