"""Requests to the controller's REST API: `GET /v1/federation`, `PUT /v1/instances` and `PUT /v1/pods`."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol

import httpx

from metisfl.api import FederationDocument
from metisfl.api.client import ControllerClient
from metisfl.api.pods import PodsReport
from metisfl.api.transport import HttpTransport, Response, http_client
from metisfl_operator.names import HTTP_PORT

DEADLINE_SECONDS = 4.0


class ControllerApi(Protocol):
    """A client of controllers. All methods raise ControllerApiError. `token` is the controller's, if any."""

    def read(self, host: str, token: str | None) -> FederationDocument:
        """The status document of the controller at this address."""
        ...

    def announce(self, host: str, token: str | None, instances: Mapping[str, str]) -> None:
        """Tell the controller which learner pods exist: UID by learner."""
        ...

    def report_pods(self, host: str, token: str | None, report: PodsReport) -> None:
        """Tell the controller which learners fail, and why pods do not run."""
        ...


@dataclass(frozen=True)
class HttpControllerApi:
    """An HTTP client of controllers.

    It connects to IP addresses instead of names, so that it also works without cluster DNS.
    """

    client: httpx.Client
    port: int = HTTP_PORT

    @classmethod
    def create(cls) -> HttpControllerApi:
        # Connections are not reused, because the first request after a controller's restart would fail.
        return cls(http_client(DEADLINE_SECONDS, keep_alive=False))

    def read(self, host: str, token: str | None) -> FederationDocument:
        return self._controller(host, token).federation()

    def announce(self, host: str, token: str | None, instances: Mapping[str, str]) -> None:
        self._controller(host, token).announce(instances)

    def report_pods(self, host: str, token: str | None, report: PodsReport) -> None:
        self._controller(host, token).report_pods(report)

    def _controller(self, host: str, token: str | None) -> ControllerClient[Response]:
        address = f"[{host}]:{self.port}" if ":" in host else f"{host}:{self.port}"
        return ControllerClient(HttpTransport(self.client, lambda: address), lambda: token)
