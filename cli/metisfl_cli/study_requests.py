"""Copies a project into the coordinator's folder, and asks the service to run it."""

import hashlib
import json
import os
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Self

from metisfl.host import locks
from metisfl.host.durability import make_directory
from metisfl.host.files import PRIVATE, replacing, write_private
from metisfl.project.file_rules import Reason
from metisfl.wire.shards import all_files, entry_file, is_index, model_sha256
from metisfl_coordinator.folder import FEDERATION, CoordinatorFolder, Progress, Request, StudyFolder
from metisfl_driver.local.definition import Definition
from metisfl_driver.local.folder.checks import resumable_run
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.origin import Origin, offers_all_modules
from metisfl_driver.local.folder.run_folder import CHOOSE_ANOTHER, RunFolderError
from metisfl_driver.local.inputs.model_key import key_file_of
from metisfl_driver.submission.project import Project
from metisfl_site.offers import OfferError

_ANSWER_SECONDS = 360
_POLL_SECONDS = 0.1
_LOCK_SECONDS = 60


@dataclass(frozen=True)
class Submission:
    """A project with the options of `metisfl coordinator start`."""

    definition: Definition
    files: Mapping[str, bytes]
    """The files to copy, by their paths in the project."""

    left_out: Sequence[str]
    warnings: Sequence[str]
    overrides: Sequence[str]
    include: Sequence[str]
    key_file: Path | None

    @classmethod
    def of(
        cls,
        definition: Definition,
        folder: CoordinatorFolder,
        overrides: Sequence[str],
        include: Sequence[str],
        key_file: Path | None,
    ) -> Self:
        """Read the files that a study needs. Raises OfferError, SubmissionError and OSError."""
        assert definition.file is not None
        spec = definition.federation.spec
        files: dict[str, bytes] = {}
        left_out: list[str] = []
        warnings: list[str] = []
        has_code_in_folder = not (definition.source or spec.analyses)
        if has_code_in_folder or include or spec.controller_entrypoints:
            if folder.root.resolve().is_relative_to(definition.beside.resolve()):
                raise OfferError(
                    f"the sites would be offered the files of other studies, because {definition.beside} contains the "
                    f"coordinator's folder; move {definition.file.name} and its code to a folder of their own"
                )
            all_modules = offers_all_modules(folder.study(definition.federation.metadata.name).run)
            embedded = {name: text for name, text in definition.source.items() if isinstance(text, str)}
            project = Project.for_sites(
                definition.beside, definition.federation, embedded, include, all_modules=all_modules
            )
            selection, warnings = project.selection, project.selection.warnings
            files = {name: path.read_bytes() for name, path in selection.sent.items()}
            left_out = [name for name, reason in selection.left_out.items() if reason is not Reason.NOT_NEEDED]
            if spec.initial_model.file:  # It is copied separately, and the sites get it from the controller.
                model = Path(spec.initial_model.file).resolve()
                left_out = [name for name in left_out if not (definition.beside / name).resolve().is_relative_to(model)]
        _check_local_paths(definition, files)
        files[FEDERATION] = definition.file.read_bytes()
        return cls(definition, files, left_out, warnings, overrides, include, key_file)

    def request(self, study: StudyFolder, days: int) -> Request:
        """Ask the service to run and offer the study. If it already runs this project, only the offer is renewed.

        Raises OfferError, DefinitionError and OSError.
        """
        make_directory(study.root)
        with locked(study):
            overrides = [*self.overrides, *self._copy_initial_model(study)]
            key_file = str(self.key_file) if self.key_file else None
            digests = {name: hashlib.sha256(content).hexdigest() for name, content in self.files.items()}
            content = json.dumps([digests, overrides, self.include, key_file], sort_keys=True)
            digest = hashlib.sha256(content.encode()).hexdigest()

            earlier = study.request()
            if earlier is not None and earlier.digest == digest and _is_under_way(earlier, study.progress()):
                revision = earlier.revision
            else:
                self._check_can_run(study, overrides)
                revision = self._copy(study)

            spec = self.definition.federation.spec
            sites = [group for group in spec.learner_groups if group.external]
            request = Request(
                at=datetime.now(UTC),
                revision=revision,
                digest=digest,
                overrides=overrides,
                include=list(self.include),
                lists_files=True,
                key_file=key_file,
                days=days,
                sites=[site.name for site in sites],
                optional_sites=[site.name for site in sites if site.evaluates_only and not spec.evaluates_only],
            )
            study.write(request)
        return request

    def _copy_initial_model(self, study: StudyFolder) -> list[str]:
        """Copy the initial model, if that is a file or a folder, and return the overrides that name the copy."""
        initial = self.definition.federation.spec.initial_model
        if initial.file is None:
            return []
        entry = entry_file(Path(initial.file))
        # The path depends only on the content, because a study that continues must keep its initial model.
        name = f"initial-{model_sha256(entry)[:16]}"
        if is_index(entry.name):
            copy = study.root / name / entry.name
            make_directory(copy.parent)
            copies = {file: copy.with_name(file.name) for file in all_files(entry)}
        else:
            copy = study.root / f"{name}{entry.suffix}"
            copies = {entry: copy}
        for source, target in copies.items():
            if not target.exists():
                with source.open("rb") as original, replacing(target, PRIVATE) as file:
                    shutil.copyfileobj(original, file)
        changed = initial.model_copy(update={"file": str(copy)})
        return [f"initialModel={changed.model_dump_json(by_alias=True, exclude_none=True)}"]

    def _check_can_run(self, study: StudyFolder, overrides: Sequence[str]) -> None:
        """Raise OfferError if `metisfl run` would refuse the project, so that a running study is not stopped for it."""
        assert self.definition.file is not None
        federation = Definition.read(self.definition.file, overrides).with_masks(study.run).federation
        has_run = RunIdentity.of(study.run.root) is not None
        try:
            key_file_of(federation.spec, study.run, self.key_file, continues=has_run)
            if has_run:
                resumable_run(study.run, federation, federation)
        except RunFolderError as error:
            raise OfferError(str(error).replace(CHOOSE_ANOTHER, "give the study another metadata.name")) from error

    def _copy(self, study: StudyFolder) -> int:
        """Write the files as a new revision, and return its number. The service ignores it until it is requested."""
        names = [path.name for path in study.root.iterdir()]
        # If the copies were deleted, the run's result must not count as that of a new revision with the same number.
        with suppress(RunFolderError):
            if (origin := Origin.read(study.run)) is not None:
                names.append(origin.project.name)
        revision = 1 + max((int(name) for name in names if name.isdecimal()), default=0)
        for name, content in self.files.items():
            file = study.revision(revision) / name
            make_directory(file.parent)
            write_private(file, content)
        return revision


def _is_under_way(request: Request, progress: Progress) -> bool:
    return not request.stopped and (progress.revision != request.revision or progress.state.is_active)


def _check_local_paths(definition: Definition, files: Mapping[str, bytes]) -> None:
    """Raise OfferError if a learner on this machine would lack a file that its parameters name in the project."""
    spec = definition.federation.spec
    for group in spec.learner_groups:
        parameters = {} if group.external else {**spec.learner.parameters, **group.parameters}
        for key, value in parameters.items():
            is_relative_path = bool({".", "/"} & {*value}) and not Path(value).is_absolute()
            # Unlike Path.exists, this function accepts any text.
            is_in_project = os.path.exists(definition.beside / value)  # noqa: PTH110
            if is_relative_path and is_in_project and os.path.normpath(value) not in files:
                raise OfferError(
                    f"parameter {key} of group {group.name} names {value}, which is not copied with the code; give "
                    "its absolute path"
                )


@contextmanager
def locked(study: StudyFolder) -> Iterator[None]:
    """Keep other commands from changing a study's request during the block. Raises OfferError and OSError."""
    with (study.root / ".lock").open("a") as file:
        if not locks.try_lock(file.fileno(), wait_seconds=_LOCK_SECONDS):
            raise OfferError(f"another command is changing the study {study.name}; try again")
        yield


def await_answer(folder: CoordinatorFolder, study: StudyFolder, request: Request) -> Progress | None:
    """Wait until the service has followed a request or has failed to. Returns None if no service runs.

    Raises OfferError and OSError.
    """
    deadline = time.monotonic() + _ANSWER_SECONDS
    while folder.is_served():
        progress = study.progress()
        if progress.requested is not None and progress.requested >= request.at and _is_answer(progress, request):
            return progress
        if time.monotonic() > deadline:
            raise OfferError(f"the service has not answered within {_ANSWER_SECONDS} s; see its log")
        time.sleep(_POLL_SECONDS)
    return None


def _is_answer(progress: Progress, request: Request) -> bool:
    if progress.problem:
        return True
    if request.stopped:
        return progress.is_announced and not progress.state.is_active
    return progress.is_announced or not progress.state.is_active
