"""Opens the model in `spec.initialModel`: a local file, or one that is downloaded first."""

import asyncio
import filecmp
import hashlib
import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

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
) -> BinaryIO:
    """Open the spec's initial model for reading, after verifying its checksum if the spec has one.

    A downloaded file uses space in `folder` until it is closed. `mock` says that the federation runs on invented rows,
    and so may start from a model of such rows. `warn` gets a message if the model comes from an earlier run, but is
    not its result. Raises GivenModelError, and OSError if there is not enough space.
    """
    file = await _fetch(spec, earlier, folder, log, warn)
    if not mock and await asyncio.to_thread(is_of_mock_run, file):
        file.close()
        raise GivenModelError("it is of a mock run on invented rows; only `metisfl run --mock` can start from it")
    if await asyncio.to_thread(is_beside_named_models, file):
        warn(f"spec.initialModel {GLOBAL_BESIDE_NAMED}")
    return file


async def _fetch(
    spec: InitialModelSpec,
    earlier: EarlierFederation | None,
    folder: Path,
    log: ContextLogger,
    warn: Callable[[str], object],
) -> BinaryIO:
    """Open the initial model from a local file, a URL, or the controller of an earlier federation."""
    if spec.from_ is InitialModelSource.FILE:
        path = Path(spec.file or "")
        file = await asyncio.to_thread(_open, path, spec.sha256)
        if await asyncio.to_thread(named_files, path):  # Files of release 0.9.0 do not say so themselves.
            warn(f"spec.initialModel {GLOBAL_BESIDE_NAMED}")
        elif result_file := await asyncio.to_thread(_other_result_beside, path):
            warn(f"spec.initialModel is the final version of a run whose result is {result_file}; name that file")
        return file
    if spec.from_ is InitialModelSource.URL:
        return await _download(spec.url or "", {}, os.environ, spec.sha256, folder, log)
    if earlier is None:
        raise GivenModelError(f"federation '{spec.federation}' can only be found in a cluster and by `metisfl run`")
    wanted = "latest" if spec.version is InitialVersion.FINAL else "result"
    url = f"{earlier.address}/v1/models/{wanted}"
    try:
        token = await asyncio.to_thread(earlier.token.read_text) if earlier.token else None
        # Without a proxy, which could not reach a Service of the cluster, and would see the token.
        return await _download(url, token_headers(token), {}, None, folder, log, trained=True)
    except FileNotFoundError as error:
        raise GivenModelError(f"there is no federation '{spec.federation}' in this namespace") from error
    except GivenModelError as error:
        raise GivenModelError(
            f"{error}. Federation '{spec.federation}' must have a trained model, and its controller must still run. "
            "If it has named models, fetch one with `metisfl model get --model`, and name that file"
        ) from error


def _other_result_beside(file: Path) -> Path | None:
    """Return the result of a run if `file` looks like it, but is the final version, as up to release 0.10.0."""
    if file.name != "model.safetensors":
        return None
    result = find_version(file.parent)
    return None if result == file or filecmp.cmp(result, file, shallow=False) else result


def is_from_a_federation(spec: InitialModelSpec, file: BinaryIO) -> bool:
    """Whether the model is known to have been trained by a federation, possibly on the learners' rows."""
    # The file of a model with frozen tensors may have no metadata of ours. `metisfl run` names it in the run's folder.
    if spec.from_ is InitialModelSource.FEDERATION or (spec.file and Path(spec.file).with_name(HISTORY).exists()):
        return True
    try:
        return is_trained_version(read_header(file).metadata or {})
    except OSError, ValueError, TypeError:
        return False  # Reported when the model is read.


def _open(path: Path, sha256: str | None) -> BinaryIO:
    try:
        file = path.open("rb")
        if sha256 is not None:
            _compare(hashlib.file_digest(file, "sha256").hexdigest(), sha256)
    except OSError as error:
        raise GivenModelError(f"{path} cannot be read: {error.strerror}") from error
    return file


async def _download(
    url: str,
    headers: dict[str, str],
    proxies: Mapping[str, str],
    sha256: str | None,
    folder: Path,
    log: ContextLogger,
    *,
    trained: bool = False,
) -> BinaryIO:
    """Download a model, and verify it against `sha256` or else the checksum that the server announces.

    With `trained`, version 0 of a federation is refused, unless that federation was given it. Raises
    GivenModelError.
    """
    # Imported here, because most federations start from a learner's model, and httpx takes long to import.
    from metisfl_controller.transfers.resumed_download import download

    log.info("fetching the initial model from %s", redacted(url))
    try:
        file, response_headers = await download(url, headers, proxies, folder, log)
    except DownloadError as error:
        raise GivenModelError(str(error)) from error
    try:
        actual_sha256 = await asyncio.to_thread(_digest, file)
        _compare(actual_sha256, sha256 or response_headers.get(SHA256_HEADER) or actual_sha256)
        is_initial = trained and response_headers.get(VERSION_HEADER) == "0"
        if is_initial and origin_in(read_header(file).metadata or {}) != ModelOrigin.GIVEN:
            raise GivenModelError("it is the untrained version 0")
    except BaseException:
        file.close()
        raise
    return file


def _digest(file: BinaryIO) -> str:
    file.flush()
    file.seek(0)
    return hashlib.file_digest(file, "sha256").hexdigest()  # type: ignore[call-overload, no-any-return]


def _compare(found: str, expected: str) -> None:
    if found != expected:
        raise GivenModelError(f"its SHA-256 is {found}, and {expected} is expected")
