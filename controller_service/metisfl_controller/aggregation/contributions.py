"""The latest model of each learner on disk, for rules that use them in later rounds. Each is one file, which is mapped
to read it.

A manifest lists the files that count. It is stored with the model version that was made from them. So a file is written
and synced before a version refers to it, and removed once no stored version does.
"""

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import numpy as np
import xxhash

from metisfl.host.durability import make_directory, sync
from metisfl.host.platforms import sync_data
from metisfl.wire.layout import Buffer
from metisfl_controller.aggregation.mapped import WRITTEN_BACK_BYTES, mapped_file, release


@dataclass(frozen=True)
class Contribution:
    """The latest model of a learner, and its weight."""

    file: str
    weight: float
    checksum: str
    """XXH3-64 of the file, in hexadecimal."""

    largest: tuple[float, ...] = ()
    """The largest |x| of each segment."""


class Contributions:
    """The latest model of each learner. All methods block. Changes are only durable after `sync`."""

    def __init__(self, directory: Path, nbytes: int) -> None:
        """Keep models of `nbytes` each in `directory`. Raises OSError if that cannot be created."""
        make_directory(directory)
        self._directory = directory
        self._nbytes = nbytes
        self._by_learner: dict[str, Contribution] = {}
        self._last_file_number = 0
        self._unsynced: set[str] = set()

    def __getitem__(self, learner: str) -> Contribution:
        return self._by_learner[learner]

    def get(self, learner: str) -> Contribution | None:
        return self._by_learner.get(learner)

    @property
    def learners(self) -> list[str]:
        """All learners that have contributed, ordered by name."""
        return sorted(self._by_learner)

    def weighted_largest(self, segments: int) -> list[float]:
        """Return, for each segment, an upper bound of the weighted sum of these models: Σ_k p_k · max |w_k|."""
        bounds = []
        for segment in range(segments):
            bounds.append(math.fsum(entry.weight * entry.largest[segment] for entry in self._by_learner.values()))
        return bounds

    @property
    def weights(self) -> list[float]:
        return [self._by_learner[learner].weight for learner in self.learners]

    def put(self, learner: str, model: Buffer, weight: float, largest: Sequence[float] = ()) -> None:
        """Write `model` to a new file, and record it as the learner's latest model.

        `largest` is the largest absolute value in each segment of the model. Raises OSError.
        """
        self._last_file_number += 1
        name = f"{learner}.{self._last_file_number:06}"

        digest = xxhash.xxh3_64()
        with (self._directory / name).open("wb") as file:
            for start in range(0, self._nbytes, WRITTEN_BACK_BYTES):
                piece = model[start : min(self._nbytes, start + WRITTEN_BACK_BYTES)]
                file.write(piece.data)
                digest.update(piece.data)
                release(piece, written=False)
                if self._nbytes > WRITTEN_BACK_BYTES:
                    # Otherwise, dirty pages of a large model could fill a container's memory.
                    file.flush()
                    sync_data(file.fileno())

        self._unsynced.add(name)
        self._by_learner[learner] = Contribution(name, weight, digest.hexdigest(), tuple(largest))

    def model(self, learner: str) -> Buffer:
        """The learner's latest model, as a read-only memory map. Raises OSError or ValueError."""
        return mapped_file(self._directory / self._by_learner[learner].file, self._nbytes)

    def sync(self) -> Buffer:
        """Make all files durable. Returns the manifest. Raises OSError."""
        for name in self._unsynced:
            if (path := self._directory / name).exists():
                sync(path)
        sync(self._directory)
        self._unsynced.clear()
        text = json.dumps({learner: asdict(entry) for learner, entry in self._by_learner.items()})
        return np.frombuffer(text.encode(), np.uint8)

    def restore(self, manifest: Buffer) -> None:
        """Return to the models that a manifest from `sync` lists. Raises ValueError if the manifest is invalid."""
        try:
            entries: Mapping[str, Mapping[str, Any]] = json.loads(manifest.tobytes())
            self._by_learner = {
                learner: Contribution(
                    file=str(entry["file"]),
                    weight=float(entry["weight"]),
                    checksum=str(entry["checksum"]),
                    largest=tuple(map(float, entry["largest"])),
                )
                for learner, entry in entries.items()
            }
        except (AttributeError, KeyError, TypeError) as error:
            raise ValueError(f"invalid manifest of contributions: {error}") from error

        # A file's name ends with a dot and its number.
        file_numbers = [int(entry.file.rpartition(".")[2]) for entry in self._by_learner.values()]
        self._last_file_number = max(file_numbers, default=0)
        self._unsynced.clear()

    def check(self) -> None:
        """Read all files. Raises OSError or ValueError if one is missing or damaged."""
        for learner, entry in self._by_learner.items():
            model = self.model(learner)
            digest = xxhash.xxh3_64()
            for start in range(0, model.size, WRITTEN_BACK_BYTES):
                piece = model[start : start + WRITTEN_BACK_BYTES]
                digest.update(piece.data)
                release(piece, written=False)
            if digest.hexdigest() != entry.checksum:
                raise ValueError(f"{entry.file}, the last model of {learner}, is damaged")

    def remove_all_but(self, *manifests: Buffer) -> None:
        """Remove files that are neither in use nor listed in one of the manifests."""
        needed_files = {entry.file for entry in self._by_learner.values()}
        for manifest in manifests:
            needed_files |= {entry["file"] for entry in json.loads(manifest.tobytes()).values()}
        for path in self._directory.iterdir():
            if path.name not in needed_files:
                path.unlink(missing_ok=True)
