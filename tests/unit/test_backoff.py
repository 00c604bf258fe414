"""Delays between attempts."""

from metisfl.backoff import Backoff


def test_delays_double_up_to_the_longest():
    assert [Backoff(0.5, 3.0).delay(retries) for retries in range(5)] == [0.5, 1, 2, 3, 3]


def test_delays_grow_by_the_given_factor():
    assert [Backoff(1.0, 60.0, factor=3.0).delay(retries) for retries in range(4)] == [1, 3, 9, 27]


def test_the_delay_does_not_overflow_after_a_long_outage():
    assert Backoff(1.0, 60.0).delay(1_000_000) == 60


def test_a_jittered_delay_is_between_half_of_the_delay_and_all_of_it():
    assert [Backoff(1.0, 60.0).jittered(3, uniform) for uniform in (min, max)] == [4, 8]
