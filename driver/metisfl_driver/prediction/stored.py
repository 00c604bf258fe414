"""Finds the result of a run, and the code that made it, in a run's folder, in an archive, or beside a model's file."""

from __future__ import annotations

import shlex
import sqlite3
import tarfile
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Literal, TypeAlias

from metisfl.api.analyses import AnalysesDocument, AnalysisResult
from metisfl.api.statistics import StatisticsDocument
from metisfl.archive import ArchiveError, Manifest, unpack
from metisfl.archive.history import stored_code, stored_statistics
from metisfl.archive.manifest import HISTORY
from metisfl.archive.reading import read_results
from metisfl.display.rows import partial_coverage
from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.files import is_encrypted
from metisfl.encryption.keys import ModelKey, ModelKeyError
from metisfl.host.downloads import DownloadError
from metisfl.result import is_untrained
from metisfl.sites.outcome import BEST_FILE, CODE_FILE, MODEL_FILE, OUTCOME_FILE
from metisfl.spec import SpecError, load_federation
from metisfl.spec.best import BestSpec
from metisfl.user_code.kept_code import CodeCopy, CodeFiles, CodeHistory
from metisfl.wire.model_files import PERSONAL_FILE, PUBLISHED_FOLDER, find_model, read_version
from metisfl_controller.state.database import temporary_copy
from metisfl_controller.state.records import StateError
from metisfl_driver.local.definition import Definition, DefinitionError
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.origin import Origin
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError
from metisfl_driver.local.results.record import RunRecord, SummaryError, read_record
from metisfl_driver.local.results.stored_versions import NoSuchVersionError, save_version
from metisfl_driver.prediction import PredictionError

Choice: TypeAlias = Literal["result", "final", "best"]


@dataclass(frozen=True)
class Provenance:
    """What is known about the making of a model or of the results of analyses."""

    folder: RunFolder | None = None
    """The folder of the run, if the result is in one."""

    version: int | None = None
    history: CodeHistory = field(default_factory=CodeHistory)
    record: RunRecord | None = None
    statistics: StatisticsDocument | None = None
    held_out_metrics: Mapping[str, float] = field(default_factory=dict)
    """The metrics of this version on the learners' held-out examples."""

    coverage: str = ""
    """How many held-out examples these metrics cover, in words, if the run's record shows that they lack some."""

    @classmethod
    def of_model(cls, file: Path) -> Provenance:
        """Return what the run around a model's file knows about it. Raises PredictionError."""
        try:
            version = read_version(file)
        except (OSError, ValueError) as error:
            raise PredictionError(str(error)) from error
        folder = _folder_around(file.absolute())
        if folder is None:
            return cls()
        known = cls.of_run(folder)
        # A file that includes frozen or personal tensors does not state its version.
        if version is None and known.record is not None:
            document = known.record.document
            described = document.best if file.name == folder.best.name else document.global_model
            version = described.version if described else None
        models = known.record.models if known.record else ()
        metrics = next((model.metrics for model in models if model.version == version), ())
        values = {metric.name: metric.value for metric in metrics}
        remarks = partial_coverage(known.record.document, metrics).values() if known.record else ()
        return replace(known, version=version, held_out_metrics=values, coverage=" or ".join(dict.fromkeys(remarks)))

    @classmethod
    def of_run(cls, folder: RunFolder) -> Provenance:
        """Read the summary and the copies of the code in a run's folder. Raises PredictionError."""
        record = None
        with suppress(SummaryError):  # A run that goes on, or was interrupted, has none.
            record = read_record(folder.summary)
        return cls(
            folder=folder,
            history=_code_in_folder(folder),
            record=record,
            statistics=record.statistics if record else None,
        )

    @property
    def copy(self) -> CodeCopy | None:
        return self.history.copy_of(self.version)

    @property
    def is_untrained(self) -> bool:
        """Whether the run's summary shows that this version is untrained. Files of release 0.7.0 do not say so."""
        if self.record is None or self.version != 0:
            return False
        initial = self.record.federation.spec.initial_model
        return is_untrained(0, initial_model_is_given=bool(initial.file or initial.url or initial.federation))

    @property
    def entrypoint(self) -> str | None:
        """The learners' class, if the result is in the folder of a run. Raises PredictionError."""
        if self.copy is not None:
            return self.copy.entrypoint
        if self.folder is None or not self.folder.federation.is_file():
            return None
        return _settings_in(self.folder).entrypoint

    @property
    def project(self) -> Path | None:
        """The project from which the run was started on this machine, if it still exists."""
        with suppress(RunFolderError):
            origin = Origin.read(self.folder) if self.folder else None
            if origin is not None and origin.project.is_dir():
                return origin.project
        return None


@dataclass(frozen=True)
class StoredResult:
    """A trained model or the results of analyses, with the settings that made them."""

    name: str
    """What messages call the result."""

    provenance: Provenance
    settings: CodeCopy
    project: Path
    """The folder with today's code."""

    model: Path | None = None
    analyses: Mapping[str, AnalysisResult] = field(default_factory=dict)


@contextmanager
def open_result(
    path: Path, project: Path | None, key_file: Path | None, version: Choice = "result"
) -> Iterator[StoredResult]:
    """Yield the result in a run's folder, in an archive or in a model's file. Raises PredictionError.

    `project` is a folder or its Federation file. `version` chooses among the models of an archive.
    """
    if not path.exists():
        raise PredictionError(f"{path} does not exist; name the output folder of a run, an archive or a model's file")
    if project is not None and not project.exists():
        raise PredictionError(f"{project} is not a folder; name the folder of the project")
    with TemporaryDirectory(prefix="metisfl-") as scratch:
        try:
            if path.is_file() and tarfile.is_tarfile(path):
                result = _result_in_archive(path, Path(scratch), project or Path.cwd(), key_file, version)
            else:
                result = _result_in_files(path, project)
        except OSError as error:
            raise PredictionError(f"{error.filename or path} cannot be read: {error.strerror or error}") from error
        except (EncryptionError, ModelKeyError) as error:
            raise PredictionError(str(error)) from None
        yield replace(result, project=result.project.parent) if result.project.is_file() else result


def _result_in_files(path: Path, project: Path | None) -> StoredResult:
    folder = RunFolder.existing(path.absolute())
    model = None
    analyses: Mapping[str, AnalysisResult] = {}
    if folder.results.is_file() and not folder.model.exists():
        provenance = Provenance.of_run(folder)
        try:
            analyses = AnalysesDocument.model_validate_json(folder.results.read_bytes()).root
        except ValueError as error:
            raise PredictionError(f"{folder.results} is damaged, or is of a newer release") from error
    else:
        try:
            personal = path / PERSONAL_FILE  # Only this file of a site has all tensors.
            model = personal if personal.is_file() else find_model(path)
        except FileNotFoundError as error:
            if folder.history.is_file():
                raise PredictionError(
                    f"the run in {path} is not complete, and has saved no model. To use its result so far, save an "
                    f"archive with `metisfl export {shlex.quote(str(folder.root))} -o run.tar`, and name that instead"
                ) from error
            raise PredictionError(str(error)) from error
        provenance = Provenance.of_model(model)
    project = project or provenance.project or Path.cwd()
    settings = provenance.copy or _settings_without_copy(path, provenance.folder, project)
    return StoredResult(str(model or path), provenance, settings, project, model, analyses)


def _result_in_archive(
    archive: Path, scratch: Path, project: Path, key_file: Path | None, choice: Choice
) -> StoredResult:
    try:
        with archive.open("rb") as file:
            manifest = unpack(file, scratch)
        history = stored_code(scratch / HISTORY)
        latest = history.latest or _settings_without_copy(archive, None, project)
        statistics = stored_statistics(scratch / HISTORY)
        known = Provenance(
            history=history, statistics=StatisticsDocument.model_validate_json(statistics) if statistics else None
        )
        if manifest.version is None:
            analyses, _ = read_results(archive)
            return StoredResult(str(archive), known, latest, project, analyses=analyses.root)
        model = scratch / "result.safetensors"
        version, metrics = _save_version(scratch, manifest, latest.best, choice, model, key_file)
    except NoSuchVersionError as error:
        raise PredictionError(f"{archive}: {error}") from error
    except (ArchiveError, StateError, DownloadError, sqlite3.Error, ValueError) as error:
        raise PredictionError(f"{archive} is not a usable archive: {error}") from error
    if is_encrypted(model):
        raise PredictionError(f"the models in {archive} are encrypted; name the model key with --key")
    provenance = replace(known, version=version, held_out_metrics=metrics)
    settings = provenance.copy or latest
    return StoredResult(f"version {version} in {archive}", provenance, settings, project, model)


def _save_version(
    state: Path, manifest: Manifest, best_by: BestSpec | None, choice: Choice, target: Path, key_file: Path | None
) -> tuple[int, dict[str, float]]:
    """Save a version in an unpacked archive with all of its tensors, and return its number and its metrics."""
    from metisfl_controller.state.store import Store  # Only archives need it, and it takes long to import.

    key = ModelKey.read(key_file) if key_file else None
    with closing(Store(state, manifest.uid, manifest.federation)) as store:
        store.best_by = best_by
        version, _ = save_version(store, None if choice == "final" else choice, target, key)
        return version, {name: mean.value for name, mean in store.history.metrics().get(version, {}).items()}


def _folder_around(file: Path) -> RunFolder | None:
    """Return the folder of the run that has written a model's file, or None if the file was put there by others."""
    # A confined learner can write anything into the published folder of its state directory.
    is_learners_own = file.parent.name == PUBLISHED_FOLDER and (file.parent.parent / OUTCOME_FILE).exists()
    if (
        file.name in (MODEL_FILE, BEST_FILE, PERSONAL_FILE)
        and file.with_name(CODE_FILE).is_file()
        and not is_learners_own
    ):
        return RunFolder.existing(file.parent)
    for root in file.parents[:4]:
        folder = RunFolder.existing(root)
        is_own = file in (folder.model, folder.best) or file.parent == folder.versions
        is_personal = file.name == PERSONAL_FILE and file.is_relative_to(folder.learner_states)
        if (is_own or is_personal) and (folder.summary.is_file() or RunIdentity.of(root)):
            return folder
    return None


def _code_in_folder(folder: RunFolder) -> CodeHistory:
    file = folder.history if folder.history.is_file() else folder.kept_code
    try:
        if file == folder.history:
            with closing(temporary_copy(folder.root)) as history:
                return CodeHistory.read(history)
        return CodeHistory.model_validate_json(file.read_bytes()) if file.exists() else CodeHistory()
    except (OSError, sqlite3.Error, ValueError) as error:
        raise PredictionError(f"{file} cannot be read, and has the run's code: {error}") from error


def _settings_in(folder: RunFolder) -> CodeCopy:
    try:
        return CodeCopy.of(load_federation(folder.federation).spec, CodeFiles())
    except SpecError as error:
        raise PredictionError(f"{folder.federation} cannot be read: {error}") from error


def _settings_without_copy(path: Path, folder: RunFolder | None, project: Path) -> CodeCopy:
    """Return the settings of the Federation that a run's folder has, or else those of the project."""
    if folder is not None and folder.federation.is_file():
        return _settings_in(folder)
    try:
        return CodeCopy.of(Definition.read(project, to_train=False).federation.spec, CodeFiles())
    except DefinitionError as error:
        raise PredictionError(
            f"{path} has no copy of its code and settings, so name the folder of its project with --project ({error})"
        ) from error
