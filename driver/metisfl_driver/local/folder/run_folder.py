"""The output folder of a run: where each file is, and whether a run may use the folder."""

from __future__ import annotations

import json
import secrets
import shutil
import time
from collections.abc import Mapping
from contextlib import ExitStack, nullcontext, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple
from uuid import uuid4

from metisfl.archive import ArchiveError, unpack
from metisfl.archive.manifest import MODELS
from metisfl.federation.fixed_fields import FixedFieldsError, check_adopted, check_resumed, fixed_values
from metisfl.federation.groups import groups_of
from metisfl.federation.partitions import PartitionPlan, PlanError
from metisfl.host.disks import check_room, disk_errors
from metisfl.host.files import remove_left_overs, write_private, write_text
from metisfl.spec import Federation
from metisfl.spec.reading.documents import yaml_text
from metisfl.tls.pem import PemError
from metisfl.wire.model_files import PERSONAL_FILE, PUBLISHED_FOLDER
from metisfl_driver.local.folder import stored_fields
from metisfl_driver.local.folder.certificates import CertificateFolder
from metisfl_driver.local.folder.changes import SettingChanges
from metisfl_driver.local.folder.ending import Ending
from metisfl_driver.local.folder.marker import MARKER, RunIdentity
from metisfl_driver.local.folder.partitions import StoredPartitions

_FEDERATION, _FEDERATION_AS_RUN = "federation.yaml", "federation-as-run.yaml"
_ANOTHER = "choose another folder with --output"


class RunFolderError(Exception):
    """The folder cannot be used. The message says what to do."""


def new_folder(parent: Path, name: str) -> Path:
    """Create an empty folder with a unique name, even if several runs start at the same time. Raises RunFolderError."""
    folder, number = parent / name, 1
    while True:
        try:
            folder.mkdir(parents=True)
            return folder
        except FileExistsError:
            number += 1
            folder = parent / f"{name}-{number}"
        except OSError as error:
            raise RunFolderError(f"{folder} cannot be created: {error.strerror}; {_ANOTHER}") from error


class Group(NamedTuple):
    """The federation behind an aggregator."""

    federation: Federation
    folder: RunFolder
    uid: str


@dataclass(frozen=True)
class RunFolder:
    """The folder is also the controller's state directory, so it contains the checkpoints and history.sqlite."""

    root: Path
    given: Path | None = None
    """The user's Federation file, which is never changed."""

    @classmethod
    def existing(cls, root: Path) -> RunFolder:
        """The folder of an earlier run, whose `federation` is the file that its last start has written."""
        files = [file for name in (_FEDERATION_AS_RUN, _FEDERATION) if (file := root / name).exists()]
        newest = max(files, key=lambda file: file.stat().st_mtime_ns, default=None)
        return cls(root, root / _FEDERATION if newest == root / _FEDERATION_AS_RUN else None)

    @property
    def federation(self) -> Path:
        """The Federation with overrides applied."""
        usual = self.root / _FEDERATION
        is_given = self.given is not None and usual.exists() and usual.samefile(self.given)
        return self.root / _FEDERATION_AS_RUN if is_given else usual

    @property
    def endpoints(self) -> Path:
        """File to which the controller writes its addresses."""
        return self.root / "endpoints.json"

    @property
    def logs(self) -> Path:
        return self.root / "logs"

    @property
    def source(self) -> Path:
        """Learner code from a ConfigMap in the user's file, or from the program that started the run."""
        return self.root / "source"

    @property
    def model(self) -> Path:
        return self.root / "model.safetensors"

    @property
    def best(self) -> Path:
        return self.root / "best.safetensors"

    @property
    def model_key(self) -> Path:
        """The key that a run with encrypted models makes. It is next to the folder, which is the controller's."""
        return Path(f"{self.root.resolve()}-model.key")

    @property
    def partitions(self) -> StoredPartitions:
        return StoredPartitions(self.root)

    @property
    def plan(self) -> Path:
        """The partition plan for the controller, if it does not follow from the spec."""
        return self.partitions.for_controller

    @property
    def history(self) -> Path:
        return self.root / "history.sqlite"

    @property
    def report(self) -> Path:
        return self.root / "report.html"

    @property
    def results(self) -> Path:
        """Of `spec.analyses`."""
        return self.root / "results.json"

    @property
    def publication(self) -> Path:
        """Folder with the rounded results and statistics."""
        return self.root / "publication"

    @property
    def summary(self) -> Path:
        return self.root / "summary.json"

    @property
    def last_status(self) -> Path:
        """The controller's last document before the run was interrupted."""
        return self.root / "last-status.json"

    @property
    def origin(self) -> Path:
        return self.root / "origin.json"

    @property
    def simulation(self) -> Path:
        """What `metisfl simulate` needs to resume. A run has no such folder."""
        return self.root / "simulation"

    @property
    def continued(self) -> Path:
        """File with the time at which the run was last continued after its end."""
        return self.root / "continued-at"

    @property
    def changes(self) -> SettingChanges:
        return SettingChanges(self.root / "changed-settings.txt")

    @property
    def token(self) -> Path:
        """File with the token for the controller's REST API."""
        return self.root / "api-token"

    @property
    def certificates(self) -> CertificateFolder:
        return CertificateFolder(self.root / "tls")

    def bundle(self, group: str) -> Path:
        """Bundle for an external group."""
        return self.root / "bundles" / f"{group}.yaml"

    @property
    def learner_states(self) -> Path:
        return self.root / "learners"

    def learner_state(self, name: str) -> Path:
        return self.learner_states / name

    def personal_models(self) -> list[Path]:
        """The complete models that learners with personal tensors have written on this machine."""
        return sorted(self.learner_states.glob(f"*/{PUBLISHED_FOLDER}/{PERSONAL_FILE}"))

    def group(self, aggregator: str) -> RunFolder:
        """The same for the controller and the learners of an aggregator."""
        return RunFolder(self.root / "groups" / aggregator)

    def prepare_groups(self, federation: Federation, above: str = "") -> dict[str, Group]:
        """Prepare the folders of all groups with an aggregator, for a new run or one that is resumed. The keys are the
        names of the aggregators, which begin with that of the one `above`. Raises as `prepare` does, and SpecError."""
        plan = self.partitions.current(federation.spec)
        groups = {}
        for name, below in groups_of(federation, plan, on_one_machine=True).items():
            folder = self.group(name)
            uid = folder.prepare(below, resume=(folder.root / MARKER).exists())
            if self.continued.exists():
                shutil.copyfile(self.continued, folder.continued)
            groups[f"{above}{name}"] = Group(below, folder, uid)
            groups |= folder.prepare_groups(below, f"{above}{name}-")
        return groups

    def prepare(
        self, federation: Federation, resume: bool, archive: Path | None = None, controlled: Federation | None = None
    ) -> str:
        """Prepare the folder and return the federation's uid, which a resumed run keeps.

        A new run continues from `archive`, if given. If this fails, the folder is left empty. Raises DiskError, and
        RunFolderError if the archive cannot be used, or if the folder contains something else, or a run that is not to
        be resumed, has nothing more to do or had other fixed fields. `controlled`: what the controller gets instead of
        `federation`, in a simulation.
        """
        uid = self._uid_to_resume(federation, controlled or federation) if resume else self._new_uid()
        is_study = federation.spec.analyses is not None
        is_another_study = is_study and stored_fields.in_files(self.federation) != fixed_values(federation)
        try:
            with disk_errors(self.root), archive.open("rb") if archive else nullcontext() as kept, ExitStack() as undo:
                self._mark(RunIdentity(federation.metadata.name, uid), resume, undo)
                self._remove_left_overs()
                if kept is not None:
                    self.partitions.save(self._restore(kept, federation), federation.spec)
                elif controlled is None:  # The clients of a simulation cannot change.
                    self.partitions.save(self._plan(federation), federation.spec)
                if resume and self.federation.exists():
                    self.changes.record(self.federation, federation.spec, self.history)
                self._describe(federation, uid)
                self._prepare_access(federation, uid)
                if self.has_ended():
                    write_text(self.continued, str(time.time()))
                    self.summary.unlink()
                if is_another_study:  # If this run is interrupted, no earlier result must pass for its own.
                    for file in (self.summary, self.results, self.report):
                        file.unlink(missing_ok=True)
                    shutil.rmtree(self.publication, ignore_errors=True)
                undo.pop_all()
        except OSError as error:
            where = error.filename or self.root
            hint = "" if str(where) == str(archive) else f"; {_ANOTHER}"
            raise RunFolderError(f"{where} cannot be used: {error.strerror}{hint}") from error
        except (ArchiveError, FixedFieldsError) as error:
            raise RunFolderError(f"{archive} cannot be continued: {error}") from error
        except PlanError as error:
            raise RunFolderError(f"the run in {self.root} cannot be resumed: {error}") from error
        except PemError as error:
            raise RunFolderError(f"{self.certificates.root}: {error}; {_ANOTHER}") from error
        return uid

    def renew_identity(self, federation: Federation) -> None:
        """Make the run, even one that has ended, resumable as a new federation that adopts its state. Raises
        OSError."""
        shutil.rmtree(self.certificates.root, ignore_errors=True)
        self.summary.unlink(missing_ok=True)
        (self.root / MARKER).unlink()
        RunIdentity(federation.metadata.name, str(uuid4())).mark(self.root)

    def check_room(self) -> None:
        """Raises DiskError if there is no space for another version of the model."""
        models = (self.root / MODELS).glob("*.safetensors")
        check_room(self.root, max((model.stat().st_size for model in models), default=0))

    def write_source(self, files: Mapping[str, str | bytes]) -> None:
        """Write the files of a ConfigMap as they would be mounted in a pod."""
        self.source.mkdir(exist_ok=True)
        for name, content in files.items():
            data = content.encode() if isinstance(content, str) else content
            (self.source / Path(name).name).write_bytes(data)

    def _remove_left_overs(self) -> None:
        """Remove temporary files of a run that was killed."""
        results = (self.model, self.best, self.results, self.report, self.summary)
        for file in (self.federation, self.plan, self.token, *results):
            remove_left_overs(file)
        remove_left_overs(self.partitions.file)

    def _describe(self, federation: Federation, uid: str) -> None:
        self.logs.mkdir(parents=True, exist_ok=True)
        self.endpoints.unlink(missing_ok=True)
        document = federation.model_dump(mode="json", by_alias=True, exclude_unset=True)
        document["metadata"]["uid"] = uid
        write_text(self.federation, yaml_text(document))

    def _mark(self, run: RunIdentity, resume: bool, undo: ExitStack) -> None:
        self.root.mkdir(parents=True, exist_ok=True)
        try:
            run.mark(self.root)
        except FileExistsError:
            if not resume:
                raise RunFolderError(f"{self.root} is used by a run that has just started; {_ANOTHER}") from None
        if not resume:
            undo.callback(self._clear)

    def _restore(self, archive: BinaryIO, federation: Federation) -> PartitionPlan:
        """Unpack the state. Returns the partition plan."""
        manifest = unpack(archive, self.root)
        check_adopted(stored_fields.in_history(self.history, manifest.uid), federation)
        return manifest.plan.extended(federation.spec.training_groups)

    def _plan(self, federation: Federation) -> PartitionPlan:
        """Until there is a model, nobody has trained, so the data can be divided anew. Raises PlanError."""
        if not self._has_model():
            return PartitionPlan.of(federation.spec)
        return self.partitions.resumed(federation.spec, (self.root / _FEDERATION_AS_RUN, self.root / _FEDERATION))

    def _has_model(self) -> bool:
        return any((self.root / MODELS).glob("v*.safetensors"))

    def _clear(self) -> None:
        """Remove what `prepare` has created. Errors are ignored, because the original error matters more."""
        for file in (self.root / MARKER, self.history, self.plan, self.partitions.file, self.federation, self.token):
            with suppress(OSError):
                file.unlink()
        for folder in (self.root / MODELS, self.logs, self.certificates.root):
            shutil.rmtree(folder, ignore_errors=True)

    def _prepare_access(self, federation: Federation, uid: str) -> None:
        """Create the token and the certificates, in files that only their owner can read. A resumed run keeps them."""
        if not self.token.exists():
            write_private(self.token, secrets.token_urlsafe(32).encode())
        if federation.spec.security.tls.enabled:
            groups = [group.name for group in federation.spec.learner_groups]
            names = federation.spec.security.tls.server_names(uid)
            self.certificates.prepare(uid, groups, datetime.now(UTC), server_names=names)

    def _new_uid(self) -> str:
        if self.root.exists() and not self.root.is_dir():
            raise RunFolderError(f"{self.root} is not a folder; choose another with --output")
        if self.root.is_dir() and any(self.root.iterdir()):
            if RunIdentity.of(self.root) is None:
                raise RunFolderError(f"{self.root} is not empty; choose an empty or new folder with --output")
            if self.has_ended():
                raise RunFolderError(f"{self.root} contains a run that has ended; {_ANOTHER}")
            raise RunFolderError(
                f"{self.root} contains a run that has not ended; continue it with --resume, or {_ANOTHER}"
            )
        return str(uuid4())

    def _uid_to_resume(self, federation: Federation, controlled: Federation) -> str:
        run = RunIdentity.of(self.root)
        if run is None:
            raise RunFolderError(f"{self.root} contains no run to resume; omit --resume to start a new one")
        if run.federation != federation.metadata.name:
            raise RunFolderError(
                f"{self.root} contains a run of federation '{run.federation}', not of '{federation.metadata.name}'"
            )
        if self.has_ended():
            self._check_more_to_do(federation)
        self._check_fixed_fields(controlled, run.uid)
        return run.uid

    def _check_more_to_do(self, federation: Federation) -> None:
        ended = f"{self.root} contains a run that has ended"
        try:
            ending = Ending.read(self.summary)
        except (OSError, ValueError, KeyError) as error:
            raise RunFolderError(f"{ended}, and {self.summary.name} does not say how; {_ANOTHER}") from error
        if edit := ending.obstacle(federation):
            raise RunFolderError(
                f"{ended} ({ending.document.message}), so there is nothing to resume; to continue it, {edit}"
            )

    def _check_fixed_fields(self, federation: Federation, uid: str) -> None:
        stored = stored_fields.in_history(self.history, uid) or stored_fields.in_files(
            self.root / _FEDERATION_AS_RUN, self.root / _FEDERATION
        )
        try:
            check_resumed(stored, federation, has_model=self._has_model())
        except FixedFieldsError as error:
            advice = f"use the file and the overrides (--set) that it was started with, or {_ANOTHER}"
            if federation.spec.parent is not None:
                advice = "start the group as before, or delete this folder to let it continue without masks"
            raise RunFolderError(f"the run in {self.root} cannot be resumed: {error}; {advice}") from error

    def has_ended(self) -> bool:
        """Whether the run in the folder is complete or has failed. Raises RunFolderError."""
        try:
            summary: dict[str, Any] = json.loads(self.summary.read_text(encoding="utf-8"))
        except FileNotFoundError:
            return False
        except (OSError, ValueError) as error:
            raise RunFolderError(f"{self.summary} cannot be read; {_ANOTHER}") from error
        return bool(summary.get("final"))
