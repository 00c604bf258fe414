"""How requests of `metisfl.api.client` reach a controller: the interface, and its implementation for direct HTTP.

httpx takes a third of a second to import, so it is imported on first use.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Protocol, Self

if TYPE_CHECKING:
    import httpx

_CHUNK_BYTES = 1 << 20


class ControllerApiError(Exception):
    """A request to a controller has failed. Without a subclass: the controller did not respond."""


class StatusError(ControllerApiError):
    """The controller responded with a status other than success."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


@dataclass(frozen=True)
class HttpRequest:
    """A request to a controller. `path` begins with a slash."""

    method: str
    path: str
    query: Mapping[str, Any] = field(default_factory=dict)
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes | Iterable[bytes] | None = None


class Response(Protocol):
    """A successful response whose body is read while it arrives. Use it in a `with` statement."""

    def __enter__(self) -> Self: ...

    def __exit__(self, *_: object) -> None: ...

    @property
    def headers(self) -> Mapping[str, str]: ...

    def chunks(self) -> Iterator[bytes]: ...


def http_client(timeout_seconds: float, *, keep_alive: bool = True) -> httpx.Client:
    """Create the HTTP client for `HttpTransport`. The timeout applies to each part of a response."""
    import ssl

    import httpx

    limits = httpx.Limits(max_keepalive_connections=None if keep_alive else 0)
    # Proxies from the environment are not for controllers, which run on this machine or in this cluster.
    # Requests are plain HTTP, so the context trusts nobody. The default one would take long to load its certificates.
    trusts_nobody = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    return httpx.Client(timeout=timeout_seconds, limits=limits, trust_env=False, verify=trusts_nobody)


@dataclass(frozen=True)
class HttpTransport:
    """Sends each request to the host:port that `address` returns at that time. Raises ControllerApiError."""

    connections: httpx.Client
    address: Callable[[], str]

    def __call__(self, request: HttpRequest) -> Response:
        url = f"http://{self.address()}{request.path}"
        description = f"{request.method} {url}"
        with _http_errors(description):
            http_request = self.connections.build_request(
                request.method, url, params=request.query, headers=request.headers, content=request.body
            )
            response = self.connections.send(http_request, stream=True)
            if not response.is_success:
                response.read()
                raise StatusError(
                    response.status_code, f"{description}: status {response.status_code}: {_error_detail(response)}"
                )
        return _HttpResponse(response, description)


@dataclass(frozen=True)
class _HttpResponse:
    response: httpx.Response
    what: str

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.response.close()

    @property
    def headers(self) -> Mapping[str, str]:
        return self.response.headers

    def chunks(self) -> Iterator[bytes]:
        with _http_errors(self.what):
            yield from self.response.iter_bytes(_CHUNK_BYTES)


@contextmanager
def _http_errors(what: str) -> Iterator[None]:
    """Convert the errors of httpx in the block to ControllerApiError, whose message begins with `what`."""
    import httpx

    try:
        yield
    except httpx.HTTPError as error:
        raise ControllerApiError(f"{what}: {str(error) or type(error).__name__}") from error


def _error_detail(response: httpx.Response) -> str:
    """Return the controller's explanation of a failed request, or else the name of the HTTP status."""
    try:
        return str(response.json()["detail"])
    except ValueError, KeyError, TypeError:
        return response.reason_phrase
