"""Servers answer on IPv4 and IPv6, and also start on a machine without IPv6."""

import asyncio
import errno
import platform
import re
import socket
from pathlib import Path

import pytest

from metisfl.host.listening import listen
from tests.support.loopback import LOOPBACKS, answering

ROOT = Path(__file__).parents[3]


@pytest.fixture(params=["this machine", "a kernel without IPv6"])
def loopbacks(request, monkeypatch):
    if request.param == "this machine":
        return LOOPBACKS
    create = socket.socket.__init__

    def without_ipv6(self, family=-1, *args, **kwargs):
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        create(self, family, *args, **kwargs)

    monkeypatch.setattr(socket.socket, "__init__", without_ipv6)
    return ["127.0.0.1"]


@pytest.mark.parametrize("host", ["0.0.0.0", "::"])
def test_all_addresses_include_both_families(loopbacks, host):
    with listen(host, 0) as server:
        assert answering(server.getsockname()[1]) == loopbacks


@pytest.mark.parametrize("host", LOOPBACKS)
def test_a_single_address_stays_single(host):
    with listen(host, 0) as server:
        assert answering(server.getsockname()[1]) == [host]


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="the operator's image has glibc")
async def test_the_host_of_the_operators_probe_includes_both_families(loopbacks):
    """kopf passes this host to asyncio."""
    (host,) = re.findall(r"--liveness=http://(.+):8081", (ROOT / "manifests/operator/deployment.yaml").read_text())
    async with await asyncio.get_running_loop().create_server(asyncio.Protocol, host, 0) as server:
        bound = {each.getsockname()[0] for each in server.sockets}
    assert bound >= {"::" if ":" in each else "0.0.0.0" for each in loopbacks}
