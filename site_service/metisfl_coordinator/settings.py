"""`coordinator.yaml`: the address of the coordinator's service, and whom it notifies."""

import re
from ipaddress import ip_address
from typing import Annotated, Literal

from pydantic import AfterValidator, Field, StringConstraints

from metisfl.host.listening import ALL_ADDRESSES
from metisfl.spec.fields import SpecModel

_Text = Annotated[str, StringConstraints(min_length=1, max_length=4096)]
_LABEL = r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?"
_ADDRESS = re.compile(rf"(\[[0-9a-f:.]+\]|{_LABEL}(\.{_LABEL})*):(?P<port>[0-9]{{1,5}})")


def host_and_port(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


def _checked_address(text: str) -> str:
    match = _ADDRESS.fullmatch(text.lower())
    if match is None or not 0 < int(match["port"]) <= 65_535:
        raise ValueError("must be HOST:PORT, such as fl.example.org:443")
    return match[0]


def _checked_endpoint(address: str) -> str:
    if host_and_port(address)[0] in (ALL_ADDRESSES, "::"):
        raise ValueError("must name a host that sites can reach")
    return address


# The length leaves room for a study's name in a server name.
_Address = Annotated[str, StringConstraints(max_length=189), AfterValidator(_checked_address)]


class Certificate(SpecModel):
    file: _Text
    """The PEM file with the certificate and its chain. It is read again when it changes."""

    key: _Text
    """The PEM file with its private key."""


class CoordinatorSpec(SpecModel):
    endpoint: Annotated[_Address, AfterValidator(_checked_endpoint)]
    """The HOST:PORT that sites connect to. A change applies when the service is restarted."""

    listen: _Address | None = None
    """The HOST:PORT on which the service listens. By default, the port of `endpoint` on all addresses. A change applies
    when the service is restarted."""

    certificate: Certificate | None = None
    """A certificate of a public authority for the inbox. By default, the service signs one with its own key."""

    notify: Annotated[list[_Text], Field(max_length=200)] = []
    """A command that gets each event as JSON on its standard input."""

    wait_seconds: Annotated[int, Field(ge=0, le=31_536_000)] = 3600
    """How long a study may wait for a site before the event `waiting` is sent."""

    poll_seconds: Annotated[int, Field(ge=1, le=86_400)] = 30
    """How often the service looks for events."""

    @property
    def host(self) -> str:
        return host_and_port(self.endpoint)[0]

    @property
    def listen_address(self) -> tuple[str, int]:
        return host_and_port(self.listen) if self.listen else (ALL_ADDRESSES, host_and_port(self.endpoint)[1])

    @property
    def inbox_url(self) -> str:
        return f"https://{self.endpoint.removesuffix(':443')}"

    @property
    def inbox_name(self) -> str:
        """The server name that sites send for the inbox. They send none if the host is an IP address."""
        try:
            ip_address(self.host)
        except ValueError:
            return self.host
        return ""

    def server_name(self, study: str) -> str:
        """Return the server name of a study. It needs no DNS record, because sites connect to `endpoint`."""
        return f"{study}.{self.inbox_name or 'metisfl.internal'}"


class Coordinator(SpecModel):
    api_version: Literal["metisfl.dev/v1alpha1"]
    kind: Literal["Coordinator"]
    spec: CoordinatorSpec
