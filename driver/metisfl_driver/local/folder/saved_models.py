"""Saves a run's result from files that its folder already has, so that large models are not there twice.

A result is a link to its stored version only if the user cannot overwrite it in place, which would destroy that
version. Root can, and so gets a copy, which shares the version's blocks if the file system allows that. The controller
never changes a version's file, so a continued run leaves the result alone.
"""

import hashlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from metisfl.api import ModelDocument
from metisfl.archive.manifest import model_file
from metisfl.host import links
from metisfl.host.files import replacing
from metisfl.host.progress import Progress, ReportingReader, unreported
from metisfl.wire.model_choice import ModelId
from metisfl_driver.local.folder.run_folder import RunFolder


def save_from_folder(
    folder: RunFolder,
    target: Path,
    model: ModelId,
    saved: Mapping[Path, ModelId],
    stored: Sequence[ModelDocument] = (),
    progress: Progress = unreported,
) -> bool:
    """Save a model as `target` from a file in the folder. Returns False if it has to be fetched instead.

    `saved` has the files that were saved before. `stored` has the versions whose files may be used. Raises OSError.
    """
    for file, saved_model in saved.items():
        if saved_model == model:
            links.duplicate(file, target)
            return True

    version = next((version for version in stored if version.version == model.version), None)
    if version is None:
        return False
    named_models = {named.name: named for named in version.named_models or ()}
    published = version if model.is_global else named_models[model.name]
    source = folder.versions / model_file(model.version, model.name)

    # The controller reports what is wrong with a file that is missing or damaged.
    with suppress(FileNotFoundError):
        # The stored file is smaller if it lacks frozen or tied tensors.
        if source.stat().st_size == published.bytes >= links.LINKED_BYTES:
            return _link_or_copy(source, target, published.sha256, progress)
    return False


def link_received_models(folder: RunFolder, saved: Mapping[Path, ModelId], progress: Progress = unreported) -> None:
    """Replace the large models that learners have downloaded by links to the `saved` files with the same content."""
    one_file_per_model = {model: file for file, model in saved.items()}.values()
    sources: dict[int, Path | None] = {}  # A learner's files may be links to each other, and are read only once.
    with suppress(OSError):  # The copies then stay.
        for received in folder.received_models():
            status = received.stat()
            if status.st_size < links.LINKED_BYTES:
                continue
            if status.st_ino not in sources:
                equal_files = (file for file in one_file_per_model if _has_same_content(received, file, progress))
                sources[status.st_ino] = next(equal_files, None)
            if source := sources[status.st_ino]:
                links.link_if_large(source, received)


def _has_same_content(received: Path, saved: Path, progress: Progress) -> bool:
    with received.open("rb") as first, saved.open("rb") as second:
        pieces = ReportingReader(first, f"checking the model of {received.parent.parent.name}", progress)
        return all(piece == second.read(len(piece)) for piece in pieces) and not second.read(1)


def _link_or_copy(source: Path, target: Path, sha256: str, progress: Progress) -> bool:
    """Save a stored version as `target`. Returns False if it is damaged. Raises OSError."""
    with source.open("rb") as file:
        digest = hashlib.sha256()
        for piece in ReportingReader(file, f"checking {target.name}", progress):
            digest.update(piece)
        if digest.hexdigest() != sha256:
            return False
        if links.protect(source) and links.link_if_large(source, target):
            return True

        file.seek(0)
        with replacing(target) as copy:
            if not links.clone(file, copy):
                copy.writelines(ReportingReader(file, f"saving {target.name}", progress))
    return True
