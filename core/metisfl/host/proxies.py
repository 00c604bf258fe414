"""Interprets the proxy variables: `http_proxy`, `https_proxy`, `all_proxy` and `no_proxy`, in either case.

Neither httpx nor urllib matches networks such as 10.0.0.0/8 in `no_proxy`, which is how clusters list their own
addresses. An IPv6 network there makes httpx fail.
"""

from collections.abc import Mapping
from contextlib import suppress
from ipaddress import ip_address, ip_network

_GRPC_VARIABLES = ("grpc_proxy", "https_proxy", "http_proxy")


def proxy_for(scheme: str, host: str, port: int, environment: Mapping[str, str]) -> str | None:
    """The URL of the proxy for a server, or None for a direct connection.

    `no_proxy` lists domains and addresses, each with or without a port, networks in CIDR notation, or `*`.
    """
    proxy = _read_variable(f"{scheme}_proxy", environment) or _read_variable("all_proxy", environment)
    exceptions = _read_variable("no_proxy", environment).lower().replace(",", " ").split()
    if not proxy or any(_is_exempt(entry, host.lower().strip("[]"), port) for entry in exceptions):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"


def proxy_of_grpc(endpoint: str, environment: Mapping[str, str]) -> str | None:
    """The URL of the proxy through which gRPC would reach `endpoint` (host:port), or None."""
    host, _, port = endpoint.rpartition(":")
    proxy = next((environment[name] for name in _GRPC_VARIABLES if name in environment), "")
    exceptions = environment.get("no_grpc_proxy", environment.get("no_proxy", ""))
    return proxy_for("https", host, int(port), {"https_proxy": proxy, "no_proxy": exceptions})


def ignored_by_grpc(endpoint: str, environment: Mapping[str, str]) -> str | None:
    """Return a warning if the environment names a proxy for `endpoint` (host:port) that gRPC ignores, or else None."""
    host, _, port = endpoint.rpartition(":")
    if environment.keys() & set(_GRPC_VARIABLES):
        return None
    if proxy_for("https", host, int(port), environment) is None:
        return None
    name = next(name for name in ("HTTPS_PROXY", "all_proxy", "ALL_PROXY") if environment.get(name))
    return (
        f"{name} is ignored, and the learner connects to {endpoint} directly. To connect through an HTTP proxy, set "
        f'https_proxy, in lower case: export https_proxy="${name}"'
    )


def _read_variable(name: str, environment: Mapping[str, str]) -> str:
    """Return the value of the variable `name`, or else of its upper-case form, or else an empty string."""
    return environment.get(name, environment.get(name.upper(), "")).strip()


def _is_exempt(entry: str, host: str, port: int) -> bool:
    """Return whether one entry of `no_proxy` covers this host and port."""
    entry = entry.removesuffix(f":{port}").strip("[]")
    # If the entry or the host is not an IP address, they are compared as domains.
    with suppress(ValueError):
        return ip_address(host) in ip_network(entry, strict=False)
    return entry == "*" or f".{host}".endswith(f".{entry.lstrip('*.')}")
