"""A client for the REST API of a controller on this machine.

httpx takes a third of a second to import, so that is done when the first client is created.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Self, TypeVar

from pydantic import TypeAdapter

from metisfl.api import ActivityDocument, EvaluationDocument, FederationDocument, ModelDocument, RoundDocument
from metisfl.api.access import token_headers
from metisfl.api.documents import MAX_ACTIVITIES
from metisfl.host.downloads import SHA256_HEADER, save

if TYPE_CHECKING:
    import httpx

T = TypeVar("T")

_TIMEOUT_SECONDS = 5.0
_CHUNK_BYTES = 1 << 20


class UnreachableError(Exception):
    """The controller did not respond, or sent an unexpected response."""


def http_client(address: str, token: str | None, timeout_seconds: float) -> httpx.Client:
    """For a controller on this machine. `address`: host:port. `timeout_seconds`: for each part of a response."""
    import httpx

    # Proxies from the environment are not for loopback connections.
    return httpx.Client(
        base_url=f"http://{address}", headers=token_headers(token), timeout=timeout_seconds, trust_env=False
    )


class ControllerClient:
    """Context manager for one connection to `address`, host:port. `token`: the token that the REST API needs."""

    def __init__(self, address: str, token: str | None = None) -> None:
        self._http = http_client(address, token, _TIMEOUT_SECONDS)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        self._http.close()

    def federation(self) -> FederationDocument:
        """Raises UnreachableError, as every method here."""
        return self._read("/v1/federation", TypeAdapter(FederationDocument))

    def rounds(self, after: int, limit: int) -> list[RoundDocument]:
        """Rounds with numbers above `after`, oldest first, at most `limit`."""
        return self._read("/v1/rounds", TypeAdapter(list[RoundDocument]), {"after": after, "limit": limit})

    def evaluations(self, since: int, limit: int) -> list[EvaluationDocument]:
        """Metrics of each learner, for at most `limit` versions from `since` on."""
        return self._read("/v1/evaluations", TypeAdapter(list[EvaluationDocument]), {"since": since, "limit": limit})

    def models(self) -> list[ModelDocument]:
        return self._read("/v1/models", TypeAdapter(list[ModelDocument]))

    def activities(self) -> list[ActivityDocument]:
        """The newest that the controller knows, oldest first."""
        return self._read("/v1/activities", TypeAdapter(list[ActivityDocument]), {"limit": MAX_ACTIVITIES})

    def save_latest_model(self, target: Path) -> None:
        """Save the published model, or else the newest one. Also raises DownloadError and OSError."""
        import httpx

        try:
            with self._http.stream("GET", "/v1/models/latest") as response:
                response.raise_for_status()
                save(response.iter_bytes(_CHUNK_BYTES), target, response.headers.get(SHA256_HEADER))
        except httpx.HTTPError as error:
            raise UnreachableError(f"the model could not be fetched: {error}") from error

    def _read(self, path: str, adapter: TypeAdapter[T], query: Mapping[str, int] | None = None) -> T:
        import httpx

        try:
            response = self._http.get(path, params=query)
            response.raise_for_status()
            return adapter.validate_json(response.content)
        except (httpx.HTTPError, ValueError) as error:
            raise UnreachableError(f"GET {path}: {error}") from error
