"""Describes the volume with a project's initial model, which is too large for a ConfigMap. `sending` fills it."""

import hashlib
import math
import shlex
from dataclasses import dataclass
from pathlib import Path
from typing import Any

_VOLUME = "submitted-model"


@dataclass(frozen=True)
class ModelVolume:
    """A file on this machine, and the claim that gets a copy of it."""

    file: Path
    sha256: str
    claim: str
    size: str
    """The size of the claim, as a Kubernetes quantity."""

    storage_class: str | None

    @classmethod
    def of(cls, file: Path, federation: str, storage_class: str | None) -> ModelVolume:
        """Name the claim after the federation and the file's content. Raises OSError."""
        with file.open("rb") as content:
            sha256 = hashlib.file_digest(content, "sha256").hexdigest()
        gibibytes = math.floor(1.2 * file.stat().st_size / 2**30) + 1
        return cls(file, sha256, f"{federation}-model-{sha256[:8]}", f"{gibibytes}Gi", storage_class)

    @property
    def command(self) -> str:
        """The command that fills the claim, for those who apply the objects themselves."""
        return f"metisfl data put {shlex.quote(str(self.file))} --claim {self.claim} --create {self.size}"

    def mount_in(self, spec: dict[str, Any]) -> None:
        """Change a Federation's spec so that its controller reads the copy."""
        spec["initialModel"] = {"sha256": self.sha256, **spec["initialModel"], "file": f"/{_VOLUME}/{self.file.name}"}
        controller = spec.setdefault("controller", {})
        source = {"claimName": self.claim, "readOnly": True}
        controller.setdefault("volumes", []).append({"name": _VOLUME, "persistentVolumeClaim": source})
        controller.setdefault("volumeMounts", []).append({"name": _VOLUME, "mountPath": f"/{_VOLUME}"})
