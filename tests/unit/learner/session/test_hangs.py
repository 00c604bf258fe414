"""What is told of code that is slow or stands still, and how long it is given."""

import asyncio
import subprocess
import sys
import threading
import time
from typing import Any

import pytest

from metisfl import logs
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner.connection.lease import Lease
from metisfl_learner.exits import FatalError
from metisfl_learner.session import hangs
from metisfl_learner.session.hangs import HangWatch, log_when_slow
from metisfl_learner.user_code.worker import Call, Worker
from tests.support.waiting import until

pytestmark = pytest.mark.extended

STANDSTILL = """
import asyncio, ctypes, signal
from metisfl_learner.session import hangs

async def main():
    hangs.STALLED_SECONDS = 0.2
    dumping = asyncio.create_task(hangs.dump_stacks_when_blocked())
    await asyncio.sleep(0)
    hold_the_lock()

def hold_the_lock():
    ctypes.PyDLL(None).getchar()  # until the test closes standard input

signal.alarm(60)
asyncio.run(main())
"""


@pytest.fixture
def watch() -> HangWatch:
    lease = Lease()
    lease.renew(pb.Lease(seconds=0))
    return HangWatch(Worker(), lease, logs.logger("test"))


async def test_code_has_as_long_again_as_it_had_already_taken(
    watch: HangWatch, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """So honest code that cannot notice a cancellation comes to its end."""
    watch.patience_seconds = 10.0
    began = time.monotonic() - 5000.0
    call = Call("mine:Mine.train()", lambda: None, began_at=began, abandoned_at=began + 4000.0)
    watch._worker.abandoned.put_nowait(call)
    watching = asyncio.create_task(watch.run())
    await until(lambda: watch.unresponsive, 10)
    assert "cancelled 1000 s ago" in caplog.text
    assert "after 4000 s the learner ends" in caplog.text
    # It returns at the last moment, and the watch looks once more before it gives up.
    looked = iter([began + 7999.0, began + 8001.0])
    monkeypatch.setattr(time, "monotonic", lambda: next(looked, began + 8001.0))
    call.result.set_result(None)
    assert not watch.unresponsive
    await asyncio.sleep(2 * hangs.POLL_SECONDS)
    assert not watching.done()
    watching.cancel()


async def test_code_that_has_not_returned_by_then_hangs(watch: HangWatch) -> None:
    began = time.monotonic() - 5000.0
    call = Call("mine:Mine.train()", lambda: None, began_at=began, abandoned_at=began + 2000.0)
    watch._worker.abandoned.put_nowait(call)
    with pytest.raises(FatalError, match=r"mine:Mine.train\(\) hangs .*: it began 5000 s ago"):
        await asyncio.wait_for(watch.run(), 10)


@pytest.mark.parametrize(
    ("is_default", "earlier_seconds", "expected"),
    [(True, None, 86_400), (True, 10_800, 32_400), (True, 5, 1800), (False, None, 1800), (False, 10_800, 1800)],
)
def test_by_default_earlier_calls_show_how_long_a_cancelled_one_may_take(watch, is_default, earlier_seconds, expected):
    watch.patience_seconds = 1800
    watch.adapts = is_default
    if earlier_seconds is not None:
        watch._worker.longest_seconds["train"] = earlier_seconds
    assert watch.patience_for(Call("train", lambda: None, began_at=0, abandoned_at=600)) == expected


async def test_a_slow_constructor_is_told_with_the_location_where_it_is(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(hangs, "SLOW_SECONDS", 0.05)
    caplog.set_level("INFO")
    worker, go_on = Worker(), threading.Event()

    def load_a_large_file() -> Any:
        return go_on.wait(10)

    with log_when_slow(worker, "setting the learner up", logs.logger("test")):
        loading = asyncio.create_task(worker.run(load_a_large_file))
        await until(lambda: "in load_a_large_file" in caplog.text, 10)
        assert "still setting the learner up after" in caplog.text
        go_on.set()
        assert await loading


def test_code_that_lets_nothing_else_run_is_told_all_the_same() -> None:
    command = [sys.executable, "-c", STANDSTILL]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        assert any("in hold_the_lock" in line for line in process.stderr)
        # The dump reads the frames without the lock, and crashes if they return before it has ended.
        assert any("in <module>" in line for line in process.stderr)
        process.communicate(timeout=60)
    assert process.returncode == 0


@pytest.mark.parametrize(("advanced", "lines"), [(False, 1), (True, 0)])
async def test_the_log_says_once_where_a_task_without_progress_is(watch, caplog, advanced, lines):
    caplog.set_level("INFO")
    for minute in range(90):
        watch.observe(pb.Heartbeat(activity=pb.ACTIVITY_TRAINING, advanced=advanced), 60 * minute)
    assert caplog.text.count("no progress for 30 min") == lines
