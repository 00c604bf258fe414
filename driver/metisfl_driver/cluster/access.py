"""A connection to the cluster of a kubeconfig context or of this pod."""

import json
import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from urllib3 import Timeout
from urllib3.exceptions import HTTPError, ReadTimeoutError

from metisfl.spec.reading.documents import yaml_text
from metisfl_driver.cluster import ClusterError as ClusterError
from metisfl_driver.cluster.connection.building import Connection, Connector
from metisfl_driver.cluster.connection.credentials import CredentialsError
from metisfl_driver.cluster.connection.kubeconfig import (
    Context,
    KubeconfigError,
    Server,
    UnknownContextError,
    User,
    read_context,
)
from metisfl_driver.cluster.connection.proxies import CONNECT_SECONDS, Address
from metisfl_driver.cluster.forwarding import ForwardedPort, ForwardingError, UnauthorizedError, forward_port

FIELD_MANAGER = "metisfl"
"""The name under which the API server records the fields that `Cluster.apply` sets."""

_CHUNK_BYTES = 1 << 20
_READ_SECONDS = 60

_SERVICE_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")

Json = dict[str, Any]


class NoKubeconfigError(ClusterError):
    """No cluster is configured."""


class RefusedError(ClusterError):
    """A response with an error status.

    `by_api_server` is True if the API server itself has refused, and False if the service behind it has.
    """

    def __init__(self, code: int, message: str, by_api_server: bool) -> None:
        super().__init__(message)
        self.code = code
        self.by_api_server = by_api_server


@dataclass(frozen=True)
class Cluster:
    """A connection to a cluster, with the default namespace."""

    connector: Connector
    context: str
    namespace: str
    _forbidden: list[ForwardingError] = field(default_factory=list, init=False, repr=False, compare=False)
    """The refusal to forward ports, if there was one. Later requests then do not try again."""

    @property
    def location(self) -> str:
        return f"namespace '{self.namespace}' (context '{self.context}')"

    def get(self, path: str, query: Mapping[str, str] | None = None, headers: Mapping[str, str] | None = None) -> Any:
        """Send a GET request, and return the decoded JSON. Raises RefusedError, or ClusterError without a response."""
        return self._read_json(self._call("GET", path, headers or {}, query or {}))

    def merge(self, path: str, body: Json) -> Any:
        """Apply a JSON merge patch. Raises as `get`."""
        return self._read_json(self._call("PATCH", path, {"Content-Type": "application/merge-patch+json"}, {}, body))

    def create(self, path: str, manifest: Json) -> Any:
        """POST to a collection. Raises as `get`."""
        return self._read_json(self._call("POST", path, {"Content-Type": "application/json"}, {}, manifest))

    def apply(self, path: str, manifest: Json, *, dry_run: bool = False) -> Any:
        """Create or change an object with a server-side apply. Raises as `get`."""
        query = {"fieldManager": FIELD_MANAGER, "force": "true"}
        if dry_run:
            query["dryRun"] = "All"
        headers = {"Content-Type": "application/apply-patch+yaml"}
        return self._read_json(self._call("PATCH", path, headers, query, yaml_text(manifest).encode()))

    def delete(self, path: str, uid: str, *, dependents_first: bool = False) -> None:
        """Delete the object if it has this uid, and the objects that it owns. Raises as `get`.

        With `dependents_first`, the object stays until those are gone.
        """
        options = {
            "apiVersion": "v1",
            "kind": "DeleteOptions",
            "preconditions": {"uid": uid},
            "propagationPolicy": "Foreground" if dependents_first else "Background",
        }
        self._read_json(self._call("DELETE", path, {"Content-Type": "application/json"}, {}, options))

    def stream(
        self, path: str, query: Mapping[str, str] | None = None, headers: Mapping[str, str] | None = None
    ) -> Stream:
        """Send a GET request, and return its response to be read in pieces. Raises as `get`."""
        return Stream(self._call("GET", path, headers or {}, query or {}), self)

    def stream_from_pod(
        self, pod: str, port: int, path: str, query: Mapping[str, str], headers: Mapping[str, str]
    ) -> Stream:
        """Send a GET request to a server in a pod through a forwarded port, and return its response.

        Raises ForwardingError if the server is not reached, and RefusedError if it responds with an error.
        """
        response = self.forward(pod, port).get(_request_target(path, query), headers, _READ_SECONDS)
        stream = Stream(response, self)
        if response.status >= 400:
            with stream:
                raise _refusal_error(response.status, str(response.reason), b"".join(stream.chunks()))
        return stream

    def forward(self, pod: str, port: int) -> ForwardedPort:
        """Connect to a port of a pod. Raises ForwardingError, or ClusterError if there are no credentials."""
        if self._forbidden:
            raise ForwardingError(str(self._forbidden[0]), forbidden=True)
        pod_path = f"/api/v1/namespaces/{self.namespace}/pods/{pod}"
        connection = self._connection()
        try:
            try:
                return forward_port(connection, pod_path, port)
            except UnauthorizedError:
                return forward_port(self._connection(refused=connection), pod_path, port)
        except ForwardingError as error:
            if error.forbidden:
                self._forbidden.append(error)
            raise

    def unreachable(self, error: HTTPError) -> ClusterError:
        return ClusterError(f"the cluster of context '{self.context}' cannot be reached: {error}")

    def _read_json(self, response: Any) -> Any:
        """Read a response's body as JSON, and release its connection. Raises ClusterError."""
        try:
            return json.loads(response.read())
        except HTTPError as error:
            raise self.unreachable(error) from error
        except ValueError as error:
            raise ClusterError(f"the cluster of context '{self.context}' did not answer with JSON") from error
        finally:
            response.release_conn()

    def _call(
        self, method: str, path: str, headers: Mapping[str, str], query: Mapping[str, str], body: Any = None
    ) -> Any:
        """Send a request, and return the response with its body unread.

        If the credentials are refused, the request is sent once more with a new connection.
        """
        content: Any = json.dumps(body).encode() if isinstance(body, dict) else body
        all_headers = {"Accept": "application/json, */*", **headers}

        def send(connection: Connection) -> Any:
            try:
                target = _request_target(path, query)
                response = connection.request(method, target, all_headers, content, _timeout(query))
                if response.status >= 400:
                    raise _refusal_error(response.status, str(response.reason), response.read())
            except HTTPError as error:
                raise self.unreachable(error) from error
            return response

        connection = self._connection()
        try:
            return send(connection)
        except RefusedError as error:
            # A controller behind the API server's proxy asks for its own token, which new credentials do not replace.
            is_from_controller = "/proxy/" in path and not error.by_api_server
            if error.code != 401 or is_from_controller:
                raise
        return send(self._connection(refused=connection))

    def _connection(self, refused: Connection | None = None) -> Connection:
        """Return a connection with valid credentials, and not the one that was `refused`. Raises ClusterError."""
        try:
            return self.connector.connection(refused)
        except (KubeconfigError, CredentialsError) as error:
            raise ClusterError(f"the credentials of context '{self.context}' cannot be renewed: {error}") from error


@dataclass(frozen=True)
class Stream:
    """A response that is read while it arrives. Use it in a `with` statement."""

    response: Any
    cluster: Cluster

    def __enter__(self) -> Stream:
        return self

    def __exit__(self, *_: object) -> None:
        # The connection is closed, because the unread rest of this response would otherwise precede the next one.
        self.response.close()
        self.response.release_conn()

    @property
    def headers(self) -> Mapping[str, str]:
        headers: Mapping[str, str] = self.response.headers
        return headers

    def read(self, size: int, /) -> bytes:
        """Return up to `size` bytes of the body. Raises ClusterError if the connection breaks."""
        try:
            return bytes(self.response.read(size))
        except HTTPError as error:
            raise _interruption(error) from error

    def chunks(self) -> Iterator[bytes]:
        """Yield the body in pieces. Raises ClusterError if the connection breaks."""
        try:
            yield from self.response.stream(_CHUNK_BYTES)
        except HTTPError as error:
            raise _interruption(error) from error

    def lines(self) -> Iterator[str]:
        """Yield the lines of the body as they arrive. Raises ClusterError if the connection breaks."""
        incomplete = b""
        try:
            for chunk in self.response.stream(None, decode_content=True):
                *lines, incomplete = (incomplete + chunk).split(b"\n")
                for line in lines:
                    yield line.decode(errors="replace")
        except HTTPError as error:
            raise _interruption(error) from error
        if incomplete:
            yield incomplete.decode(errors="replace")


def connect(context: str | None, namespace: str | None, kubeconfig: Path | None = None) -> Cluster:
    """Connect to the cluster of a kubeconfig context, by default the current context and its namespace.

    `kubeconfig` replaces the files in KUBECONFIG. In a pod without a kubeconfig, this uses the pod's cluster,
    ServiceAccount and namespace, as kubectl does. Raises ClusterError.
    """
    names = str(kubeconfig or os.environ.get("KUBECONFIG") or "~/.kube/config").split(os.pathsep)
    files = [Path(name).expanduser().absolute() for name in names if name]
    is_in_pod = bool(os.environ.get("KUBERNETES_SERVICE_HOST"))
    if context is None and is_in_pod and not any(file.exists() for file in files):
        return _connect_from_pod(namespace)

    try:
        chosen = read_context(files, context)
        # The name is fixed here, so that a command stays with its cluster if the user switches to another context.
        connector = Connector(lambda: read_context(files, chosen.name))
    except (UnknownContextError, CredentialsError) as error:
        raise ClusterError(str(error)) from error
    except KubeconfigError as error:
        raise NoKubeconfigError(f"no usable kubeconfig: {error}; set KUBECONFIG or choose a --context") from error
    return Cluster(connector, chosen.name, namespace or chosen.namespace)


def _connect_from_pod(namespace: str | None) -> Cluster:
    """Connect with the pod's ServiceAccount. Raises ClusterError."""
    try:
        address = Address(
            "https", os.environ["KUBERNETES_SERVICE_HOST"], int(os.getenv("KUBERNETES_SERVICE_PORT", "443"))
        )
        server = Server(server=str(address), certificate_authority=str(_SERVICE_ACCOUNT / "ca.crt"))
        user = User(token_file=str(_SERVICE_ACCOUNT / "token"))
        namespace = namespace or os.environ.get("POD_NAMESPACE") or (_SERVICE_ACCOUNT / "namespace").read_text().strip()
        context = Context("in-cluster", namespace, server, user)
        return Cluster(Connector(lambda: context), context.name, namespace)
    except (KubeconfigError, OSError, ValueError) as error:
        raise ClusterError(
            f"no usable kubeconfig, and this pod's ServiceAccount cannot be used: {error}; "
            "set automountServiceAccountToken: true in the pod, or set KUBECONFIG"
        ) from error


def _interruption(error: HTTPError) -> ClusterError:
    # A forwarded port stays open and silent when its pod is deleted.
    is_silent = isinstance(error, ReadTimeoutError)
    cause = f"nothing has arrived for {_READ_SECONDS} seconds, as when a pod is restarted" if is_silent else error
    return ClusterError(f"the connection was interrupted: {cause}; try again")


def _request_target(path: str, query: Mapping[str, str]) -> str:
    return f"{path}?{urlencode(query)}" if query else path


def _timeout(query: Mapping[str, str]) -> Timeout:
    """Return the time limits of a request. A log that is followed has no read limit."""
    return Timeout(connect=CONNECT_SECONDS, read=None if query.get("follow") == "true" else _READ_SECONDS)


def _refusal_error(code: int, reason: str, text: bytes) -> RefusedError:
    """Return the error for a failed response. A body of kind Status shows that the API server itself has sent it."""
    try:
        body = json.loads(text or b"null")
    except ValueError:
        body = None
    if isinstance(body, dict) and body.get("kind") == "Status":
        return RefusedError(code, str(body.get("message") or body.get("reason")), by_api_server=True)
    detail = body.get("detail") if isinstance(body, dict) else None
    return RefusedError(code, str(detail or f"{code} {reason}"), by_api_server=False)
