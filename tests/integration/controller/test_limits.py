"""What strangers and thieves can take of a controller, while a learner trains with it.

Their connections are raw sockets and h2, as gRPC's client sends whole messages only.
"""

import asyncio
import socket
import ssl
import struct
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import h2.connection
import h2.events
import httpx
import pytest

from metisfl.spec.controller import TRANSFER_PROCESS_BYTES
from metisfl.tls.names import server_name
from metisfl.tls.pem import CA_FILE, CERTIFICATE_FILE, KEY_FILE
from metisfl.wire import rpc
from metisfl.wire.limits import MAX_MESSAGE_BYTES
from metisfl_bench.certificates import UID, enrolled_channel
from metisfl_bench.isolation import memory_cgroup
from metisfl_bench.processes import BenchError
from metisfl_controller.server.call_limits import MAX_CALLS, MAX_ENROLMENTS
from metisfl_driver.local.folder.certificates import CertificateFolder
from tests.integration.controller.conftest import MODEL, ControllerProcess, Player, Table
from tests.support.waiting import HANG_SECONDS, until

ALONE = {"learnerGroups": [{"name": "a", "replicas": 1}], "termination": {"maxRounds": 3}}
FILES = 256
MEMORY_BYTES = 384 << 20
"""The controller itself takes half of it."""
CALLS = 120
"""Whole messages of so many would not fit."""


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


async def train(table: Table, player: Player) -> None:
    """From Join to the federation's end."""
    await player.enter()
    await player.delivers(await player.task("INITIALISE"))
    for _ in range(3):
        await player.delivers(await player.task("TRAIN"))
    await player.evaluate(await player.task("EVALUATE"))
    await player.task("STOP")


async def answer(table: Table) -> dict[str, Any] | None:
    """Of REST, or None when there are too many connections."""
    try:
        return await table.status()
    except httpx.TransportError:
        return None


async def test_idle_connections_leave_files_to_learners_state_and_rest(
    controller: Callable[..., ControllerProcess], stack: ExitStack
) -> None:
    process = controller(**ALONE)
    process.prefix = ("prlimit", f"--nofile={FILES}:{FILES}")
    table = await process.start()
    player = table.player("a-0")
    await player.join()
    for address in (table.grpc, table.http):
        host, _, port = address.rpartition(":")
        for _ in range(FILES):
            with suppress(OSError):
                stack.enter_context(socket.create_connection((host, int(port)), 5))
    await train(table, player)
    # Whoever sends no request is hung up on.
    status = await until(lambda: answer(table))
    assert status["committedRounds"] == 3


class Thief:
    """A connection under a stolen certificate. `hold` begins calls and sends all but the last byte of a message."""

    def __init__(self, address: str, roots: Path, certificate: Path, key: Path) -> None:
        context = ssl.create_default_context(cafile=str(roots))
        context.load_cert_chain(certificate, key)
        context.set_alpn_protocols(["h2"])
        host, _, port = address.rpartition(":")
        self.socket = context.wrap_socket(
            socket.create_connection((host, int(port)), HANG_SECONDS), server_hostname=server_name(UID)
        )
        self.h2 = h2.connection.H2Connection()
        self.h2.initiate_connection()

    def hold(self, path: str, calls: int, admitted: int) -> None:
        """Until at most `admitted` calls are left, and those have sent their part. Raises TimeoutError otherwise."""
        message = memoryview(struct.pack(">BI", 0, MAX_MESSAGE_BYTES - 1) + b"\n" * (MAX_MESSAGE_BYTES - 2))
        unsent = {self._open(path): message for _ in range(calls)}
        while len(unsent) > admitted or any(unsent.values()):
            for stream, rest in unsent.items():
                count = min(self.h2.local_flow_control_window(stream), self.h2.max_outbound_frame_size)
                if part := rest[:count]:
                    self.h2.send_data(stream, bytes(part))
                    unsent[stream] = rest[count:]
            if data := self.h2.data_to_send():
                self.socket.sendall(data)
                continue
            answer = self.socket.recv(1 << 16)
            assert answer, "the controller has closed the connection"
            for event in self.h2.receive_data(answer):
                if isinstance(event, h2.events.StreamReset):
                    unsent.pop(event.stream_id, None)

    def _open(self, path: str) -> int:
        stream = self.h2.get_next_available_stream_id()
        call = [(":method", "POST"), (":scheme", "https"), (":path", path), (":authority", "controller")]
        self.h2.send_headers(stream, [*call, ("content-type", "application/grpc"), ("te", "trailers")])
        return stream


@pytest.fixture
def secured(controller: Callable[..., ControllerProcess], tmp_path: Path) -> tuple[ControllerProcess, Path]:
    """A controller with mutual TLS, and the folder of its bundle."""
    certificates = CertificateFolder(tmp_path / "tls")
    certificates.prepare(UID, ["a"], datetime.now(UTC))
    process = controller(**ALONE, security={"tls": {"mode": "Auto"}})
    process.environment |= {"METISFL_TLS_DIR": str(certificates.controller), "METISFL_FEDERATION_UID": UID}
    return process, certificates.learners("a")


@pytest.fixture
async def memory_limit(
    secured: tuple[ControllerProcess, Path], stack: ExitStack, transfer_processes: int
) -> AsyncIterator[None]:
    """The secured controller starts in a cgroup, which can only be removed after the controller has ended."""
    process, _ = secured
    try:
        group = stack.enter_context(memory_cgroup(MEMORY_BYTES + transfer_processes * TRANSFER_PROCESS_BYTES))
    except BenchError as error:
        pytest.skip(str(error))
    process.prefix = ("sh", "-c", f'echo $$ > {group}/cgroup.procs; exec "$@"', "sh")
    yield
    if process.process is not None:
        await process.kill()


@pytest.mark.usefixtures("memory_limit")
@pytest.mark.parametrize("method", [rpc.JOIN, rpc.ENROLL, rpc.UPLOAD], ids=lambda method: method.name)
async def test_a_stolen_bundle_leaves_memory_to_learners(
    method: rpc.Method, secured: tuple[ControllerProcess, Path], stack: ExitStack
) -> None:
    process, bundle = secured
    table = await process.start()
    async with await enrolled_channel(table.grpc, bundle, 0, rpc.CHANNEL_OPTIONS) as channel:
        thief = Thief(table.grpc, *(bundle / name for name in (CA_FILE, CERTIFICATE_FILE, KEY_FILE)))
        stack.enter_context(thief.socket)
        await asyncio.to_thread(thief.hold, method.path, CALLS, MAX_ENROLMENTS)
        await train(table, Player(channel, "a", 0, MODEL))
    assert (await table.status())["committedRounds"] == 3


async def test_a_learner_has_so_many_calls_at_a_time(secured: tuple[ControllerProcess, Path]) -> None:
    process, bundle = secured
    table = await process.start()
    async with await enrolled_channel(table.grpc, bundle, 0, rpc.CHANNEL_OPTIONS) as channel:
        calls = [rpc.TASKS.stub(channel)() for _ in range(MAX_CALLS + 1)]
        refused, _ = await asyncio.wait([asyncio.create_task(call.code()) for call in calls], timeout=HANG_SECONDS,
                                        return_when=asyncio.FIRST_COMPLETED)  # fmt: skip
        assert [task.result() for task in refused] == [grpc.StatusCode.RESOURCE_EXHAUSTED]
        for call in calls:
            call.cancel()
        player = Player(channel, "a", 0, MODEL)
        async with asyncio.timeout(HANG_SECONDS):
            while not await joined(player):
                pass


async def joined(player: Player) -> bool:
    try:
        await player.join()
    except grpc.aio.AioRpcError as error:
        if error.code() is not grpc.StatusCode.RESOURCE_EXHAUSTED:
            raise
        return False
    return True
