"""The calls to the API server that reconciling needs, each with a time limit."""

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Protocol

import urllib3.exceptions
from kubernetes import client, config
from kubernetes.client.exceptions import ApiException
from kubernetes.dynamic import DynamicClient

from metisfl_operator.api_server.api_versions import MOVED, NEWER_FIELDS, ApiVersions, plurals, without_newer_fields
from metisfl_operator.api_server.kinds import KINDS
from metisfl_operator.api_server.tls import Connection
from metisfl_operator.names import FIELD_MANAGER
from metisfl_operator.resources.metadata import Manifest

CONNECT_SECONDS = 5
READ_SECONDS = 20
_TIMEOUT = (CONNECT_SECONDS, READ_SECONDS)
_LOG_BYTES = 1 << 20
PAGE_SIZE = 500
"""The number of objects in one response to a list. It limits the memory that the response needs."""


class KubeError(Exception):
    """A response other than success, with the server's message.

    `code` is the HTTP status, or 0 if there was no response. `fields` has the paths of the object's invalid fields.
    """

    def __init__(self, code: int, message: str, fields: Sequence[str] = ()) -> None:
        super().__init__(message)
        self.code = code
        self.fields = fields

    @property
    def rejected(self) -> bool:
        """Whether the object itself is probably invalid, so that its author should be told."""
        # In a server-side apply, API servers report a field with an invalid type as an internal error.
        return self.code in (400, 403, 422, 500)


class Kube(Protocol):
    """Calls to the API server. All methods raise KubeError."""

    def serves(self, kind: str) -> bool:
        """Whether the API server has this kind of an API group now."""
        ...

    def get(self, kind: str, namespace: str, name: str) -> Manifest | None: ...

    def peek(self, kind: str, namespace: str, name: str) -> Manifest | None:
        """Like `get`, but the result may be up to a minute old."""
        ...

    def list(self, kind: str, namespace: str, labels: str = "", fields: str = "") -> list[Manifest]: ...

    def search(self, kind: str, namespace: str, labels: str) -> Sequence[Manifest]:
        """Like `list`, but the result is current, and includes objects that the operator does not manage."""
        ...

    def scan(self, kind: str, namespace: str, labels: str = "", fields: str = "") -> Iterable[Manifest]:
        """Like `search`, but it requests one page of objects at a time."""
        ...

    def log(self, namespace: str, pod: str, query: Mapping[str, str]) -> bytes: ...

    def apply(self, manifest: Manifest) -> Manifest: ...

    def overwrite(self, manifest: Manifest) -> Manifest: ...

    def merge_status(self, manifest: Manifest) -> Manifest: ...

    def create(self, manifest: Manifest) -> Manifest: ...

    def delete(self, manifest: Manifest, *, force: bool = False) -> None: ...


@dataclass(frozen=True)
class KubeClient:
    """Implements `Kube` with the official client."""

    dynamic: DynamicClient
    may_write: Callable[[], bool] = lambda: True
    """Returns whether writing is allowed. It is called before each write, because leadership can end during a pass."""

    @classmethod
    def connect(cls) -> KubeClient:
        """Use the pod's service account, or the kubeconfig if there is none."""
        settings = client.Configuration()
        try:
            config.load_incluster_config(client_configuration=settings)
        except config.ConfigException:
            config.load_kube_config(client_configuration=settings)
        api_client = client.ApiClient(settings)
        connection = Connection(server=settings.host, ca_path=settings.ssl_ca_cert, insecure=not settings.verify_ssl)
        # The client has no setting for a context.
        api_client.rest_client.pool_manager.connection_pool_kw["ssl_context"] = connection.as_ssl_context()
        return cls.over(api_client)

    @classmethod
    def over(cls, api_client: client.ApiClient) -> KubeClient:
        return cls(DynamicClient(api_client, discoverer=lambda *_: None))

    def serves(self, kind: str) -> bool:
        return KINDS[kind].plural in self._resources(KINDS[kind].api_version)

    def get(self, kind: str, namespace: str, name: str) -> Manifest | None:
        if not self._may_have_kind(kind):
            return None
        try:
            return self._call("get", self._path(kind, namespace, name))
        except KubeError as error:
            if error.code == 404:
                return None
            raise

    def peek(self, kind: str, namespace: str, name: str) -> Manifest | None:
        return self.get(kind, namespace, name)

    def list(self, kind: str, namespace: str, labels: str = "", fields: str = "") -> list[Manifest]:
        """List objects, in all namespaces if `namespace` is empty. There are none if the server lacks this kind."""
        return [*self.scan(kind, namespace, labels, fields)]

    def scan(self, kind: str, namespace: str, labels: str = "", fields: str = "") -> Iterator[Manifest]:
        if not self._may_have_kind(kind):
            return
        query = {"label_selector": labels or None, "field_selector": fields or None, "limit": PAGE_SIZE}
        while True:
            try:
                page = self._call("get", self._path(kind, namespace), **query)
            except KubeError as error:
                if error.code == 404:
                    return
                raise
            yield from page["items"]
            if not page["metadata"].get("continue"):
                return
            query["_continue"] = page["metadata"]["continue"]

    def search(self, kind: str, namespace: str, labels: str) -> Sequence[Manifest]:
        return self.list(kind, namespace, labels)

    def log(self, namespace: str, pod: str, query: Mapping[str, str]) -> bytes:
        """The log of a pod, or its last megabyte."""
        path = self._path("Pod", namespace, pod, "log")
        text = b""
        with _translated_errors():
            response = self.dynamic.request(
                "get", path, query_params=[*query.items()], serialize=False, _request_timeout=_TIMEOUT
            )
            while piece := response.read(_LOG_BYTES):
                text = (text + piece)[-_LOG_BYTES:]
        return text

    def apply(self, manifest: Manifest) -> Manifest:
        meta = manifest["metadata"]
        return self._call(
            "patch",
            self._path(manifest["kind"], meta["namespace"], meta["name"]),
            body=yaml_text(self._adapted_to_server(manifest)),
            # With a charset, because some versions of the client would otherwise serialise the text again.
            content_type="application/apply-patch+yaml; charset=utf-8",
            field_manager=FIELD_MANAGER,
            force_conflicts=True,
        )

    def overwrite(self, manifest: Manifest) -> Manifest:
        """Like `apply`, but replaces lists completely. Server-side apply keeps entries that others have added."""
        return self._merge(manifest)

    def merge_status(self, manifest: Manifest) -> Manifest:
        """Merge `manifest` into the object's status. A null removes the field."""
        return self._merge(manifest, "status")

    def create(self, manifest: Manifest) -> Manifest:
        return self._call("post", self._path(manifest["kind"], manifest["metadata"]["namespace"]), body=manifest)

    def delete(self, manifest: Manifest, *, force: bool = False) -> None:
        """Delete this object, but not a later one with the same name. Does nothing if it no longer exists.

        With `force`, a pod is removed at once, without its node's confirmation.
        """
        meta = manifest["metadata"]
        options: Manifest = {"preconditions": {"uid": meta["uid"]}, "propagationPolicy": "Background"}
        if force:
            options["gracePeriodSeconds"] = 0
        try:
            self._call("delete", self._path(manifest["kind"], meta["namespace"], meta["name"]), body=options)
        except KubeError as error:
            if error.code not in (404, 409):
                raise

    def _merge(self, manifest: Manifest, *subresource: str) -> Manifest:
        meta = manifest["metadata"]
        return self._call(
            "patch",
            self._path(manifest["kind"], meta["namespace"], meta["name"], *subresource),
            body=self._adapted_to_server(manifest),
            content_type="application/merge-patch+json",
            field_manager=FIELD_MANAGER,
        )

    @cached_property
    def _versions(self) -> ApiVersions:
        return ApiVersions(self._resources)

    @cached_property
    def _minor_version(self) -> int:
        return int(self._call("get", "/version")["gitVersion"].split(".")[1])

    def _resources(self, version: str) -> set[str]:
        """Return the plurals of the kinds in a group/version. The set is empty if the server lacks that version."""
        try:
            return plurals(self._call("get", f"/apis/{version}"))
        except KubeError as error:
            if error.code != 404:
                raise
            return set()

    def _may_have_kind(self, kind: str) -> bool:
        """Return False for a kind in `MOVED` that the server lacks. All other kinds are assumed to exist."""
        plural = KINDS[kind].plural
        return plural not in MOVED or self._versions.of(plural) is not None

    def _version(self, kind: str) -> str:
        """Return the group/version under which this server has a kind in `MOVED`.

        Raises KubeError if the server does not have the kind.
        """
        row = KINDS[kind]
        version = self._versions.of(row.plural)
        if version is None:
            raise KubeError(400, f"this cluster does not support {kind}: install what provides it ({row.api_version})")
        return version

    def _adapted_to_server(self, manifest: Manifest) -> Manifest:
        """Return the manifest with the API version that this server has, and without fields that are too new for it."""
        kind = manifest["kind"]
        if kind in NEWER_FIELDS:
            manifest = without_newer_fields(manifest, self._minor_version)
        if KINDS[kind].plural in MOVED:
            return {**manifest, "apiVersion": self._version(kind)}
        return manifest

    def _path(self, kind: str, namespace: str, *rest: str) -> str:
        """Return the URL path of a kind's objects. `rest` can add an object's name and a subresource."""
        row = KINDS[kind]
        version = self._version(kind) if row.plural in MOVED else row.api_version
        root = "apis" if row.group else "api"
        scope = ("namespaces", namespace) if namespace else ()
        return "/" + "/".join((root, version, *scope, row.plural, *rest))

    def _call(self, method: str, path: str, **parameters: Any) -> Manifest:
        """Send a request and return the response. Raises KubeError, also for a write if `may_write` forbids it."""
        if method != "get" and not self.may_write():
            raise KubeError(0, "this replica of the operator is not the leader")
        # The serializer returns responses as dictionaries, which the client would otherwise wrap.
        with _translated_errors():
            answer: Manifest = self.dynamic.request(
                method, path, serializer=lambda _, data: data, _request_timeout=_TIMEOUT, **parameters
            )
        return answer


@contextmanager
def _translated_errors() -> Iterator[None]:
    """Raise the errors of the Kubernetes client and of the network as KubeError."""
    try:
        yield
    except ApiException as error:
        raise _kube_error(error) from error
    except (urllib3.exceptions.HTTPError, OSError) as error:
        raise KubeError(0, f"the API server does not answer: {error}") from error


def yaml_text(manifest: Manifest) -> bytes:
    """Encode a manifest as JSON that is also valid YAML, which API servers expect in a server-side apply.

    YAML escapes characters beyond U+FFFF, such as emoji, in another way, and requires escapes for some other
    characters.
    """
    text = json.dumps(manifest, ensure_ascii=False)
    return re.sub("[\x7f-\uffff]", lambda found: f"\\u{ord(found[0]):04x}", text).encode()


def _kube_error(error: ApiException) -> KubeError:
    """Convert the client's error, using the message of the Status object in the response if there is one."""
    code = int(error.status or 0)
    try:
        answer = json.loads(error.body)
        causes = (answer.get("details") or {}).get("causes") or ()
        return KubeError(code, str(answer["message"]), [str(cause.get("field", "")) for cause in causes])
    except TypeError, ValueError, KeyError, AttributeError:
        return KubeError(code, str(error.reason or error))
