"""Many reasons to look make one look; one federation is never looked at twice at the same time."""

import asyncio
from collections import Counter
from collections.abc import Callable

import pytest

from metisfl_operator.watching.queue import Key, ReconcileQueue

A, B = ("ns", "a"), ("ns", "b")


class Looks:
    """Looks that take as long as the test wants, and notice when they overlap."""

    def __init__(self) -> None:
        self.begun: list[Key] = []
        self.ended: Counter[Key] = Counter()
        self.gate = asyncio.Event()
        self.gate.set()
        self.under_way: set[Key] = set()

    async def __call__(self, key: Key) -> None:
        assert key not in self.under_way, "two looks at one federation"
        self.under_way.add(key)
        self.begun.append(key)
        try:
            await self.gate.wait()
        finally:
            self.under_way.remove(key)
            self.ended[key] += 1


async def until(what: Callable[[], bool]) -> None:
    """Let other tasks run until it holds."""
    for _ in range(10_000):
        if what():
            return
        await asyncio.sleep(0)
    pytest.fail("never came true")


async def settle(queue: ReconcileQueue) -> None:
    await until(lambda: not queue._entries)


async def test_requests_that_come_together_are_one() -> None:
    looks = Looks()
    queue = ReconcileQueue(looks, settle_seconds=0)
    for _ in range(50):
        queue.request(A)
    queue.request(B)
    await settle(queue)
    assert Counter(looks.begun) == {A: 1, B: 1}


async def test_a_request_during_a_look_makes_another() -> None:
    looks = Looks()
    looks.gate.clear()
    queue = ReconcileQueue(looks, settle_seconds=0)
    queue.request(A)
    await until(lambda: bool(looks.begun))
    queue.request(A)
    queue.request(A)
    looks.gate.set()
    await settle(queue)
    assert looks.ended[A] == 2


async def test_a_stall_leaves_one_pass_for_each_federation() -> None:
    looks = Looks()
    looks.gate.clear()
    queue = ReconcileQueue(looks, settle_seconds=0, at_once=2)
    for _ in range(24):
        for number in range(200):
            queue.request(("ns", str(number)))
        for _ in range(5):
            await asyncio.sleep(0)
    assert len(looks.begun) == len(looks.under_way) == 2
    looks.gate.set()
    await settle(queue)
    assert Counter(looks.ended.values()) == {1: 198, 2: 2}


async def test_a_pass_is_repeated_if_it_fails_or_asks_for_it(caplog: pytest.LogCaptureFixture) -> None:
    outcomes = [RuntimeError("the server is away"), 0.0, None]

    async def reconcile(_: Key) -> float | None:
        if isinstance(outcome := outcomes.pop(0), Exception):
            raise outcome
        return outcome

    queue = ReconcileQueue(reconcile, settle_seconds=0, retry_seconds=0)
    queue.request(A)
    await until(lambda: not outcomes)
    assert not queue._timers
    assert "ns/a: will be tried again: the server is away" in caplog.text


async def test_a_running_federation_does_not_wait_for_all_idle_ones() -> None:
    looks = Looks()
    looks.gate.clear()
    queue = ReconcileQueue(looks, settle_seconds=0, can_wait=lambda key: key != A)
    for key in (*(("idle", str(number)) for number in range(100)), A):
        queue.request(key)
    await until(lambda: A in looks.begun)
    looks.gate.set()
    await settle(queue)
    assert looks.ended.total() == 101


async def test_a_paused_queue_keeps_its_requests() -> None:
    looks = Looks()
    queue = ReconcileQueue(looks, settle_seconds=0)
    queue.pause()
    for _ in range(20):
        queue.request(A)
        await asyncio.sleep(0)
    assert looks.begun == []
    queue.resume()
    await settle(queue)
    assert looks.begun == [A]


async def test_closing_drops_what_has_not_begun() -> None:
    looks = Looks()
    queue = ReconcileQueue(looks, settle_seconds=60)
    queue.request(A)
    await queue.close()
    assert looks.begun == []
