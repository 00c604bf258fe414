"""Mutual TLS over real connections: who may enrol, who may speak for whom, and that it lasts."""

import asyncio
import uuid
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import grpc
import numpy as np
import pytest

from metisfl.api.access import token_headers
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.tls.authority import new_key
from metisfl.tls.certificate_set import Lifetimes, new_bootstrap
from metisfl.tls.names import LearnerIdentity
from metisfl.tls.pem import KeyPair, identity_of
from metisfl.wire import rpc
from metisfl_controller.security.credentials import CredentialsError
from metisfl_driver.local.folder.certificates import CertificateFolder
from metisfl_learner.connection.certificates import CertificateStore
from metisfl_learner.connection.client import GrpcClient
from tests.integration.controller.conftest import MODEL, Player
from tests.integration.controller.edits import edit
from tests.integration.controller.secured import (
    DENIED,
    UID,
    Site,
    refused,
    secured,  # noqa: F401 - fixture
)
from tests.support.controller_rest import plain_client
from tests.support.openssl import AUTHORITY, CA, Maker
from tests.support.waiting import HANG_SECONDS


async def test_a_learner_enrols_joins_and_trains(secured: Callable[..., Any]) -> None:  # noqa: F811
    async with secured(learnerGroups=[{"name": "a", "replicas": 1}], termination={"maxRounds": 1}) as site:
        player = site.player("a-0", await site.enrol(0))
        await player.enter()
        await player.delivers(await player.task("INITIALISE"))
        task = await player.task("TRAIN")
        await player.model(0)
        await player.delivers(task, {**MODEL, "w": np.ones((3, 4), np.float32)})
        await player.task("EVALUATE")


async def test_a_bootstrap_certificate_opens_enroll_alone(secured: Callable[..., Any]) -> None:  # noqa: F811
    async with secured() as site:
        learner = site.player("a-0", await site.enrol(0))
        await learner.enter()
        thief = site.player("a-0", site.bootstrap)
        thief.lease = learner.lease
        async with refused(DENIED, "only allows the Enroll call"):
            await thief.join()
        async with refused(DENIED, "only allows the Enroll call"):
            await thief.leave()
        # A stream is refused before its first message. If a write failed, gRPC would replace the status with INTERNAL.
        for method in (rpc.DOWNLOAD, rpc.TASKS, rpc.UPLOAD):
            async with refused(DENIED, "only allows the Enroll call"):
                await method.stub(thief.channel)(timeout=HANG_SECONDS).read()


async def test_a_learner_cannot_speak_for_another(secured: Callable[..., Any]) -> None:  # noqa: F811
    async with secured() as site:
        pairs = [await site.enrol(ordinal) for ordinal in (0, 1)]
        victim, attacker = site.player("a-1", pairs[1]), site.player("a-1", pairs[0])
        await victim.enter()
        attacker.lease = victim.lease
        async with refused(DENIED, "belongs to a-0 and cannot be used for a-1"):
            await attacker.join()
        for call in (attacker.leave(), attacker.download(0), _opened(attacker), _uploaded(attacker, pb.Task())):
            async with refused(DENIED, "belongs to a-0 and cannot be used for a-1"):
                await call
        trail = {entry["action"] for entry in (await site.table.get("/v1/audit")).json()}
        assert trail >= {"Enrolled", "Joined", "CallRefused"}


async def _opened(player: Player) -> None:
    await player.open()
    await player.receive()


async def _uploaded(player: Player, task: pb.Task) -> None:
    call = player.upload_call()
    await call.send(player.header(task))
    await call.reply()


async def test_a_used_up_bundle_is_refused(secured: Callable[..., Any]) -> None:  # noqa: F811
    async with secured(learnerGroups=[{"name": "a", "replicas": 2}]) as site:
        key = new_key()
        first = await site.enrol(0, key=key)
        assert (await site.enrol(0, key=key)).certificate != first.certificate, "the same enrolment, answered again"
        async with refused(DENIED, "a-0 is already enrolled"):
            await site.enrol(0)
        second = await site.enrol()
        assert _identity(second) == LearnerIdentity(UID, "a", 1), "the first free ordinal"
        for ordinal, words in ((None, "all 2 ordinals of group 'a' are taken"), (2, "a-2 is not one of them")):
            async with refused(DENIED, words):
                await site.enrol(ordinal)


async def test_what_was_issued_survives_the_controller(secured: Callable[..., Any]) -> None:  # noqa: F811
    async with secured() as site:
        pair = await site.enrol(0)
    async with secured() as site:
        await site.player("a-0", pair).join()
        async with refused(DENIED, "already enrolled"):
            await site.enrol(0)
    async with secured(security={"revoked": ["a-0"]}) as site:
        async with refused(DENIED, "has been revoked"):
            await site.player("a-0", pair).join()
        async with refused(DENIED, "spec.security.revoked"):
            await site.enrol(0)
    async with secured() as site:
        async with refused(DENIED, "has been revoked"):
            await site.player("a-0", pair).join()
        await site.player("a-0", await site.enrol(0)).join()


async def test_a_learner_is_shut_out_while_the_federation_runs(secured: Callable[..., Any], tmp_path: Path) -> None:  # noqa: F811
    async with secured() as site:
        pair = await site.enrol(0)
        player = site.player("a-0", pair)
        await player.enter()
        edit(tmp_path, security={"tls": {"mode": "Auto"}, "revoked": ["a-0"]})
        async with refused(grpc.StatusCode.FAILED_PRECONDITION, "spec.security.revoked"):
            while True:
                await player.receive()
        async with refused(DENIED, "revoked"):
            await site.player("a-0", pair).join()


async def test_a_certificate_is_renewed_once(secured: Callable[..., Any]) -> None:  # noqa: F811
    async with secured() as site:
        first = await site.enrol(0)
        await site.player("a-0", await site.enrol(by=first)).join()
        async with refused(DENIED, "was already renewed with another key"):
            await site.enrol(by=first)


async def test_an_expired_bundle_is_refused_in_the_handshake(secured: Callable[..., Any]) -> None:  # noqa: F811
    lifetimes = Lifetimes(server=timedelta(days=1), bootstrap=timedelta(minutes=1))
    async with secured(lifetimes=lifetimes, age=timedelta(minutes=2)) as site, refused(grpc.StatusCode.UNAVAILABLE, ""):
        await site.enrol(0)


async def test_certificates_of_another_federation_are_refused_in_the_handshake(
    secured: Callable[..., Any],  # noqa: F811
    tmp_path: Path,
) -> None:
    others = CertificateFolder(tmp_path / "others")
    others.prepare(UID, ["a"], datetime.now(UTC))
    async with secured() as site:
        stranger = Site(site.table, others.learners("a"))
        async with refused(grpc.StatusCode.UNAVAILABLE, "CERTIFICATE_VERIFY_FAILED"):
            await stranger.enrol(0)
        async with refused(grpc.StatusCode.UNAVAILABLE, ""):
            await site.enrol(0, by=stranger.bootstrap)


TOKEN = "a-token-of-more-than-16-characters"


@pytest.fixture
def token(tmp_path: Path) -> dict[str, str]:
    """Settings of a controller whose REST side wants the token."""
    file = tmp_path / "token"
    file.write_text(TOKEN + "\n")
    return {"METISFL_API_TOKEN_FILE": str(file)}


async def test_a_pod_enrols_once_and_once_the_operator_has_announced_it(
    secured: Callable[..., Any],  # noqa: F811
    token: dict[str, str],
) -> None:
    old, new = str(uuid.uuid4()), str(uuid.uuid4())

    async def announce(site: Site, pod: str) -> None:
        answer = await site.table.put("/v1/instances", {"a-0": pod}, token_headers(TOKEN))
        assert answer.status_code == 204

    async with secured(settings={"METISFL_ANNOUNCED_PODS": "true", **token}) as site:
        waiting = asyncio.create_task(site.enrol(0, instance=old))
        await asyncio.sleep(0.3)
        assert not waiting.done()
        await announce(site, old)
        first = await waiting
        async with refused(DENIED, "this pod of a-0 is already enrolled"):
            await site.enrol(0, instance=old)
        await announce(site, new)
        second = await site.enrol(0, instance=new)
        await site.player("a-0", second).join()
        async with refused(DENIED, "has been revoked"):
            await site.player("a-0", first).join()


@pytest.mark.parametrize("header", [{"Authorization": f"Bearer {TOKEN}"}, token_headers(TOKEN)])
async def test_the_rest_side_wants_the_token(
    served: Callable[..., Any], token: dict[str, str], header: dict[str, str]
) -> None:
    async with served(settings=token) as table, plain_client(base_url=f"http://{table.http}") as client:
        for path in ("/v1/federation", "/v1/models/latest", "/v1/audit", "/docs", "/openapi.json", "/no-such"):
            for wrong in ({}, {"Authorization": "Bearer x"}, {"Authorization": f"Basic {TOKEN}"}, token_headers("x")):
                assert (await client.get(path, headers=wrong)).status_code == 401
        assert (await client.put("/v1/instances", json={})).status_code == 401
        assert (await client.get("/v1/federation", headers=header)).status_code == 200
        for path in ("/healthz", "/readyz", "/metrics"):
            assert (await client.get(path)).status_code == 200


async def test_server_and_learners_may_have_different_roots(served: Callable[..., Any], tmp_path: Path) -> None:
    """As in mode Secret: learners know the server's root, the controller that of the client issuer."""
    ours, clients = CertificateFolder(tmp_path / "ours"), CertificateFolder(tmp_path / "clients")
    for folder in (ours, clients):
        folder.prepare(UID, ["a"], datetime.now(UTC))
    for name in ("ca.crt", "issuer.crt", "issuer.key"):
        (ours.controller / name).write_bytes((clients.controller / name).read_bytes())
    (clients.learners("a") / "ca.crt").write_bytes((ours.root / "root" / "tls.crt").read_bytes())
    settings = {"METISFL_TLS_DIR": str(ours.controller), "METISFL_FEDERATION_UID": UID}
    async with served(settings=settings, security={"tls": {"mode": "Auto"}}) as table:
        certificates = CertificateStore(clients.learners("a"), tmp_path / "learner", "a", None, "")
        async with GrpcClient(table.grpc, certificates) as client:
            await client.certify()
            assert client.identity == LearnerIdentity(UID, "a", 0)
        assert CertificateStore(clients.learners("a"), tmp_path / "learner", "a", None, "").usable()


async def test_an_issuer_from_elsewhere_signs_for_learners(served: Callable[..., Any], tmp_path: Path) -> None:
    """Of a ca.crt without the root, and with a comment; none of the authorities names its key."""
    maker = Maker(tmp_path)
    maker.make("root", "root", CA)
    maker.make("department", "root", CA, "subjectKeyIdentifier=none")
    issuer = maker.make("issuer", "department", CA, "subjectKeyIdentifier=none")
    folder = with_issuer(tmp_path, issuer, "# Universität Zürich\n".encode() + maker.certificate("department"))
    settings = {"METISFL_TLS_DIR": str(folder.controller), "METISFL_FEDERATION_UID": UID}
    alone = [{"name": "a", "replicas": 1}]
    async with served(settings=settings, security={"tls": {"mode": "Auto"}}, learnerGroups=alone) as table:
        bootstrap = new_bootstrap(issuer.authority(), UID, "a", timedelta(days=1), datetime.now(UTC))
        site = Site(table, folder.learners("a"))
        player = site.player("a-0", await site.enrol(by=bootstrap))
        await player.enter()
        assert await player.task("INITIALISE")


async def test_an_issuer_whose_learners_would_be_refused_is_told_at_the_start(
    served: Callable[..., Any], tmp_path: Path
) -> None:
    maker = Maker(tmp_path)
    maker.make("root", "root", *AUTHORITY)
    issuer = maker.make("issuer", "root", "basicConstraints=critical,CA:FALSE")
    folder = with_issuer(tmp_path, issuer, maker.certificate("root"))
    settings = {"METISFL_TLS_DIR": str(folder.controller), "METISFL_FEDERATION_UID": UID}
    with pytest.raises(CredentialsError, match="refused: an authority in its chain may not sign certificates"):
        async with served(settings=settings, security={"tls": {"mode": "Auto"}}):
            pass


def with_issuer(folder: Path, issuer: KeyPair, ca: bytes) -> CertificateFolder:
    """A controller's certificates, with a client issuer that somebody else made."""
    certificates = CertificateFolder(folder / "tls")
    certificates.prepare(UID, ["a"], datetime.now(UTC))
    content = {"ca.crt": ca, "issuer.crt": issuer.certificate, "issuer.key": issuer.key}
    for name, data in content.items():
        (certificates.controller / name).write_bytes(data)
    return certificates


async def test_a_learner_without_tls_does_not_get_in(secured: Callable[..., Any]) -> None:  # noqa: F811
    async with secured() as site, refused(grpc.StatusCode.UNAVAILABLE, ""):
        await site.table.player("a-0").join()


async def test_without_tls_there_is_nothing_to_enrol_for(served: Callable[..., Any]) -> None:
    async with served() as table, refused(grpc.StatusCode.FAILED_PRECONDITION, "TLS is disabled"):
        await rpc.ENROLL.stub(table.player("a-0").channel)(pb.EnrollRequest(), timeout=HANG_SECONDS)


def _identity(pair: KeyPair) -> Any:
    return identity_of(pair.certificates[0])


def _end(pair: KeyPair) -> datetime:
    return pair.certificates[0].not_valid_after_utc
