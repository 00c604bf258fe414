"""Downloads take turns in gRPC's buffers."""

import asyncio

from metisfl_controller.server import download_turns
from metisfl_controller.server.download_turns import DownloadTurns
from tests.support.waiting import until


class Call:
    """A gRPC call whose writes end when the test lets them."""

    def __init__(self):
        self.written = []
        self.reads = asyncio.Event()

    async def write(self, message):
        self.written.append(message)
        await self.reads.wait()


async def test_a_chunk_waits_until_an_earlier_one_is_sent_or_cancelled(monkeypatch):
    monkeypatch.setattr(download_turns, "TURN_SECONDS", 1e6)
    turns = DownloadTurns(2)
    calls = [Call() for _ in range(4)]
    writes = [asyncio.create_task(turns.write(call, b"chunk")) for call in calls]
    await until(lambda: calls[1].written, 60)
    assert [bool(call.written) for call in calls] == [True, True, False, False]
    calls[0].reads.set()
    await until(lambda: calls[2].written, 60)
    assert not calls[3].written
    writes[1].cancel()
    await until(lambda: calls[3].written, 60)
    for call in calls:
        call.reads.set()
    await asyncio.wait(writes)


async def test_a_site_that_stops_reading_blocks_no_other(monkeypatch):
    monkeypatch.setattr(download_turns, "TURN_SECONDS", 0.01)
    turns = DownloadTurns(1)
    stalled, other = Call(), Call()
    other.reads.set()
    stalled_write = asyncio.create_task(turns.write(stalled, b"chunk"))
    await until(lambda: stalled.written, 60)
    await turns.write(other, b"chunk")
    assert not stalled_write.done()
    stalled.reads.set()
    await stalled_write
