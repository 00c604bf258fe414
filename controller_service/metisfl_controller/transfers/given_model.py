"""Opens the model in `spec.initialModel`: local files, or files that are downloaded first."""

import asyncio
import filecmp
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO
from urllib.parse import quote, urljoin, urlsplit

from metisfl.api.access import token_headers
from metisfl.archive.manifest import HISTORY
from metisfl.host.downloads import SHA256_HEADER, VERSION_HEADER, DownloadError
from metisfl.host.urls import redacted
from metisfl.logs import ContextLogger
from metisfl.spec.initial_model import InitialModelSource, InitialModelSpec, InitialVersion
from metisfl.wire.model_files import (
    GLOBAL_BESIDE_NAMED,
    ModelOrigin,
    find_version,
    is_beside_named_models,
    is_of_mock_run,
    is_trained_version,
    named_files,
    origin_in,
)
from metisfl.wire.shards import entry_file, is_index, joint_sha256, shard_files, shard_names
from metisfl.wire.tensor_files import read_header


class GivenModelError(Exception):
    """The model does not exist, or is another one than expected. The message is for users."""


@dataclass(frozen=True)
class EarlierFederation:
    """The controller of the federation that provides the initial model."""

    address: str
    """Such as http://digits-controller:8080."""
    token: Path | None
    """File with the token for its REST API."""


async def open_given_model(
    spec: InitialModelSpec,
    earlier: EarlierFederation | None,
    folder: Path,
    log: ContextLogger,
    *,
    mock: bool = False,
    warn: Callable[[str], object],
) -> list[BinaryIO]:
    """Open the files of the spec's initial model for reading, after verifying its checksum if the spec has one.

    The first file has the model's metadata. Downloaded files use space in `folder` until they are closed. `mock` says
    that the federation runs on invented rows, and so may start from a model of such rows. `warn` gets a message if the
    model comes from an earlier run, but is not its result. Raises GivenModelError, and OSError if there is not enough
    space.
    """
    with ExitStack() as opened:
        if spec.from_ is InitialModelSource.FILE:
            files = await _open_local(Path(spec.file or ""), opened, warn)
        elif spec.from_ is InitialModelSource.URL:
            files = await _download_from_url(spec.url or "", opened, folder, log)
        else:
            files = [await _download_from_federation(spec, earlier, opened, folder, log)]
        await _verify(files, spec.sha256)

        if not mock and await asyncio.to_thread(is_of_mock_run, files[0]):
            raise GivenModelError("it is of a mock run on invented rows; only `metisfl run --mock` can start from it")
        if await asyncio.to_thread(is_beside_named_models, files[0]):
            warn(f"spec.initialModel {GLOBAL_BESIDE_NAMED}")
        opened.pop_all()
    return files


async def _open_local(path: Path, opened: ExitStack, warn: Callable[[str], object]) -> list[BinaryIO]:
    """Open a model's file, or the files in its folder."""
    try:
        entry = await asyncio.to_thread(entry_file, path)
        paths = await asyncio.to_thread(shard_files, entry)
        files: list[BinaryIO] = [opened.enter_context(await asyncio.to_thread(each.open, "rb")) for each in paths]
    except OSError as error:
        raise GivenModelError(f"{error.filename or path} cannot be read: {error.strerror}") from error
    except ValueError as error:
        raise GivenModelError(str(error)) from error

    if await asyncio.to_thread(named_files, entry):  # Files of release 0.9.0 do not say so themselves.
        warn(f"spec.initialModel {GLOBAL_BESIDE_NAMED}")
    elif result_file := await asyncio.to_thread(_other_result_beside, entry):
        warn(f"spec.initialModel is the final version of a run whose result is {result_file}; name that file")
    return files


async def _download_from_url(url: str, opened: ExitStack, folder: Path, log: ContextLogger) -> list[BinaryIO]:
    """Download a model's file, or an index and the shards beside it."""
    file, _ = await _download(url, {}, os.environ, opened, folder, log)
    if not is_index(urlsplit(url).path):
        return [file]
    try:
        with file:
            names = await asyncio.to_thread(shard_names, file)
    except ValueError as error:
        raise GivenModelError(str(error)) from error
    shards = []
    for name in names:
        shard, _ = await _download(urljoin(url, quote(name)), {}, os.environ, opened, folder, log)
        shards.append(shard)
    return shards


async def _download_from_federation(
    spec: InitialModelSpec, earlier: EarlierFederation | None, opened: ExitStack, folder: Path, log: ContextLogger
) -> BinaryIO:
    """Download a model from the controller of an earlier federation. Version 0 is refused, unless it was given."""
    if earlier is None:
        raise GivenModelError(f"federation '{spec.federation}' can only be found in a cluster and by `metisfl run`")
    wanted = "latest" if spec.version is InitialVersion.FINAL else "result"
    url = f"{earlier.address}/v1/models/{wanted}"
    try:
        token = await asyncio.to_thread(earlier.token.read_text) if earlier.token else None
        # Without a proxy, which could not reach a Service of the cluster, and would see the token.
        file, headers = await _download(url, token_headers(token), {}, opened, folder, log)
        await _verify([file], headers.get(SHA256_HEADER))
        if headers.get(VERSION_HEADER) == "0" and origin_in(read_header(file).metadata or {}) != ModelOrigin.GIVEN:
            raise GivenModelError("it is the untrained version 0")
    except FileNotFoundError as error:
        raise GivenModelError(f"there is no federation '{spec.federation}' in this namespace") from error
    except GivenModelError as error:
        raise GivenModelError(
            f"{error}. Federation '{spec.federation}' must have a trained model, and its controller must still run. "
            "If it has named models, fetch one with `metisfl model get --model`, and name that file"
        ) from error
    return file


def _other_result_beside(file: Path) -> Path | None:
    """Return the result of a run if `file` looks like it, but is the final version, as up to release 0.10.0."""
    if file.name != "model.safetensors":
        return None
    result = find_version(file.parent)
    return None if result == file or filecmp.cmp(result, file, shallow=False) else result


def is_from_a_federation(spec: InitialModelSpec, file: BinaryIO) -> bool:
    """Whether the model is known to have been trained by a federation, possibly on the learners' rows."""
    # The file of a model with frozen tensors may have no metadata of ours. `metisfl run` names it in the run's folder.
    if spec.from_ is InitialModelSource.FEDERATION:
        return True
    if spec.file:
        path = Path(spec.file)
        folder = path if path.is_dir() else path.parent
        if (folder / HISTORY).exists():
            return True
    try:
        return is_trained_version(read_header(file).metadata or {})
    except OSError, ValueError, TypeError:
        return False  # Reported when the model is read.


async def _download(
    url: str, headers: dict[str, str], proxies: Mapping[str, str], opened: ExitStack, folder: Path, log: ContextLogger
) -> tuple[BinaryIO, Mapping[str, str]]:
    """Download a file, which `opened` closes, and return it with the response's headers. Raises GivenModelError."""
    # Imported here, because most federations start from a learner's model, and httpx takes long to import.
    from metisfl_controller.transfers.resumed_download import download

    log.info("fetching the initial model from %s", redacted(url))
    try:
        file, response_headers = await download(url, headers, proxies, folder, log)
    except DownloadError as error:
        raise GivenModelError(str(error)) from error
    return opened.enter_context(file), response_headers


async def _verify(files: Sequence[BinaryIO], expected: str | None) -> None:
    """Raise GivenModelError if a SHA-256 is expected, and the files have another."""
    if not expected:
        return
    try:
        found = await asyncio.to_thread(joint_sha256, files)
    except OSError as error:
        raise GivenModelError(f"it cannot be read: {error.strerror}") from error
    if found != expected:
        subject = "its SHA-256" if len(files) == 1 else "the SHA-256 of its shards, joined in the order of their names,"
        raise GivenModelError(f"{subject} is {found}, and {expected} is expected")
