"""Saves a version of the model from a controller's state, such as that of a run's folder or of an archive."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from metisfl.api.client import Version
from metisfl.encryption.downloads import decrypting
from metisfl.encryption.keys import ModelKey
from metisfl.host.downloads import save
from metisfl.result import choose_result
from metisfl.wire.tensor_files import PIECE_BYTES

if TYPE_CHECKING:
    from metisfl_controller.state.store import Store


class NoSuchVersionError(ValueError):
    """The state does not have the version that was asked for."""


def save_version(
    store: Store, version: Version | Literal["result"] | None, target: Path, key: ModelKey | None
) -> tuple[int, int]:
    """Save a version, by default the final or else the newest one. Returns its number, and that of the run's result.

    The store must have a version. Raises NoSuchVersionError, DownloadError, EncryptionError and OSError.
    """
    outcome = store.snapshot().outcome
    stored = {entry.version: entry for entry in store.history.stored()}
    published_version = outcome.published_version if outcome is not None else None
    last = max(stored) if published_version is None else published_version
    best = store.best()
    result = choose_result(
        last=last, best=best.version if best else None, has_personal_tensors=store.history.has_personal_tensors()
    )
    if version == "best":
        if best is None:
            raise NoSuchVersionError("there is no best version: spec.evaluation.best must name a reported metric")
        version = best.version
    elif version == "result":
        version = result
    elif version is None:
        version = last
    if version not in stored:
        raise NoSuchVersionError(f"version {version} is not stored; there are {', '.join(map(str, stored))}")

    content = store.published(stored[version])
    with (
        content.open("rb") if isinstance(content, Path) else content as file,
        decrypting(target, key, version) as destination,
    ):
        pieces = iter(partial(file.read, PIECE_BYTES), b"")
        save(pieces, destination, stored[version].published.sha256)
    return version, result
