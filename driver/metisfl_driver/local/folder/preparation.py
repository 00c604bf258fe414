"""Writes the files that a run needs in its folder before its processes start."""

import secrets
import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple
from uuid import uuid4

from metisfl.archive import ArchiveError, check_no_pickles, unpack
from metisfl.federation.fixed_fields import FixedFieldsError, check_adopted, fixed_values
from metisfl.federation.groups import groups_of
from metisfl.federation.partitions import PartitionPlan, PlanError
from metisfl.federation.sources import Sources
from metisfl.host.disks import disk_errors
from metisfl.host.extras import lacking
from metisfl.host.files import PRIVATE_FOLDER, make_private_folder, remove_left_overs, write_private, write_text
from metisfl.host.progress import Progress, ReportingReader, unreported
from metisfl.spec import Federation
from metisfl.spec.reading.documents import yaml_text
from metisfl.tls.pem import PemError
from metisfl_driver.local.folder import stored_fields
from metisfl_driver.local.folder.checks import check_not_running, check_unused, resumable_run
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.run_folder import CHOOSE_ANOTHER, RunFolder, RunFolderError


class Group(NamedTuple):
    """The federation behind an aggregator."""

    federation: Federation
    folder: RunFolder
    uid: str


def prepare_run(
    folder: RunFolder,
    federation: Federation,
    resume: bool,
    archive: Path | None = None,
    controlled: Federation | None = None,
    *,
    trust: bool = False,
    progress: Progress = unreported,
) -> str:
    """Prepare the folder and return the federation's uid, which a resumed run keeps.

    A new run continues from `archive`, if one is given. It may contain pickles only with `trust`. If a new run cannot
    be prepared, the folder is left empty. In a simulation, the controller gets `controlled` instead of `federation`.

    Raises DiskError, and RunFolderError if the archive cannot be used, or if the folder contains something else, or a
    run that is not to be resumed, has nothing more to do or had other fixed fields, or if a tracker's library is
    missing.
    """
    trackers = federation.spec.tracking.trackers if federation.spec.tracking else []
    if trackers and (problem := lacking("tracking", *(tracker.LIBRARY for tracker in trackers))):
        raise RunFolderError(f"spec.tracking {problem}")

    if resume:
        check_not_running(folder)
        run = resumable_run(folder, federation, controlled or federation)
    else:
        check_unused(folder)
        run = _new_identity(federation)
    is_another_study = _is_another_study(folder, federation)

    with (
        _as_folder_errors(folder, archive),
        disk_errors(folder.root),
        archive.open("rb") if archive else nullcontext() as archive_file,
        ExitStack() as undo,
    ):
        _mark(folder, run, resume)
        if not resume:
            undo.callback(_clear, folder)
        _remove_left_overs(folder)

        if archive_file is not None:
            if not trust:
                check_no_pickles(ReportingReader(archive_file, "checking the archive", progress))
                archive_file.seek(0)
            source = ReportingReader(archive_file, "unpacking the archive", progress)
            folder.partitions.save(_restore(folder, source, federation), federation.spec)
        elif controlled is None:  # The clients of a simulation cannot change.
            folder.partitions.save(_partition_plan(folder, federation), federation.spec)
        if resume and folder.federation.exists():
            folder.changes.record(folder.federation, federation.spec, folder.history)

        folder.logs.mkdir(mode=PRIVATE_FOLDER, exist_ok=True)  # Logs can quote rows.
        folder.endpoints.unlink(missing_ok=True)
        _write_federation(folder, federation, run.uid)
        _create_credentials(folder, federation, run.uid)

        if folder.has_ended() or folder.has_stopped_untrained():
            _mark_as_continued(folder)
        if is_another_study:
            _remove_results(folder)
        undo.pop_all()  # The folder is prepared, so it is not cleared.
    return run.uid


def prepare_groups(folder: RunFolder, federation: Federation, prefix: str = "") -> dict[str, Group]:
    """Prepare the folders of all groups with an aggregator, on all levels, for a new run or one that is resumed.

    Returns the groups by the names of their aggregators. Each name begins with `prefix`, which names the aggregators
    above it. Raises the errors of `prepare_run`, and SpecError.
    """
    sources = Sources.on_one_machine(federation.spec, folder.partitions.current(federation.spec))
    groups = {}
    for name, group_federation in groups_of(federation, sources).items():
        group_folder = folder.group(name)
        uid = prepare_run(group_folder, group_federation, resume=group_folder.marker.exists())
        if folder.continued.exists():
            shutil.copyfile(folder.continued, group_folder.continued)
        groups[f"{prefix}{name}"] = Group(group_federation, group_folder, uid)
        groups |= prepare_groups(group_folder, group_federation, prefix=f"{prefix}{name}-")
    return groups


def renew_identity(folder: RunFolder, federation: Federation) -> None:
    """Make the run, even one that has ended, resumable as a new federation that adopts its state. Raises OSError."""
    shutil.rmtree(folder.certificates.root, ignore_errors=True)
    folder.summary.unlink(missing_ok=True)
    folder.marker.unlink()
    _new_identity(federation).mark(folder.root)


def _new_identity(federation: Federation) -> RunIdentity:
    return RunIdentity(federation.metadata.name, str(uuid4()))


def _is_another_study(folder: RunFolder, federation: Federation) -> bool:
    """Whether the federation has analyses, and other fixed fields than the folder's run had at its last start."""
    if federation.spec.analyses is None:
        return False
    return stored_fields.in_files(folder.federation) != fixed_values(federation)


@contextmanager
def _as_folder_errors(folder: RunFolder, archive: Path | None) -> Iterator[None]:
    """Turn the errors of preparing a folder into a RunFolderError that says what to do."""
    try:
        yield
    except OSError as error:
        where = error.filename or folder.root
        hint = "" if str(where) == str(archive) else f"; {CHOOSE_ANOTHER}"
        raise RunFolderError(f"{where} cannot be used: {error.strerror}{hint}") from error
    except (ArchiveError, FixedFieldsError) as error:
        raise RunFolderError(f"{archive} cannot be continued: {error}") from error
    except PlanError as error:
        raise RunFolderError(f"the run in {folder.root} cannot be resumed: {error}") from error
    except PemError as error:
        raise RunFolderError(f"{folder.certificates.root}: {error}; {CHOOSE_ANOTHER}") from error


def _mark(folder: RunFolder, run: RunIdentity, resume: bool) -> None:
    """Create the folder and its marker. If several new runs start in one folder at once, only one succeeds."""
    make_private_folder(folder.root)
    try:
        run.mark(folder.root)
    except FileExistsError:
        if not resume:
            raise RunFolderError(f"{folder.root} is used by a run that has just started; {CHOOSE_ANOTHER}") from None


def _clear(folder: RunFolder) -> None:
    """Remove what `prepare_run` has created. Errors are ignored, because the original error matters more."""
    for file in (folder.marker, folder.history, *folder.partitions.files, folder.federation, folder.token):
        with suppress(OSError):
            file.unlink()
    for subfolder in (folder.versions, folder.logs, folder.certificates.root):
        shutil.rmtree(subfolder, ignore_errors=True)


def _remove_left_overs(folder: RunFolder) -> None:
    """Remove temporary files of a run that was killed."""
    results = (folder.model, folder.best, folder.final, folder.results, folder.report, folder.summary)
    for file in (folder.federation, folder.token, *results, *folder.partitions.files):
        remove_left_overs(file)


def _restore(folder: RunFolder, archive: ReportingReader, federation: Federation) -> PartitionPlan:
    """Unpack the archive into the folder, and return the partition plan with which the run continues."""
    manifest = unpack(archive, folder.root)
    check_adopted(stored_fields.in_history(folder.history, manifest.uid), federation)
    return Sources.on_one_machine(federation.spec, manifest.plan).extended().plan


def _partition_plan(folder: RunFolder, federation: Federation) -> PartitionPlan:
    """Return the partition plan for a run without an archive. Raises PlanError."""
    if not folder.has_model():
        # Nobody has trained yet, so the data can be divided anew.
        return PartitionPlan.of(federation.spec)
    return folder.partitions.resumed(federation.spec, folder.federation_files)


def _write_federation(folder: RunFolder, federation: Federation, uid: str) -> None:
    document = federation.model_dump(mode="json", by_alias=True, exclude_unset=True)
    document["metadata"]["uid"] = uid
    write_text(folder.federation, yaml_text(document))


def _create_credentials(folder: RunFolder, federation: Federation, uid: str) -> None:
    """Create the token and the certificates, in files that only their owner can read. A resumed run keeps them."""
    if not folder.token.exists():
        write_private(folder.token, secrets.token_urlsafe(32).encode())
    tls = federation.spec.security.tls
    if tls.enabled:
        groups = [group.name for group in federation.spec.learner_groups]
        folder.certificates.prepare(uid, groups, datetime.now(UTC), server_names=tls.server_names(uid))


def _mark_as_continued(folder: RunFolder) -> None:
    """Record that a run continues after its end, and remove the summary that says it has ended."""
    write_text(folder.continued, str(time.time()))
    folder.summary.unlink()


def _remove_results(folder: RunFolder) -> None:
    """Remove the results of an earlier study, which could be mistaken for this run's if it is interrupted."""
    for file in (folder.summary, folder.results, folder.report):
        file.unlink(missing_ok=True)
    shutil.rmtree(folder.publication, ignore_errors=True)
