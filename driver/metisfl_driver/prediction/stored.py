"""Finds the result of a run, and the code that made it, in a run's folder, in an archive, or beside a model's file."""

import shlex
import sys
import tarfile
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING

from metisfl.api.analyses import AnalysisResult
from metisfl.api.statistics import StatisticsDocument
from metisfl.archive import ArchiveError
from metisfl.archive.history import stored_statistics
from metisfl.archive.manifest import HISTORY
from metisfl.display.formatting import size
from metisfl.display.rows import coverage_of, partial_coverage
from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.files import is_encrypted
from metisfl.encryption.keys import ModelKey, ModelKeyError
from metisfl.faults import Fault, RunFaults, check
from metisfl.host.downloads import DownloadError
from metisfl.host.progress import Progress, is_large, unreported
from metisfl.launcher.parent import temporary_folder
from metisfl.result import is_untrained
from metisfl.sites.outcome import (
    BEST_FILE,
    CODE_FILE,
    CONFINEMENT_FILE,
    FINAL_FILE,
    MODEL_FILE,
    OUTCOME_FILE,
    PYTHON_FILE,
)
from metisfl.spec import SpecError, load_federation
from metisfl.user_code.kept_code import CodeCopy, CodeFiles, CodeHistory
from metisfl.wire.model_choice import RESULT, ModelChoiceError, WantedModel
from metisfl.wire.model_files import (
    GLOBAL_BESIDE_NAMED,
    NAMED_FOLDER,
    PERSONAL_FILE,
    PUBLISHED_FOLDER,
    chosen_model,
    find_version,
    is_beside_named_models,
    read_model_name,
    read_version,
)
from metisfl_driver.local.definition import Definition, DefinitionError
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.origin import Origin
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError
from metisfl_driver.local.results.record import RunRecord
from metisfl_driver.prediction import Notify, PredictionError
from metisfl_driver.runs import NoStatisticsError, RunAccessError
from metisfl_driver.runs.files import ArchiveRun, ResultsFile
from metisfl_driver.runs.folder import FolderRun
from metisfl_driver.runs.stored import StoredRun

if TYPE_CHECKING:
    from metisfl_controller.state.store import Store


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
    """How many held-out examples these metrics cover, in words, if they lack some."""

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
            described = document.best if file.name == BEST_FILE else document.global_model
            version = described.version if described else None
            if file.name == MODEL_FILE and folder.final.exists():
                version = document.result_version
        models = known.record.models if known.record else ()
        metrics = next((model.metrics for model in models if model.version == version and not model.named_models), ())
        values = {metric.name: metric.value for metric in metrics}
        coverage = partial_coverage(known.record.document, metrics) if known.record else {}
        return known.of_version(version, values, coverage)

    def of_version(self, version: int | None, metrics: Mapping[str, float], coverage: Mapping[str, str]) -> Provenance:
        remarks = " or ".join(dict.fromkeys(coverage.values()))
        return replace(self, version=version, held_out_metrics=metrics, coverage=remarks)

    @classmethod
    def of_run(cls, folder: RunFolder) -> Provenance:
        """Read the summary and the copies of the code in a run's folder. Raises PredictionError."""
        run = FolderRun(folder.root)
        record = run.record()
        try:
            return cls(folder, history=run.code(), record=record, statistics=record.statistics if record else None)
        except RunAccessError as error:
            raise PredictionError(str(error)) from error

    @property
    def copy(self) -> CodeCopy | None:
        return self.history.copy_of(self.version)

    def faults(self) -> RunFaults:
        """Read the faults of the run in whose folder the result is. Raises PredictionError."""
        try:
            return FolderRun(self.folder.root).faults() if self.folder else RunFaults()
        except RunAccessError as error:
            raise PredictionError(str(error)) from error

    @property
    def precedes_result(self) -> bool:
        """Whether the run's summary shows that this version is older than the run's result."""
        result = self.record.document.result_version if self.record else None
        return self.version is not None and result is not None and self.version < result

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
    def python(self) -> Path | None:
        """The interpreter of the environment in which a site has trained, if the study has named one."""
        # A folder that confined code can write is not a run's, so that code cannot choose a program.
        if self.folder is None or not (file := self.folder.root / PYTHON_FILE).is_file():
            return None
        return Path(file.read_text(encoding="utf-8-sig", errors="replace").strip())

    def note_other_python(self, notify: Notify) -> None:
        """Say so if this process, which is about to run the model's code, is not in the model's environment."""
        if self.python is not None and self.python.parent != Path(sys.executable).parent:
            notify(f"note: the model was trained with {self.python}, but its code now runs with {sys.executable}")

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
    is_chosen_by_name: bool = False
    """Whether the user has said which of a version's models this is."""

    fault_warnings: Sequence[str] = ()
    """The lines about the run's faults, which whoever uses the result must show."""

    @property
    def full_name(self) -> str:
        """`name`, and which named model this is, if the file says so."""
        with suppress(OSError, ValueError):  # Reading the weights reports a damaged file.
            if self.model and (model_name := read_model_name(self.model)):
                return f"{self.name} (the named model {model_name!r})"
        return self.name


def note_large_model(result: StoredResult, notify: Notify) -> None:
    """Say that the result's model is about to be loaded, if it is large enough for that to take a while."""
    with suppress(OSError):  # Reading the weights reports a missing file.
        if result.model and is_large(nbytes := result.model.stat().st_size):
            notify(f"loading the model, {size(nbytes)}")


def warn_of_global_model(name: str, model: Path, notify: Notify) -> None:
    """Warn if a file that was not chosen as the global model is that of a version with named models. Raises OSError."""
    with model.open("rb") as file:
        if is_beside_named_models(file):
            notify(f"warning: {name} {GLOBAL_BESIDE_NAMED}")


@contextmanager
def open_result(
    path: Path,
    project: Path | None,
    key_file: Path | None,
    wanted: WantedModel = RESULT,
    progress: Progress = unreported,
    accept: Collection[str] = (),
) -> Iterator[StoredResult]:
    """Yield the result in a run's folder, in an archive or in a model's file. Raises PredictionError.

    `project` is a folder or its Federation file. The wanted version only counts for an archive, and for a run that has
    not ended. A model that has diverged is refused, unless `accept` has that fault.
    """
    if not path.exists():
        raise PredictionError(f"{path} does not exist; name the output folder of a run, an archive or a model's file")
    if project is not None and not project.exists():
        raise PredictionError(f"{project} is not a folder; name the folder of the project")
    with ExitStack() as stack:
        try:
            if path.is_file() and tarfile.is_tarfile(path):
                with closing(ArchiveRun(path, progress)) as archive:
                    result = _result_in_archive(archive, project or Path.cwd(), key_file, wanted, stack)
                    faults = archive.faults()
            elif is_unfinished(path):
                result = _result_so_far(FolderRun(path, progress), path, project, key_file, wanted, stack)
                faults = result.provenance.faults()
            else:
                result = _result_in_files(path, project, wanted.name)
                faults = result.provenance.faults()
        except OSError as error:
            raise PredictionError(f"{error.filename or path} cannot be read: {error.strerror or error}") from error
        except (RunAccessError, RunFolderError, ArchiveError, ModelChoiceError) as error:
            raise PredictionError(str(error)) from error
        except DownloadError as error:
            raise PredictionError(f"the model in {path} is damaged: {error}") from error
        except (EncryptionError, ModelKeyError) as error:
            raise PredictionError(str(error)) from None
        _refuse_diverged(result, faults, accept)
        result = replace(result, is_chosen_by_name=wanted.name is not None, fault_warnings=faults.warnings)
        yield replace(result, project=result.project.parent) if result.project.is_file() else result


def _refuse_diverged(result: StoredResult, faults: RunFaults, accept: Collection[str]) -> None:
    """Raise PredictionError if the run has failed because this model has diverged, and the user has not accepted it."""
    fault = faults.stopped_by
    if fault is not Fault.MODEL_DIVERGED or result.provenance.precedes_result:
        return
    problem = f"{result.name} is probably unusable, because its loss is not finite or has more than doubled in the run"
    if stop := check(fault, problem, accept, accept_with=f'add --accept {fault}, or in Python accept=["{fault}"]'):
        raise PredictionError(stop.message)


def is_unfinished(path: Path) -> bool:
    """Return whether a path is the folder of a run whose result is only in its state. Raises PredictionError."""
    # Code from a site's folder must not escape its confinement by means of a state that it has written itself.
    is_sites_own = _is_learners_own(path.absolute()) or (path / CONFINEMENT_FILE).exists()
    try:
        return path.is_dir() and not is_sites_own and FolderRun(path).has_unsaved_models()
    except RunAccessError as error:
        raise PredictionError(str(error)) from error


def _result_in_files(path: Path, project: Path | None, name: str | None) -> StoredResult:
    folder = RunFolder.existing(path.absolute())
    model = None
    analyses: Mapping[str, AnalysisResult] = {}
    if folder.results.is_file() and not folder.model.exists():
        provenance = Provenance.of_run(folder)
        analyses = ResultsFile(folder.results).analyses()[0].root
    else:
        try:
            personal = path / PERSONAL_FILE  # Only this file of a site has all tensors.
            model = chosen_model(path, personal if personal.is_file() else find_version(path), name)
        except FileNotFoundError as error:
            if folder.history.is_file() and not folder.summary.exists():
                raise PredictionError(
                    f"the run in {path} is not complete, and has saved no model. To use its results so far, save an "
                    f"archive with `metisfl export {shlex.quote(str(folder.root))} -o run.tar`, and name that instead"
                ) from error
            raise PredictionError(str(error)) from error
        provenance = Provenance.of_model(model)
    project = project or provenance.project or Path.cwd()
    settings = provenance.copy or _settings_without_copy(path, provenance.folder, project)
    return StoredResult(str(model or path), provenance, settings, project, model, analyses)


def _result_so_far(
    run: FolderRun, path: Path, project: Path | None, key_file: Path | None, wanted: WantedModel, stack: ExitStack
) -> StoredResult:
    """Return the result of a run that was interrupted or goes on."""
    known = Provenance.of_run(run.folder)
    if key_file is None and run.encrypts_models:
        origin = Origin.read(run.folder)
        key_file = origin.key_file if origin and origin.key_file else run.folder.model_key
        key_file = key_file if key_file.exists() else None
    with run.store() as store:
        model, provenance = _save_version(run, store, known, wanted, key_file, stack)
        best = store.best()
        statistics = stored_statistics(store.directory / HISTORY)
    if statistics:
        provenance = replace(provenance, statistics=StatisticsDocument.model_validate_json(statistics))
    kind = "best" if best and best.version == provenance.version else "newest"
    name = f"version {provenance.version} in {path} (the {kind} so far of a run that is not complete)"
    project = project or provenance.project or Path.cwd()
    return StoredResult(name, provenance, provenance.copy or _settings_in(run.folder), project, model)


def _result_in_archive(
    run: ArchiveRun, project: Path, key_file: Path | None, wanted: WantedModel, stack: ExitStack
) -> StoredResult:
    known = Provenance(history=run.code())
    latest = known.history.latest or _settings_without_copy(Path(str(run)), None, project)
    with suppress(NoStatisticsError):
        known = replace(known, statistics=run.statistics())
    if run.manifest.version is None:
        return StoredResult(str(run), known, latest, project, analyses=run.analyses()[0].root)
    with run.store() as store:
        store.best_by = latest.best
        model, provenance = _save_version(run, store, known, wanted, key_file, stack)
    return StoredResult(f"version {provenance.version} in {run}", provenance, provenance.copy or latest, project, model)


def _save_version(
    run: StoredRun, store: Store, known: Provenance, wanted: WantedModel, key_file: Path | None, stack: ExitStack
) -> tuple[Path, Provenance]:
    """Save a version in a file that lasts until `stack` is closed. Returns the file, and what is known about it."""
    model = stack.enter_context(temporary_folder("metisfl-")) / "result.safetensors"
    key = ModelKey.read(key_file) if key_file else None
    version = run.save_from(store, wanted, model, key)
    if is_encrypted(model):
        raise PredictionError(f"the models in {run} are encrypted; name the model key with --key")
    # The metrics of a version with named models describe no single one of them.
    means = {} if store.named_models.of(version) else store.history.metrics().get(version, {})
    coverage = coverage_of({name: mean.examples for name, mean in means.items()}, store.history.held_out_examples())
    return model, known.of_version(version, {name: mean.value for name, mean in means.items()}, coverage)


def _is_learners_own(folder: Path) -> bool:
    """Return whether this is the published folder of a learner's state, into which confined code can write anything."""
    return folder.name == PUBLISHED_FOLDER and (folder.parent / OUTCOME_FILE).exists()


def _folder_around(file: Path) -> RunFolder | None:
    """Return the folder of the run that has written a model's file, or None if the file was put there by others."""
    if file.parent.parent.name == NAMED_FOLDER:
        return _folder_around(file.parents[2] / file.name)
    has_code = file.name in (MODEL_FILE, BEST_FILE, FINAL_FILE, PERSONAL_FILE) and file.with_name(CODE_FILE).is_file()
    if has_code and not _is_learners_own(file.parent):
        return RunFolder.existing(file.parent)
    for root in file.parents[:4]:
        folder = RunFolder.existing(root)
        is_own = file in (folder.model, folder.best, folder.final) or file.parent == folder.versions
        is_personal = file.name == PERSONAL_FILE and file.is_relative_to(folder.learner_states)
        if (is_own or is_personal) and (folder.summary.is_file() or RunIdentity.of(root)):
            return folder
    return None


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
