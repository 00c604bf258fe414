"""The output folder of a run, and where each file is in it. `preparation` writes the files that a run starts with."""

import json
import sqlite3
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from metisfl.api import FederationState
from metisfl.archive.manifest import FROZEN_FILE, MODELS
from metisfl.host import row_hashes
from metisfl.host.disks import check_room
from metisfl.sites.outcome import BEST_FILE, CODE_FILE, FINAL_FILE, MODEL_FILE
from metisfl.wire.model_choice import ModelId
from metisfl.wire.model_files import NAMED_FOLDER, PERSONAL_FILE, PUBLISHED_FOLDER, named_files
from metisfl_driver.local.folder.certificates import CertificateFolder
from metisfl_driver.local.folder.changes import SettingChanges
from metisfl_driver.local.folder.marker import MARKER
from metisfl_driver.local.folder.partitions import StoredPartitions

if TYPE_CHECKING:
    from metisfl.api import FederationDocument, ModelDocument

CHOOSE_ANOTHER = "choose another folder with --output"

_FEDERATION = "federation.yaml"
_FEDERATION_AS_RUN = "federation-as-run.yaml"


class RunFolderError(Exception):
    """The folder cannot be used. The message says what to do."""


def new_folder(parent: Path, name: str) -> Path:
    """Create an empty folder with a unique name, even if several runs start at the same time. Raises RunFolderError."""
    folder = parent / name
    number = 1
    while True:
        try:
            folder.mkdir(parents=True)
            return folder
        except FileExistsError:
            number += 1
            folder = parent / f"{name}-{number}"
        except OSError as error:
            raise RunFolderError(f"{folder} cannot be created: {error.strerror}; {CHOOSE_ANOTHER}") from error


@dataclass(frozen=True)
class RunFolder:
    """The paths in the folder of a run.

    The folder is also the controller's state directory, so it contains the model versions and history.sqlite.
    """

    root: Path
    given: Path | None = None
    """The user's Federation file, which is never changed."""

    @classmethod
    def existing(cls, root: Path) -> RunFolder:
        """Return the folder of an earlier run, whose `federation` is the file that its last start has written."""
        files = [file for file in cls(root).federation_files if file.exists()]
        newest = max(files, key=lambda file: file.stat().st_mtime_ns, default=None)
        if newest == root / _FEDERATION_AS_RUN:
            return cls(root, given=root / _FEDERATION)
        return cls(root)

    @property
    def federation(self) -> Path:
        """The Federation with overrides applied."""
        usual = self.root / _FEDERATION
        is_given = self.given is not None and usual.exists() and usual.samefile(self.given)
        return self.root / _FEDERATION_AS_RUN if is_given else usual

    @property
    def federation_files(self) -> tuple[Path, Path]:
        """Both files that `federation` can be. The first is used if the user's own file has the usual name."""
        return (self.root / _FEDERATION_AS_RUN, self.root / _FEDERATION)

    @property
    def marker(self) -> Path:
        """The file with the run's `RunIdentity`."""
        return self.root / MARKER

    @property
    def versions(self) -> Path:
        """The folder in which the controller stores the model versions."""
        return self.root / MODELS

    @property
    def endpoints(self) -> Path:
        """File to which the controller writes its addresses."""
        return self.root / "endpoints.json"

    @property
    def address(self) -> Path:
        """The file with the address for sites. It is written when the controller listens and the bundles exist."""
        return self.root / "address.json"

    @property
    def logs(self) -> Path:
        return self.root / "logs"

    @property
    def source(self) -> Path:
        """Learner code from a ConfigMap in the user's file, or from the program that started the run."""
        return self.root / "source"

    @property
    def frozen(self) -> Path:
        """The folder with the frozen study, while the run is in progress."""
        return self.root / ".frozen"

    @property
    def model(self) -> Path:
        """The run's result. Up to release 0.10.0, this file had the final version."""
        return self.root / MODEL_FILE

    @property
    def best(self) -> Path:
        return self.root / BEST_FILE

    @property
    def final(self) -> Path:
        """The final version of a run that keeps a best one."""
        return self.root / FINAL_FILE

    @property
    def model_key(self) -> Path:
        """The file with the key of a run whose models are encrypted.

        It is next to the run's folder and not in it, because that folder is the controller's state directory.
        """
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
    def kept_code(self) -> Path:
        """The copies of the learners' code in a folder that was downloaded from a cluster, which has no history."""
        return self.root / CODE_FILE

    @property
    def report(self) -> Path:
        return self.root / "report.html"

    @property
    def results(self) -> Path:
        """The file with the results of `spec.analyses`."""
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
    def restarts(self) -> Path:
        """The file that says how often each process was restarted, in all starts of the run."""
        return self.root / "restarts.json"

    @property
    def origin(self) -> Path:
        return self.root / "origin.json"

    @property
    def simulation(self) -> Path:
        """The folder with what `metisfl simulate` needs to resume. Only a simulation has it."""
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

    @property
    def row_hashes(self) -> Path:
        """The folder with keyed hashes of the rows that have trained the model."""
        return self.root / row_hashes.FOLDER

    def learner_state(self, name: str) -> Path:
        return self.learner_states / name

    def received_models(self) -> list[Path]:
        """The result, best and final models that learners on this machine have downloaded, as scripts do."""
        names = (MODEL_FILE, BEST_FILE, FINAL_FILE)
        return [file for name in names for file in self.learner_states.glob(f"*/{PUBLISHED_FOLDER}/{name}")]

    def personal_models(self) -> list[Path]:
        """The complete models that learners with personal tensors have written on this machine."""
        return sorted(self.learner_states.glob(f"*/{PUBLISHED_FOLDER}/{PERSONAL_FILE}"))

    def group(self, aggregator: str) -> RunFolder:
        """Return the folder for the controller and the learners behind an aggregator."""
        return RunFolder(self.root / "groups" / aggregator)

    def named_model(self, name: str, file: Path) -> Path:
        """Return the file of a named model in the version whose global model is in `file`."""
        return self.root / NAMED_FOLDER / name / file.name

    def models_to_save(self, document: FederationDocument, stored: Sequence[ModelDocument]) -> dict[Path, ModelId]:
        """Return the models that the folder gets at the end of a run, by file.

        This creates their folders, and removes those models of an earlier end that may not be replaced.
        """
        for file in (self.best, self.final):
            file.unlink(missing_ok=True)
        for file in (self.model, self.best, self.final):
            for named in named_files(file).values():
                named.unlink()

        versions = {}
        is_untrained = document.result is not None and document.result.untrained
        if document.result_version is not None and not (is_untrained and document.state is FederationState.FAILED):
            versions[self.model] = document.result_version
        if document.best and document.global_model:
            versions[self.best] = document.best.version
            versions[self.final] = document.global_model.version

        names = {version.version: [model.name for model in version.named_models or ()] for version in stored}
        models = {}
        for file, version in versions.items():
            # The global model comes last, so that it is never found without the named ones.
            for name in names.get(version, ()):
                self.named_model(name, file).parent.mkdir(parents=True, exist_ok=True)
                models[self.named_model(name, file)] = ModelId(version, name)
            models[file] = ModelId(version)
        return models

    def has_model(self) -> bool:
        """Whether the controller has stored a model version."""
        return any(self.versions.glob("v*.safetensors"))

    def model_bytes(self) -> int:
        """Return the size of a stored version with the frozen tensors, or 0 if there is none. Raises OSError."""
        version = max(self.versions.glob("v*[0-9].safetensors"), default=None)
        files = (version, self.versions / FROZEN_FILE) if version else ()
        return sum(file.stat().st_size for file in files if file.exists())

    def initial_sha256(self) -> str | None:
        """Return the digest of version 0, or None if the history does not tell."""
        uri = f"{self.history.absolute().as_uri()}?mode=ro"
        with suppress(sqlite3.Error), closing(sqlite3.connect(uri, uri=True)) as history:
            for (sha256,) in history.execute("SELECT sha256 FROM versions WHERE version = 0"):
                return str(sha256)
        return None

    def has_ended(self) -> bool:
        """Whether the run in the folder is complete or has failed. Raises RunFolderError."""
        return bool(self._read_summary().get("final"))

    def has_stopped_untrained(self) -> bool:
        """Whether the run has stopped with an initial model, but without a finished round. Raises RunFolderError."""
        return self._read_summary().get("rounds") == [] and self.has_model()

    def _read_summary(self) -> dict[str, Any]:
        try:
            summary: dict[str, Any] = json.loads(self.summary.read_text(encoding="utf-8"))
        except FileNotFoundError:
            return {}
        except (OSError, ValueError) as error:
            raise RunFolderError(f"{self.summary} cannot be read; {CHOOSE_ANOTHER}") from error
        return summary

    def check_room(self) -> None:
        """Check that the disk has space for another version of the model. Raises DiskError if it has not."""
        sizes = [model.stat().st_size for model in self.versions.glob("*.safetensors")]
        check_room(self.root, max(sizes, default=0))

    def write_source(self, files: Mapping[str, str | bytes]) -> None:
        """Write the files of a ConfigMap as they would be mounted in a pod."""
        self.source.mkdir(exist_ok=True)
        for name, content in files.items():
            data = content.encode() if isinstance(content, str) else content
            (self.source / Path(name).name).write_bytes(data)
