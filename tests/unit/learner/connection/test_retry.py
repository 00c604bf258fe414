"""Delays between attempts, on a clock that the test moves."""

import pytest

from metisfl_learner.connection.retry import BACKOFF, Retries


class Clock:
    def __init__(self) -> None:
        self.now = 1000.0

    def __call__(self) -> float:
        return self.now


def longest(low: float, high: float) -> float:
    return high


@pytest.fixture
def clock() -> Clock:
    return Clock()


def attempts(retries: Retries, clock: Clock, count: int, takes: float = 0.0) -> list[float]:
    """Delays before `count` attempts that follow each other and fail after `takes` seconds."""
    delays = []
    for _ in range(count):
        delay = retries.delay()
        assert delay is not None
        delays.append(delay)
        clock.now += delay + takes
    return delays


def test_delays_double_up_to_the_longest(clock: Clock) -> None:
    delays = attempts(Retries(1e9, clock, longest), clock, 8)
    assert delays == [min(BACKOFF.first * 2**n, BACKOFF.longest) for n in range(8)]


def test_delays_are_drawn_from_the_upper_half(clock: Clock) -> None:
    drawn = []

    def uniform(low: float, high: float) -> float:
        drawn.append((low, high))
        return low

    Retries(1e9, clock, uniform).delay()
    assert drawn == [(BACKOFF.first / 2, BACKOFF.first)]


def test_gives_up_after_silence(clock: Clock) -> None:
    retries = Retries(300, clock, longest)
    clock.now += 299
    assert retries.delay() is not None
    clock.now += 1
    assert retries.delay() is None
    assert retries.silent_seconds == 300


def test_contact_puts_giving_up_off(clock: Clock) -> None:
    retries = Retries(300, clock, longest)
    clock.now += 299
    retries.contact()
    clock.now += 299
    assert retries.delay() is not None


def test_contact_alone_does_not_shorten_delays(clock: Clock) -> None:
    """A controller may answer each time and break off right after."""
    retries = Retries(300, clock, longest)
    attempts(retries, clock, 3)
    retries.contact()
    assert retries.delay() == BACKOFF.first * 2**3


@pytest.mark.parametrize(("well_for", "expected"), [(0.9, BACKOFF.first * 2**4), (1.1, BACKOFF.first)])
def test_delays_start_over_when_all_was_well_for_longer_than_the_last(
    clock: Clock, well_for: float, expected: float
) -> None:
    retries = Retries(300, clock, longest)
    last = attempts(retries, clock, 4)[-1]
    clock.now += well_for * last
    assert retries.delay() == expected


def test_delays_start_over_on_request(clock: Clock) -> None:
    retries = Retries(300, clock, longest)
    attempts(retries, clock, 4)
    retries.start_over()
    assert attempts(retries, clock, 2) == [BACKOFF.first, 2 * BACKOFF.first]


def test_failures_are_counted_until_the_other_side_answers(clock: Clock) -> None:
    retries = Retries(300, clock)
    attempts(retries, clock, 3)
    assert retries.unanswered == 3
    retries.contact()
    assert retries.unanswered == 0
