"""A Federation file, ready to run on this machine. Used by `metisfl run` and `metisfl.run`."""

import os
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path

from metisfl.federation.default_masks import default_contributors, for_existing_study, for_new_study
from metisfl.host.disks import disk_errors
from metisfl.host.gpus import visible_gpus
from metisfl.host.platforms import usable_processors
from metisfl.host.row_hashes import prepare_folder
from metisfl.launcher.parent import temporary_folder
from metisfl.project import RUNS_FOLDER
from metisfl.project.form import check_form
from metisfl.project.study import Study
from metisfl.spec import Federation, FederationFile, SpecError
from metisfl.spec.loading import federation_file
from metisfl.user_code.entrypoints import suggest_entrypoint
from metisfl.variables import LearnerVariable
from metisfl_driver.display.interface import Display
from metisfl_driver.local.browser import open_page
from metisfl_driver.local.folder import stored_fields
from metisfl_driver.local.folder.address import SiteAddress, earlier_page_port
from metisfl_driver.local.folder.origin import Origin, offers_all_modules
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError, new_folder
from metisfl_driver.local.frozen_code import frozen_code
from metisfl_driver.local.inputs.data_paths import with_data_paths
from metisfl_driver.local.inputs.initial_model import with_initial_model
from metisfl_driver.local.inputs.model_key import create_key, key_file_of
from metisfl_driver.local.inputs.seed import with_seed
from metisfl_driver.local.plan import HostSettings
from metisfl_driver.local.results.outcome import Outcome
from metisfl_driver.local.results.report import write_report
from metisfl_driver.local.run import run_federation
from metisfl_driver.local.session import Limits

RUNS = Path(RUNS_FOLDER)

SITES_SECONDS = 30 * 86_400.0
"""How long a run waits for sites on other machines, whose approval may take weeks."""


class DefinitionError(Exception):
    """The Federation file cannot be run. The message has one line for each problem."""


@dataclass(frozen=True)
class Definition:
    """A Federation with overrides applied, and the learners' code."""

    federation: Federation
    source: Mapping[str, str | bytes]
    """The learners' code, if the file contains it in a ConfigMap."""

    beside: Path
    """The folder of the Federation file, from which learners can import."""

    objections: tuple[str, ...]
    """What kubectl would silently read in another way."""

    file: Path | None = None
    """The Federation file, as an absolute path. None if a program has passed a dictionary."""

    is_stored: bool = False
    """Whether it comes from the folder of a run, which then keeps its `Origin`."""

    @classmethod
    def read(cls, file: Path, overrides: Iterable[str] = (), *, to_train: bool = True) -> Definition:
        """Read a Federation file, or federation.yaml in a folder. Raises DefinitionError.

        The initial model, which may exist only in a cluster, is looked for only `to_train`, and so is an edited form.
        """
        try:
            file = federation_file(file)
            definition = cls.of(FederationFile.read(file), file.absolute().parent, overrides, to_train=to_train)
            if to_train:
                check_form(file)
            return replace(definition, file=file.absolute())
        except SpecError as error:
            raise DefinitionError("\n".join(f"{file}: {problem}" for problem in error.problems)) from error
        except OSError as error:
            raise DefinitionError(f"{file}: cannot be read: {error.strerror or error}") from error

    @classmethod
    def of(
        cls, file: FederationFile, beside: Path, overrides: Iterable[str] = (), *, to_train: bool = True
    ) -> Definition:
        """Return the definition in a file whose relative paths start in the folder `beside`. Raises SpecError."""
        federation = file.federation(overrides)
        if federation.spec.parent is not None:
            raise SpecError(["spec.parent: this is the federation of an aggregator's group; run its parent"])
        source = _embedded_source(file, federation)
        _refuse_file_name(federation.spec.learner.entrypoint, beside, source)
        federation = with_data_paths(federation, beside)
        if to_train:
            federation = with_initial_model(federation, beside, RUNS)
        return cls(federation=federation, source=source, beside=beside, objections=file.misread_keys())

    @classmethod
    def stored_in(cls, folder: RunFolder, project: Path, overrides: Iterable[str] = ()) -> Definition:
        """The definition with which the run in `folder` was last started. Raises DefinitionError and OSError."""
        try:
            federation = FederationFile.read(folder.federation).federation(overrides)
        except SpecError as error:
            raise DefinitionError("\n".join(error.problems)) from error
        source = {file.name: file.read_bytes() for file in folder.source.glob("*") if file.is_file()}
        federation = with_data_paths(federation, project)
        return cls(federation=federation, source=source, beside=project, objections=(), is_stored=True)

    def with_masks(self, resumed: RunFolder | None = None) -> Definition:
        """Return the definition with the masks that a new study gets by default, or that the run `resumed` has got.

        Raises DefinitionError.
        """
        stored = stored_fields.federation_in(*resumed.federation_files) if resumed else None
        try:
            # A file that has lost its type None asks for masks, which the check of fixed fields may refuse.
            if stored is None or stored.spec.without_type_none() != stored.spec:
                return replace(self, federation=for_new_study(self.federation))
            return replace(self, federation=for_existing_study(self.federation, default_contributors(stored)))
        except SpecError as error:
            prefix = f"{self.file}: " if self.file else ""
            raise DefinitionError("\n".join(prefix + problem for problem in error.problems)) from error

    def as_mock(self, output: Path) -> Definition:
        """Return the definition for a run on invented rows in the absolute folder `output`. Raises DefinitionError."""
        from metisfl_driver.local.inputs import mock  # It imports NumPy, which would delay the start of other runs.

        try:
            return replace(self, federation=mock.mocked(self.federation, output))
        except SpecError as error:
            raise DefinitionError("\n".join(error.problems)) from error

    def freeze(self, import_paths: Sequence[Path] = ()) -> Study:
        """Read the study's files as they are now, beside the file or else in `import_paths`. Raises OSError."""
        source = {Path(name).name: _as_bytes(content) for name, content in self.source.items()}
        return Study.freeze(self.federation.spec, [self.beside, *import_paths], source)

    def new_output(self) -> Path:
        """Create a new folder for a run without --output. Raises RunFolderError."""
        return new_folder(RUNS, f"{self.federation.metadata.name}-{datetime.now():%Y%m%d-%H%M%S}")

    def run(
        self,
        study: Study,
        folder: RunFolder,
        display: Display,
        *,
        resume: bool = False,
        archive: Path | None = None,
        trust: bool = False,
        startup_timeout: float | None = None,
        opens: bool = False,
        key_file: Path | None = None,
        address: SiteAddress | None = None,
    ) -> Outcome:
        """Run the federation to its end, and return its outcome.

        `study` is what `freeze` has returned. With `opens`, the run's web page is opened in the user's browser.
        `key_file` replaces the run's own model key. `address` says where sites reach the controller. With `trust`, the
        `archive` may contain pickles.

        Raises DefinitionError, RunFolderError, DiskError, and OSError.
        """

        def show_address(page: str) -> None:
            display.show_address(page)
            if opens and (problem := open_page(page)):
                display.note(f"the web page was not opened: {problem}")

        if resume and folder.simulation.exists():
            raise RunFolderError(f"{folder.root} contains a simulation; continue it with `metisfl simulate`")
        origin = Origin(
            directory=Path.cwd(),
            project=self.beside,
            file=self.file,
            import_paths=tuple(study.folders[1:]),
            key_file=key_file and key_file.absolute(),
            startup_timeout=startup_timeout,
            selects_modules=not (resume and offers_all_modules(folder)),
        )

        key_file = key_file_of(self.federation.spec, folder, key_file, continues=resume or archive is not None)
        address = (address or SiteAddress()).checked(self.federation.spec, folder, resume=resume)
        resumed = folder if resume else None
        federation = with_seed(self.with_masks(resumed).federation, resumed, archive)
        page_port = earlier_page_port(folder) if resume else 0
        uid = prepare_run(folder, federation, resume, archive, trust=trust, progress=display.progress)
        if key_file is not None:
            create_key(key_file)

        with (
            disk_errors(folder.root),
            temporary_folder("metisfl-fingerprints-") as fingerprints,
            frozen_code(study, folder, display.note) as code,
        ):
            if not self.is_stored:
                origin.save(folder)
            learner_settings: dict[str, str] = {LearnerVariable.FINGERPRINTS_DIR: str(fingerprints)}
            if federation.spec.table is not None:
                initial_model = federation.spec.initial_model.file
                prepare_folder(folder.row_hashes, Path(initial_model) if initial_model else None)
                learner_settings[LearnerVariable.ROW_HASHES_DIR] = str(folder.row_hashes.absolute())
            if self.federation.is_mock:
                from metisfl_driver.local.inputs import mock

                mock.write_tables(self.federation, folder.root)
                learner_settings = {}  # Its learners may share invented rows.

            host = HostSettings(
                environment=dict(os.environ),
                processors=usable_processors(),
                import_paths=code.import_paths,
                code=code,
                listen=address.listen,
                endpoint=address.endpoint,
                page_port=page_port,
                learner_settings=learner_settings,
                model_key=key_file,
                gpus=visible_gpus(os.environ),
            )
            if startup_timeout is None and address.is_for_other_machines:
                startup_timeout = SITES_SECONDS
            return run_federation(
                federation=federation,
                folder=folder,
                uid=uid,
                host=host,
                display=display,
                write_report=write_report,
                limits=Limits(startup=startup_timeout),
                show_address=show_address,
            )


def _as_bytes(content: str | bytes) -> bytes:
    return content.encode() if isinstance(content, str) else content


def _embedded_source(file: FederationFile, federation: Federation) -> dict[str, str]:
    """Return the code of the learners and the controller, which share one folder here. Raises SpecError."""
    learner_ref = federation.spec.learner.source_ref
    controller_ref = federation.spec.controller.source_ref
    learner_files = file.source(learner_ref.name) if learner_ref else {}
    controller_files = file.source(controller_ref.name) if controller_ref else {}
    for name, text in controller_files.items():
        if learner_files.get(name, text) != text:
            raise SpecError([f"spec.controller.sourceRef: learner.sourceRef has another file {name}; rename one"])
    return learner_files | controller_files


def _refuse_file_name(entrypoint: str, beside: Path, source: Container[str]) -> None:
    """Raise SpecError if the entrypoint names a file instead of a module.

    `learner.py:MyLearner` can mean a module `py` in a package `learner`, but not if there is a file `learner.py`.
    """
    file = entrypoint.partition(":")[0]
    if (suggestion := suggest_entrypoint(entrypoint)) and (file in source or (beside / file).is_file()):
        raise SpecError([f"spec.learner.entrypoint: '{entrypoint}' names a file; did you mean '{suggestion}'?"])
