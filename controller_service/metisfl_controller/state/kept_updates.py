"""Stores the latest updates of each learner for inspection. Nothing else uses them."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Buffer
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.state.models import remove_unfinished, write_model

_SUFFIX = ".safetensors"


@dataclass(frozen=True)
class KeptUpdate:
    """The update that `learner` made from version `base_version`. `file`: relative to the directory of all updates."""

    learner: str
    base_version: int
    file: str
    bytes: int
    created_at: float


class KeptUpdates:
    """A folder for each learner, with a safetensors file for each of its last `keep` updates.

    A file contains all tensors in their own dtype. Its metadata say whether it is a whole model or an update. In an
    update, trainable floating-point tensors are differences to the base version as the learner received it.
    """

    def __init__(self, directory: Path, keep: int, allocate: Callable[[int], Buffer]) -> None:
        """Keep updates in `directory`, and remove the files that a killed controller has left unfinished.

        `allocate` returns zeroed, aligned buffers for decoding updates. Raises OSError.
        """
        self._directory = directory
        self._keep = keep
        self._allocate = allocate
        for folder in directory.glob("*/"):
            remove_unfinished(folder)

    def write(self, task: TaskId, encoding: Encoding, content: Buffer) -> None:
        """Store the result of a task, and remove the learner's oldest ones if there are more than `keep`. Blocks.
        Raises OSError."""
        folder = self._directory / task.learner
        # Incarnation and attempt distinguish updates from the same version.
        path = folder / f"v{task.base_version:06}-{task.incarnation:04}-{task.attempt:02}{_SUFFIX}"
        decoding_buffer = None if encoding.codec is Codec.FLOAT32 else self._allocate(encoding.layout.nbytes)
        metadata = {
            "metisfl.learner": task.learner,
            "metisfl.base_version": str(task.base_version),
            "metisfl.kind": "update" if encoding.updates else "model",
            "metisfl.codec": str(encoding.codec),
        }
        try:
            write_model(path, encoding.layout, encoding.decode(content, decoding_buffer), metadata)
        finally:
            path.with_suffix(".tmp").unlink(missing_ok=True)

        oldest_first = sorted(folder.glob(f"*{_SUFFIX}"), key=_creation_order)
        for outdated in oldest_first[: -self._keep]:
            outdated.unlink(missing_ok=True)

    def updates(self) -> list[KeptUpdate]:
        """List all stored updates, by learner and oldest first. This blocks."""
        updates = []
        paths = self._directory.glob(f"*/*{_SUFFIX}")
        for path in sorted(paths, key=lambda path: (path.parent.name, _creation_order(path))):
            with suppress(FileNotFoundError):  # evicted meanwhile
                stat = path.stat()

                # A name begins with "v" and the base version, as in v000012-0001-01.
                base_version = int(path.name[1:].partition("-")[0])
                file = str(path.relative_to(self._directory))
                updates.append(KeptUpdate(path.parent.name, base_version, file, stat.st_size, stat.st_mtime))
        return updates


def _creation_order(path: Path) -> tuple[int, int, int]:
    """Return a sort key that is larger for newer files.

    The incarnation comes first, because a controller that restarts without checkpoints begins again at version 0.
    """
    base, incarnation, attempt = map(int, path.name[1:].removesuffix(_SUFFIX).split("-"))
    return incarnation, base, attempt
