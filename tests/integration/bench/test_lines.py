"""`metisfl bench lines` at a small size, and its relay."""

import asyncio
import time

import numpy as np
import pytest

from metisfl_bench import relay
from tests.integration.bench.running import bench, run
from tests.support.waiting import HANG_SECONDS


@pytest.mark.slow
def test_a_round_takes_at_least_what_the_slowest_line_needs() -> None:
    lines = ["--mbit", "1000", "--mbit", "16", "--rtt", "40"]
    result = bench("lines", "--sites", "2", "--parameters", "100000", "--rounds", "2", *lines)

    assert result["limit_seconds"] == pytest.approx(0.4 + 0.08)
    assert len(result["round_seconds"]) == 2
    assert min(result["round_seconds"]) > 0.4 + 0.03
    assert result["ratio"] == result["round_seconds_median"] / result["limit_seconds"]
    assert result["bytes_down_over_float32"] == result["bytes_up_over_float32"] == pytest.approx(1, rel=0.01)


@pytest.mark.slow
def test_training_time_codec_and_overlap_are_reported() -> None:
    options = ["--train-seconds", "0.3", "--codec", "Int8", "--overlap", "--mbit", "16", "--rtt", "40"]
    result = bench("lines", "--sites", "2", "--parameters", "100000", *options)

    assert result["limit_seconds"] == 0.3
    assert result["round_over_training"] == result["round_seconds_median"] / 0.3
    assert 0 < result["training_share"] <= 1
    assert 0.25 < result["bytes_down_over_float32"] < 0.3
    assert 0.25 < result["bytes_up_over_float32"] < 0.3


@pytest.mark.slow
def test_masks_with_int4_send_a_third_of_the_bytes() -> None:
    result = bench("lines", "--sites", "3", "--parameters", "100000", "--masked", "--codec", "Int4")

    assert result["bytes_up_over_float32"] == pytest.approx(0.5, rel=0.01)
    assert result["bytes_down_over_float32"] < 0.15
    assert result["ratio"] > 1


def test_masks_need_enough_sites() -> None:
    done = run("lines", "--sites", "2", "--masked")
    assert (done.returncode, "3 sites or more" in done.stderr) == (1, True)


async def test_connections_share_their_line_and_keep_their_bytes_in_order() -> None:
    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(1 << 16):
            writer.write(data)
        writer.close()
        ended.release()

    async def exchange(seed: int) -> None:
        data = np.random.default_rng(seed).bytes(1_000_000)
        reader, writer = await asyncio.open_connection(*line.sockets[0].getsockname())
        writer.write(data)
        assert await reader.readexactly(len(data)) == data
        writer.close()
        await ended.acquire()

    ended = asyncio.Semaphore(0)
    async with (
        asyncio.timeout(HANG_SECONDS),
        await asyncio.start_server(echo, relay.HOST, 0) as target,
        await relay.listen(relay.Line(80, 100), target.sockets[0].getsockname()[1]) as line,
    ):
        started = time.monotonic()
        await asyncio.gather(exchange(1), exchange(2))
        assert time.monotonic() - started > 0.2 + 0.1
