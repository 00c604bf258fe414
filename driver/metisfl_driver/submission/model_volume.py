"""Brings a project's initial model to the controller on a volume, because it is too large for a ConfigMap."""

from __future__ import annotations

import hashlib
import math
import shlex
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from metisfl_driver.cluster.access import Cluster, ClusterError, Json
from metisfl_driver.cluster.pod_runtime import PodChoices
from metisfl_driver.cluster.put.files import SourceError, list_files
from metisfl_driver.cluster.put.putting import PutRequest, put
from metisfl_driver.cluster.put.transfer import Progress
from metisfl_driver.cluster.volume_pods import Claim, collection

_VOLUME = "submitted-model"
_START_SECONDS = 300


@dataclass(frozen=True)
class ModelVolume:
    """A file on this machine, and the claim that gets a copy of it."""

    file: Path
    sha256: str
    claim: Claim

    @classmethod
    def of(cls, file: Path, federation: str, storage_class: str | None) -> ModelVolume:
        """Name the claim after the federation and the file's content. Raises OSError."""
        with file.open("rb") as content:
            sha256 = hashlib.file_digest(content, "sha256").hexdigest()
        gibibytes = math.floor(1.2 * file.stat().st_size / 2**30) + 1
        return cls(file, sha256, Claim(f"{federation}-model-{sha256[:8]}", f"{gibibytes}Gi", storage_class))

    @property
    def command(self) -> str:
        """The command that fills the claim, for those who apply the objects themselves."""
        return f"metisfl data put {shlex.quote(str(self.file))} --claim {self.claim.name} --create {self.claim.size}"

    def mount_in(self, spec: Json) -> None:
        """Change a Federation's spec so that its controller reads the copy."""
        spec["initialModel"] = {"sha256": self.sha256, **spec["initialModel"], "file": f"/{_VOLUME}/{self.file.name}"}
        controller = spec.setdefault("controller", {})
        source = {"claimName": self.claim.name, "readOnly": True}
        controller.setdefault("volumes", []).append({"name": _VOLUME, "persistentVolumeClaim": source})
        controller.setdefault("volumeMounts", []).append({"name": _VOLUME, "mountPath": f"/{_VOLUME}"})

    def fill(self, cluster: Cluster, progress: Progress) -> None:
        """Create the claim, and copy the file to it. Raises ClusterError."""
        request = PutRequest(
            claim=self.claim.name,
            new_claim=self.claim,
            overwrite=False,
            node=None,
            pod=PodChoices(image=None, pull_secret=None, start_seconds=_START_SECONDS),
        )
        try:
            put(cluster, list_files(self.file, PurePosixPath(self.file.name)), request, progress)
        except (ClusterError, SourceError, OSError) as error:
            raise ClusterError(
                f"the initial model cannot be copied: {error}. For more options, copy it with `metisfl data put` to a "
                "volume of spec.controller, and name its path there in spec.initialModel.file"
            ) from error

    def give_to(self, cluster: Cluster, owner: Json) -> None:
        """Let the claim be deleted together with the Federation `owner`. Raises ClusterError."""
        path = f"{collection(cluster, 'persistentvolumeclaims')}/{self.claim.name}"
        cluster.merge(path, {"metadata": {"ownerReferences": [owner]}})
