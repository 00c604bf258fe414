"""Fixtures for tests in which a deadline has to pass, so that a pause of the process cannot change their results."""

import sys
import time
from contextlib import closing
from unittest.mock import patch

import pytest

from tests.support.pauses import RunningTime
from tests.support.waiting import until


class StoppedClock:
    """It stands still unless the test advances or starts it."""

    def __init__(self):
        self._now, self._started_at = time.time(), None

    def __call__(self):
        return self._now + (0 if self._started_at is None else time.monotonic() - self._started_at)

    def advance(self, seconds):
        self._now += seconds

    async def pass_time(self, seconds):
        """Advance, and wait until the controller has checked its deadlines."""
        from metisfl_controller.conductor.conductor import Conductor

        self.advance(seconds)
        with patch.object(Conductor, "tick", autospec=True, side_effect=Conductor.tick) as tick:
            await until(lambda: tick.called)

    def start(self):
        self._started_at = self._started_at or time.monotonic()


@pytest.fixture
def stopped_clock(monkeypatch):
    """The clock for the leases and rounds of controllers in this process."""
    clock = StoppedClock()
    monkeypatch.setattr("metisfl_controller.service.steady_clock", lambda: clock)
    return clock


@pytest.fixture
def without_pauses():
    """For a controller and learners in this process whose steps the test does not order itself; see pauses.py."""
    real = time.monotonic

    def replace(old, new):
        """Also in the modules that have imported the function by its name, before or during the test."""
        for name, module in list(sys.modules.items()):
            if (name == "time" or name.startswith("metisfl")) and vars(module).get("monotonic") is old:
                module.monotonic = new

    with closing(RunningTime()) as clock:
        replace(real, clock)
        yield
        replace(clock, real)
