"""Describes the volume with a project's initial model, which is too large for a ConfigMap. `sending` fills it."""

import math
import shlex
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from metisfl.wire.shards import all_files, entry_file, model_sha256

_VOLUME = "submitted-model"


@dataclass(frozen=True)
class ModelVolume:
    """A model on this machine, and the claim that gets a copy of it."""

    path: Path
    """The file or folder that the spec names."""

    files: list[Path]
    """The model's only file, or its shards and then their index."""

    sha256: str
    claim: str
    size: str
    """The size of the claim, as a Kubernetes quantity."""

    storage_class: str | None

    @classmethod
    def of(cls, path: Path, federation: str, storage_class: str | None) -> ModelVolume:
        """Name the claim after the federation and the content of a file or folder. Raises OSError and ValueError."""
        entry = entry_file(path)
        files = all_files(entry)
        sha256 = model_sha256(entry)
        gibibytes = math.floor(1.2 * sum(file.stat().st_size for file in files) / 2**30) + 1
        return cls(path, files, sha256, f"{federation}-model-{sha256[:8]}", f"{gibibytes}Gi", storage_class)

    @property
    def command(self) -> str:
        """The shell command that fills the claim, for those who apply the objects themselves."""
        first, *others = (f"metisfl data put {shlex.quote(str(file))} --claim {self.claim}" for file in self.files)
        return " && ".join([f"{first} --create {self.size}", *others])

    def mount_in(self, spec: dict[str, Any]) -> None:
        """Change a Federation's spec so that its controller reads the copy."""
        copy = f"/{_VOLUME}/{self.files[-1].name}"
        spec["initialModel"] = {"sha256": self.sha256, **spec["initialModel"], "file": copy}
        controller = spec.setdefault("controller", {})
        source = {"claimName": self.claim, "readOnly": True}
        controller.setdefault("volumes", []).append({"name": _VOLUME, "persistentVolumeClaim": source})
        controller.setdefault("volumeMounts", []).append({"name": _VOLUME, "mountPath": f"/{_VOLUME}"})
