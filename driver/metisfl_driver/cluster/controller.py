"""Requests to a federation's controller through a forwarded port, or else through the API server's proxy."""

import base64
import binascii
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from metisfl.api import FederationDocument
from metisfl.api.access import TOKEN_FILE
from metisfl.api.client import ControllerClient, DocumentError, Version
from metisfl.api.statistics import StatisticsDocument
from metisfl.api.transport import HttpRequest
from metisfl.archive import ArchiveError, Manifest, verify
from metisfl.archive.reading import read_code
from metisfl.encryption.downloads import decrypting
from metisfl.encryption.keys import ModelKey
from metisfl.federation.names import controller_name, token_secret
from metisfl.host.downloads import SHA256_HEADER, VERSION_HEADER, save
from metisfl.host.durability import sync
from metisfl.host.files import renaming, unfinished_path
from metisfl.host.progress import Progress, reported
from metisfl.user_code.kept_code import CodeHistory
from metisfl_driver.cluster.access import Cluster, ClusterError, Json, RefusedError, Stream
from metisfl_driver.cluster.federations import federation
from metisfl_driver.cluster.formatting import holds, main_condition
from metisfl_driver.cluster.forwarding import ForwardingError
from metisfl_driver.cluster.waking import with_controller

_PORT = 8080
_NOT_REACHED = "error trying to reach service"
"""How the API server reports that it cannot connect to a pod that is ready."""
_NOT_LISTENING = "connection refused"


def fetch_model(
    cluster: Cluster,
    name: str,
    version: Version | None,
    target: Path,
    key: ModelKey | None = None,
    model: str | None = None,
    report: Progress = lambda *_: None,
) -> int | None:
    """Download a model of Federation `name` to `target`, and return its version, or None if that is not known.

    Without `version`, this takes the published model, or else the newest one. With `key`, the model is decrypted.

    Raises ClusterError if there is no such federation or its controller has no such model, DownloadError if the model
    arrives damaged, EncryptionError if it cannot be decrypted, and OSError if `target` cannot be written.
    """
    with open_model(cluster, name, version, model) as stream:
        number = version if isinstance(version, int) else _stated_version(stream)
        with decrypting(target, key, number) as file:
            save(_download(stream, report), file, stream.headers.get(SHA256_HEADER))
    return number


def _download(stream: Stream, report: Progress) -> Iterator[bytes]:
    """Return the body of a response, and report how much of a large one has arrived."""
    return reported(stream.chunks(), "downloading", int(stream.headers.get("Content-Length", 0)), report)


def _stated_version(response: Stream) -> int | None:
    """Return the model version in a response's header, or None if it has none."""
    stated = response.headers.get(VERSION_HEADER) or ""
    return int(stated) if stated.isdecimal() else None


def open_model(cluster: Cluster, name: str, version: Version | None, model: str | None = None) -> Stream:
    """Open the model that `fetch_model` would download, for reading. Raises ClusterError as `fetch_model` does."""
    resource = with_controller(cluster, name)
    try:
        return _client(cluster, name).open_model(version, model=model)
    except RefusedError as error:
        raise ClusterError(_why_no_model(error, resource, cluster, name)) from error


def fetch_archive(cluster: Cluster, name: str, target: Path, report: Progress) -> tuple[Manifest, str]:
    """Download the archive of Federation `name`. Returns its manifest and its SHA-256.

    Raises ClusterError if there is no such federation or its controller does not provide an archive, ArchiveError if it
    arrives damaged, and OSError if `target` cannot be written.
    """
    resource = with_controller(cluster, name)
    try:
        stream = _client(cluster, name).open_archive()
    except RefusedError as error:
        raise ClusterError(_why_no_archive(error, resource, cluster, name)) from error
    partial_file = unfinished_path(target)
    with renaming(partial_file, target):
        with stream:
            save(_download(stream, report), partial_file, None)
        manifest_and_sha256 = verify(partial_file, report)
    sync(target.parent)
    return manifest_and_sha256


def kept_code(cluster: Cluster, name: str) -> CodeHistory:
    """Fetch the copies of the learners' code, from the beginning of the federation's archive.

    The result is empty if the controller has no archive to give. Raises ClusterError and OSError.
    """
    try:
        with _client(cluster, name).open_archive() as stream:
            return read_code(stream)
    except RefusedError as error:
        if error.code == 409 and not error.by_api_server:
            return CodeHistory()
        raise ClusterError(_why_no_answer(error, cluster, name)) from error
    except ArchiveError as error:
        raise ClusterError(f"the archive with the code of '{name}' cannot be read: {error}") from error


def progress(cluster: Cluster, name: str) -> FederationDocument:
    """Fetch the controller's status document. Raises ClusterError if the controller does not respond."""
    with client(cluster, name) as controller:
        return controller.federation()


def statistics(cluster: Cluster, name: str) -> StatisticsDocument | None:
    """Fetch the statistics of spec.table, or return None if there are none. Raises ClusterError."""
    with client(cluster, name) as controller:
        try:
            return controller.statistics()
        except RefusedError as error:
            if error.code == 404 and not error.by_api_server:
                return None
            raise


def event_lines(cluster: Cluster, name: str, last_id: str) -> Iterator[str]:
    """Yield the lines of the controller's event stream, starting after the event `last_id`.

    Raises ClusterError if the controller does not answer, or if the connection breaks.
    """
    try:
        stream = _client(cluster, name).open_events(last_id)
    except RefusedError as error:
        raise ClusterError(_why_no_answer(error, cluster, name)) from error
    with stream:
        yield from stream.lines()


@contextmanager
def client(cluster: Cluster, name: str) -> Iterator[ControllerClient[Stream]]:
    """Yield a client of the controller, and turn its errors into a ClusterError that explains them."""
    try:
        yield _client(cluster, name)
    except RefusedError as error:
        raise ClusterError(_why_no_answer(error, cluster, name)) from error
    except DocumentError as error:
        raise ClusterError(f"the controller of '{name}' and this command are of different releases: {error}") from error


def _client(cluster: Cluster, name: str) -> ControllerClient[Stream]:
    """Return a client that sends GET requests to a federation's controller.

    It uses a forwarded port, and otherwise the API server's proxy. Its requests raise RefusedError and ClusterError.
    """
    pod = f"{controller_name(name)}-0"
    proxy = f"/api/v1/namespaces/{cluster.namespace}/services/http:{controller_name(name)}:http/proxy"

    def transport(request: HttpRequest) -> Stream:
        assert request.method == "GET"
        try:
            return cluster.stream_from_pod(pod, _PORT, request.path, request.query, request.headers)
        except ForwardingError as error:
            # Some roles only allow the proxy, and some gateways and sandboxes cannot forward ports.
            return through_proxy(request, error)

    def through_proxy(request: HttpRequest, not_forwarded: ForwardingError) -> Stream:
        try:
            return cluster.stream(proxy + request.path, request.query, request.headers)
        except RefusedError as error:
            proxy_failed = error.by_api_server and (error.code == 403 or _NOT_REACHED in str(error))
            if not proxy_failed:
                raise
            message = f"port-forwarding failed ({not_forwarded}), and so did the API server's proxy ({error})"
            if _NOT_LISTENING in str(not_forwarded) and _NOT_LISTENING in str(error):
                # No NetworkPolicy is to blame. After each change of the Federation, its status lags for a moment.
                message = "it is probably restarting, because nothing listens on its port"
            raise RefusedError(error.code, message, by_api_server=True) from error

    return ControllerClient(transport, lambda: _token(cluster, name))


def _token(cluster: Cluster, name: str) -> str | None:
    """Return the controller's API token; None if it needs none, or if the user may not read its Secret."""
    path = f"/api/v1/namespaces/{cluster.namespace}/secrets/{token_secret(name)}"
    try:
        secret = cluster.get(path)
    except RefusedError:
        return None
    return content(secret, TOKEN_FILE)


def content(secret: Json, key: str) -> str:
    """Return one value of a Secret as text, or an empty string if it does not exist or is not text."""
    encoded = (secret.get("data") or {}).get(key, "")
    try:
        return base64.b64decode(encoded, validate=True).decode()
    except binascii.Error, UnicodeDecodeError:
        return ""


def _is_blocked(error: RefusedError, cluster: Cluster, name: str) -> bool:
    """Whether the operator reaches the controller, and the API server does not."""
    is_not_reached = error.by_api_server and error.code >= 500 and _NOT_REACHED in str(error)
    if not is_not_reached:
        return False
    try:
        return holds(federation(cluster, name), "ControllerAvailable")
    except ClusterError:
        return False


def _why_no_answer(error: RefusedError, cluster: Cluster, name: str) -> str:
    """Explain why a request to the controller was refused: a blocked proxy, a missing token, or no permission."""
    if _is_blocked(error, cluster, name):
        return (
            f"the controller of '{name}' is running, but cannot be reached: {error}. Unless it has just restarted, a "
            "NetworkPolicy blocks the proxy. Ask for permission to get and create pods/portforward, which no policy "
            "blocks. If this cluster cannot forward ports, add the address from which the proxy connects to the value "
            "networkPolicies.httpFrom of the operator's chart, beside any entries that it has"
        )
    if error.code == 401 and not error.by_api_server:
        return f"the controller of '{name}' requires a token: you need permission to get Secret {token_secret(name)}"
    if error.code in (401, 403):
        return f"you have no permission to reach the controller of '{name}': {error}"
    return f"the controller of '{name}' does not answer: {error}"


def _why_no_archive(error: RefusedError, found: Mapping[str, Any], cluster: Cluster, name: str) -> str:
    """Explain why a request for an archive has failed. `found` is the Federation object."""
    if not error.by_api_server and error.code == 409:
        return f"the controller of '{name}' cannot export an archive: {error}"
    is_unavailable = error.by_api_server and error.code in (404, 503)
    if is_unavailable and not _is_blocked(error, cluster, name):
        return (
            f"the controller of '{name}' is not running ({main_condition(found)}), so it cannot export an archive; "
            f"its data is on the Federation's volume claim, by default {controller_name(name)}"
        )
    return _why_no_answer(error, cluster, name)


def _why_no_model(error: RefusedError, found: Mapping[str, Any], cluster: Cluster, name: str) -> str:
    """Explain why a request for a model has failed. `found` is the Federation object."""
    if error.code in (401, 403) or _is_blocked(error, cluster, name):
        return _why_no_answer(error, cluster, name)
    if not error.by_api_server and error.code in (404, 422):
        return f"the controller of '{name}' has no such model: {error}"
    state = main_condition(found)
    return f"the controller of '{name}' is not ready ({state}): {error}; try again once ControllerAvailable is True"
