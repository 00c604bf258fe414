"""Passes a script's progress on to its learner.

The script only changes numbers in memory. A thread of rank 0 writes them to the exchange, so no step waits for a file.
"""

import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from metisfl_learner.script.exchange import PROGRESS, Exchange, Message

INTERVAL_SECONDS = 1.0
"""The interval at which the script writes its progress, and at which the learner reads it."""


@dataclass
class Pass:
    """One epoch of a training request, or an evaluation."""

    request: int
    epoch: int = 0
    epochs: int = 1
    count_steps: Callable[[], int] = lambda: 0
    """Returns the number of optimiser steps in the request so far."""
    expected_steps: int | None = None

    def __post_init__(self) -> None:
        self._earlier_steps = self.count_steps()
        self._reports = 0
        self._reported_fraction: float | None = None

    @property
    def steps(self) -> int:
        return self.count_steps() - self._earlier_steps

    def report(self, fraction: float | None) -> None:
        if fraction is None:
            self._reports += 1
        else:
            self._reported_fraction = float(fraction)

    def message(self) -> Message:
        """Return the finished fraction of the request, and a position that changes whenever the script advances."""
        within_epoch = self._reported_fraction
        if within_epoch is None:
            within_epoch = self.steps / self.expected_steps if self.expected_steps else 0.0
        fraction = (self.epoch + min(within_epoch, 1.0)) / self.epochs
        position = [self.epoch, self.steps, self._reports, self._reported_fraction]
        return {"request": self.request, "fraction": fraction, "position": position}


class ScriptProgress:
    """The progress of this process. `current` is None between requests."""

    current: Pass | None = None

    def report(self, fraction: float | None = None) -> None:
        if self.current is not None:
            self.current.report(fraction)

    def keep_writing(self, exchange: Exchange, ended: threading.Event) -> None:
        """Write the progress whenever it has changed, until `ended` is set."""
        written = None
        while not ended.wait(INTERVAL_SECONDS):
            current = self.current
            if current is None:
                continue
            message = current.message()
            # A script that has not advanced must not look like one that reports its progress.
            if any(message["position"]) and message != written:
                with suppress(OSError):  # The loop itself reports a folder that is full or gone.
                    exchange.write(PROGRESS, message)
                    written = message


OWN_PROGRESS = ScriptProgress()
