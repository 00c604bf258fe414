"""Transfer processes that are killed or paused during transfers. Other modules repeat their tests with one."""

import asyncio
import itertools
import os
import signal
import sys
from pathlib import Path
from typing import Any

import grpc
import numpy as np
import pytest

from metisfl.logs import logger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.settings import SettingsError
from metisfl.wire import frames, rpc
from metisfl.wire.limits import CHUNK_BYTES
from metisfl_controller.service import serve
from metisfl_controller.settings import Settings
from metisfl_controller.transfer_processes import advice, child
from tests.integration.controller.conftest import Player, Table
from tests.support.transfer_processes import state_of, transfer_processes_of
from tests.support.waiting import HANG_SECONDS, until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="transfer processes need Linux")

LARGE = {"w": np.arange(1_000_000, dtype=np.float32)}
ONE_SLOT = "24M"
_connections = itertools.count()


def reconnect(table: Table, player: Player) -> None:
    """Give the player a new connection, which may reach another process."""
    options = (*rpc.CHANNEL_OPTIONS, ("tests.connection", next(_connections)))
    player.channel = grpc.aio.insecure_channel(table.grpc, options=options)
    table.channels.append(player.channel)


async def half_sent(table: Table, player: Player, task: pb.Task, content: Any) -> Any:
    """Return an upload of which the controller knows two chunks."""
    before = (await table.status())["bytesReceived"]
    call = player.upload_call()
    await call.send(player.header(task))
    await call.reply()
    await call.content(content, stop=2 * CHUNK_BYTES)
    await table.until_status(lambda status: status["bytesReceived"] == before + 2 * CHUNK_BYTES)
    return call


@pytest.mark.parametrize("signum", [signal.SIGKILL, pytest.param(signal.SIGSTOP, marks=pytest.mark.slow)])
async def test_a_lost_process_is_replaced_and_the_upload_resumes(
    training: Any, signum: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    spec = {"controller": {"transferProcesses": 1, "memoryBudget": ONE_SLOT}}
    async with training("a-0", "a-1", arrays=LARGE, **spec) as (table, players, tasks):
        content = players[0].layout.pack({"w": LARGE["w"] + 2})
        call = await half_sent(table, players[0], tasks[0], content)
        (lost,) = transfer_processes_of(os.getpid())
        with monkeypatch.context() as patch:
            patch.setattr(child, "SILENT_SECONDS", 2)
            os.kill(lost, signum)
            assert await call.code() is grpc.StatusCode.UNAVAILABLE
        for player in players:
            reconnect(table, player)
            await asyncio.wait_for(player.channel.channel_ready(), HANG_SECONDS)
        assert lost not in transfer_processes_of(os.getpid())

        await players[1].delivers(tasks[1])
        call = players[0].upload_call()
        await call.send(players[0].header(tasks[0]))
        assert (await call.reply()).grant.offsets == [2 * CHUNK_BYTES]
        await call.content(content, 2 * CHUNK_BYTES)
        await call.finish(frames.section_checksum(content.data))
        assert (await call.reply()).receipt.outcome == pb.OUTCOME_ACCEPTED
        status = await table.until_status(lambda status: status["committedRounds"] == 1)
        np.testing.assert_array_equal((await players[0].model(1))["w"], LARGE["w"] + 1)
        (warning,) = status["warnings"]
        assert warning["reason"] == "TransferProcessReplaced"
        assert "(exit status -9)" in warning["message"]
    assert transfer_processes_of(os.getpid()) == []


async def test_a_paused_process_cannot_write_into_an_upload_that_another_has_taken_over(
    training: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The paused process has a chunk with other values in its socket, for the same place in the same slot."""
    monkeypatch.setattr(child, "SILENT_SECONDS", HANG_SECONDS)
    async with training("a-0", "a-1", arrays=LARGE, controller={"transferProcesses": 2}) as (table, players, tasks):
        player, task = players[0], tasks[0]
        paused, other = transfer_processes_of(os.getpid())

        async def connect_while_paused(process: int) -> None:
            """Connect the player to the process that is not this one, which is the only one that answers."""
            os.kill(process, signal.SIGSTOP)
            await until(lambda: state_of(process) == "T")
            channels = {}
            for _ in range(32):
                reconnect(table, player)
                channels[asyncio.ensure_future(player.channel.channel_ready())] = player.channel
            ready, waiting = await asyncio.wait(channels, timeout=HANG_SECONDS, return_when=asyncio.FIRST_COMPLETED)
            player.channel = channels[ready.pop()]
            for each in waiting:
                each.cancel()

        await connect_while_paused(other)
        os.kill(other, signal.SIGCONT)
        stale = player.layout.pack({"w": LARGE["w"] - 1000})
        old = await half_sent(table, player, task, stale)
        await connect_while_paused(paused)
        late_chunk = asyncio.ensure_future(old.content(stale, 2 * CHUNK_BYTES, stop=3 * CHUNK_BYTES))

        # A granted upload starts again at once, with new values.
        content = player.layout.pack({"w": LARGE["w"] + 2})
        new = player.upload_call()

        async def send_again() -> pb.Receipt:
            await new.send(player.header(task, granted=True))
            await new.content(content)
            await new.finish(frames.section_checksum(content.data))
            return (await new.reply()).receipt

        sending = asyncio.ensure_future(send_again())
        # The other process serves a whole download meanwhile, but the new upload has to wait.
        await player.download(0)
        assert not sending.done()
        os.kill(paused, signal.SIGCONT)
        await late_chunk
        assert (await sending).outcome == pb.OUTCOME_ACCEPTED
        await players[1].delivers(tasks[1])
        await table.until_status(lambda status: status["committedRounds"] == 1)
        np.testing.assert_array_equal((await player.model(1))["w"], LARGE["w"] + 1)
        metrics = (await table.get("/metrics")).text
        assert all(f'process="{name}"' in metrics for name in ("main", "transfers-0", "transfers-1"))


async def test_no_process_outlives_a_killed_controller_even_if_it_is_paused(controller: Any) -> None:
    running = controller(controller={"transferProcesses": 1})
    await running.start()
    (process,) = transfer_processes_of(running.process.pid)
    os.kill(process, signal.SIGSTOP)
    await until(lambda: state_of(process) == "T")
    os.kill(running.process.pid, signal.SIGKILL)
    await until(lambda: state_of(process) == "Z")


@pytest.mark.parametrize(("first", "seconds"), [(0, [1]), (1, [0, 1])])
async def test_a_second_controller_on_the_port_is_refused(
    served: Any, settings_of: Any, tmp_path: Path, first: int, seconds: list[int]
) -> None:
    async with served(controller={"transferProcesses": first}) as table:
        for second in seconds:
            environment = settings_of(
                {"controller": {"transferProcesses": second}},
                METISFL_GRPC_ADDRESS=table.grpc,
                METISFL_STATE_DIR=str(tmp_path / f"second-{second}"),
            )
            with pytest.raises(SettingsError, match="the port is taken"):
                await serve(Settings.parse(environment), logger("test"), asyncio.Event())


async def test_the_controller_stops_if_a_process_cannot_start(served: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "executable", "/bin/false")
    with pytest.raises(OSError, match="a transfer process could not start"):
        async with served(controller={"transferProcesses": 2}):
            pass


@pytest.mark.slow
@pytest.mark.parametrize("codec", ["Float32", "Int8"])
async def test_deterministic_runs_give_the_same_bytes(training: Any, tmp_path: Path, codec: str) -> None:
    random = np.random.default_rng(0)
    updates = [{"w": random.normal(size=1_000_000).astype(np.float32)} for _ in range(3)]
    digests = []
    for count in (0, 2):
        spec = {
            "controller": {"transferProcesses": count},
            "aggregation": {"deterministic": True},
            "transport": {"codec": codec, "compression": {"type": "Zstd"}},
            "settings": {"METISFL_STATE_DIR": str(tmp_path / str(count))},
        }
        async with training("a-0", "a-1", "a-2", arrays=LARGE, **spec) as (table, players, tasks):
            for player in players:
                reconnect(table, player)
                await player.model(0)
            await asyncio.gather(*map(Player.delivers, players, tasks, updates, strict=True))
            await players[0].task("TRAIN")
            stored = [model["sha256"] for model in (await table.get("/v1/models")).json()]
            digests.append((stored, (await players[0].download(1)).tobytes()))
    assert digests[0] == digests[1]


async def test_a_loop_that_limits_the_rounds_is_logged_once(
    training: Any, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    samples: list[advice.Sample] = []
    caplog.set_level("INFO")
    monkeypatch.setattr(advice, "SAMPLE_SECONDS", 0.01)
    monkeypatch.setattr(advice.LoopLimit, "add", lambda _, sample: samples.append(sample) or 0.5)
    async with training() as (table, _, _):
        status = await table.until_status(lambda _: samples)
    assert (status["warnings"], len(samples)) == ([], 1)
    assert "for 50% of the time" in caplog.text
    assert "set spec.controller.transferProcesses to " in caplog.text
