"""A controller with TLS, and the sites that enrol with it."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import grpc
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.tls.authority import new_key
from metisfl.tls.certificate_set import Lifetimes
from metisfl.tls.names import server_name
from metisfl.tls.pem import KeyPair, key_pem
from metisfl.tls.requests import make_request
from metisfl.wire import rpc
from metisfl_driver.local.folder.certificates import LIFETIMES, CertificateFolder
from tests.integration.controller.conftest import MODEL, Player, Table
from tests.support.waiting import HANG_SECONDS

UID = "0b0c2c33-3b3a-4e6f-9f0a-111111111111"


@dataclass
class Site:
    """A machine with a bootstrap certificate, and a controller it can reach."""

    table: Table
    folder: Path
    federation: str = UID

    def channel(self, pair: KeyPair, roots: bytes | None = None) -> grpc.aio.Channel:
        roots = (self.folder / "ca.crt").read_bytes() if roots is None else roots
        credentials = grpc.ssl_channel_credentials(roots, pair.key, pair.certificate)
        options = (*rpc.CHANNEL_OPTIONS, ("grpc.ssl_target_name_override", server_name(self.federation)))
        channel = grpc.aio.secure_channel(self.table.grpc, credentials, options=options)
        self.table.channels.append(channel)
        return channel

    @property
    def bootstrap(self) -> KeyPair:
        return KeyPair((self.folder / "tls.crt").read_bytes(), (self.folder / "tls.key").read_bytes())

    async def enrol(
        self, ordinal: int | None = None, by: KeyPair | None = None, key: Any = None, instance: str = ""
    ) -> KeyPair:
        key = key or new_key()
        request = pb.EnrollRequest(certificate_request=make_request(key), ordinal=ordinal, instance=instance)
        channel = self.channel(by or self.bootstrap)
        response = await rpc.ENROLL.stub(channel)(request, timeout=HANG_SECONDS)
        return KeyPair(response.certificate_chain, key_pem(key))

    def player(self, name: str, pair: KeyPair) -> Player:
        group, _, ordinal = name.rpartition("-")
        return Player(self.channel(pair), group, int(ordinal), MODEL, ("steps",))


@pytest.fixture
def secured(served: Callable[..., Any], tmp_path: Path) -> Callable[..., Any]:
    """`async with secured(**spec) as site`: a controller with TLS, and a machine of group a.

    `age`: how long ago the certificates were issued.
    """
    certificates = CertificateFolder(tmp_path / "tls")

    @asynccontextmanager
    async def run(
        settings: dict[str, str] | None = None,
        lifetimes: Lifetimes = LIFETIMES,
        age: timedelta = timedelta(0),
        **spec: Any,
    ) -> AsyncIterator[Site]:
        certificates.prepare(UID, ["a", "b"], datetime.now(UTC) - age, lifetimes)
        given = {"METISFL_TLS_DIR": str(certificates.controller), "METISFL_FEDERATION_UID": UID, **(settings or {})}
        spec.setdefault("security", {"tls": {"mode": "Auto"}})
        async with served(settings=given, **spec) as table:
            yield Site(table, certificates.learners("a"))

    return run


@asynccontextmanager
async def refused(code: grpc.StatusCode, words: str) -> AsyncIterator[None]:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        yield
    assert (caught.value.code(), words in (caught.value.details() or "")) == (code, True), caught.value.details()


DENIED, UNAUTHENTICATED = grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.UNAUTHENTICATED
