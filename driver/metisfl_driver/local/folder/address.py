"""The addresses at which sites and web pages reach the controller of a local run. A resumed run keeps them."""

import ipaddress
import json
import re
import socket
from dataclasses import asdict, dataclass

from metisfl.host.files import write_text
from metisfl.spec import FederationSpec
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError

_HOST_AND_PORT = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]{1,253}):([0-9]{1,5})")
_EVERYWHERE = {"0.0.0.0": "127.0.0.1", "[::]": "[::1]"}
"""The hosts that stand for all addresses of this machine, and one of those addresses."""


@dataclass(frozen=True)
class SiteAddress:
    """Where sites reach the controller. Both addresses have the form host:port."""

    listen: str | None = None
    """Where the controller listens for gRPC. By default, on a free port that only this machine can reach."""

    endpoint: str | None = None
    """What sites connect to. By default, the same as `listen`."""

    @property
    def is_for_other_machines(self) -> bool:
        if self.endpoint is not None:
            return True
        return not _is_loopback(_host_of(self.listen or "localhost:0"))

    def checked(self, spec: FederationSpec, folder: RunFolder, *, resume: bool) -> SiteAddress:
        """Complete and validate the address for a run. A resumed run keeps the parts that are not given.

        Raises RunFolderError if sites could not use the address, if it is not free, or if it is open to other machines
        without TLS.
        """
        if not any(group.external for group in spec.learner_groups):
            if self.listen or self.endpoint:
                raise RunFolderError("--listen and --endpoint are for sites, and no learner group has external: true")
            return self

        stored = _read_stored_address(folder) if resume else SiteAddress()
        listen = self.listen or stored.listen
        endpoint = self.endpoint or stored.endpoint
        if listen is None:
            if endpoint is not None:
                raise RunFolderError("--endpoint requires --listen, the address of this machine that it leads to")
            return self

        host, port = _host_and_port("--listen", listen)
        if endpoint is not None:
            endpoint_host, endpoint_port = _host_and_port("--endpoint", endpoint)
            if endpoint_host in _EVERYWHERE or not endpoint_port or not port:
                raise RunFolderError("--endpoint needs a host that sites can reach, and both options a port above 0")
        elif host in _EVERYWHERE:
            raise RunFolderError(f"sites cannot connect to {listen}: name this machine with --endpoint HOST:PORT")

        is_local = _is_loopback(_host_of(listen)) and _is_loopback(_host_of(endpoint or listen))
        if not spec.security.tls.enabled and not is_local:
            raise RunFolderError(
                "with security.tls.mode Disabled, anyone who reaches this address could join and read the model: "
                "remove that setting, or use a loopback address"
            )
        _check_free(host, port, is_kept=self.listen is None)
        return SiteAddress(listen, endpoint)

    def save(self, folder: RunFolder) -> None:
        """Store the address in the folder of a run. Raises OSError."""
        write_text(folder.address, json.dumps(asdict(self)))


def from_this_machine(listen: str) -> str:
    """The address at which processes of this machine reach a server that listens there."""
    host, _, port = listen.rpartition(":")
    return f"{_EVERYWHERE.get(host, host)}:{port}"


def earlier_page_port(folder: RunFolder) -> int:
    """Return the port of the run's last start, at which open web pages wait for it, or 0 if it is unknown or taken."""
    try:
        host, port = _host_and_port("http", json.loads(folder.endpoints.read_bytes())["http"])
        _check_free(host, port, is_kept=False)
    except OSError, ValueError, KeyError, TypeError, RunFolderError:
        return 0
    return port


def _read_stored_address(folder: RunFolder) -> SiteAddress:
    """Read the address that the run had at its last start. Raises RunFolderError if its file is damaged."""
    file = folder.address
    try:
        if file.exists():
            document = json.loads(file.read_text(encoding="utf-8"))
            return SiteAddress(str(document["listen"]), document["endpoint"] and str(document["endpoint"]))
        # Folders that earlier releases have stored only have the controller's own file.
        file = folder.endpoints
        if not file.exists():
            return SiteAddress()
        return SiteAddress(listen=str(json.loads(file.read_text(encoding="utf-8"))["grpc"]))
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise RunFolderError(f"{file} cannot be read; remove it, and give the address with --listen") from error


def _host_and_port(option: str, address: str) -> tuple[str, int]:
    """Split the value of `option` into its host and its port. Raises RunFolderError if it is not HOST:PORT."""
    match = _HOST_AND_PORT.fullmatch(address)
    if match is None or int(match[2]) > 65_535:
        raise RunFolderError(f"{option} {address!r} is not HOST:PORT, such as 10.0.0.5:50051 or [fd00::5]:50051")
    return match[1], int(match[2])


def _host_of(address: str) -> str:
    return address.rpartition(":")[0]


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return host == "localhost"


def _check_free(host: str, port: int, *, is_kept: bool) -> None:
    """Raise RunFolderError if the controller could not listen at this address.

    `is_kept` means that the address comes from the run's last start, so that the sites' bundles already contain it.
    """
    family = socket.AF_INET6 if host.startswith("[") else socket.AF_INET
    try:
        with socket.socket(family) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((host.strip("[]"), port))
    except (OSError, TypeError) as error:
        advice = "choose another address with --listen"
        if is_kept:
            advice = f"the sites' bundles lead there, so free it, or {advice} and send them the new bundles"
        reason = getattr(error, "strerror", None) or error
        raise RunFolderError(f"cannot listen on {host}:{port}: {reason}; {advice}") from error
