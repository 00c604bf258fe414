"""A `time.monotonic` that does not count the time in which this process did not run.

A busy machine can pause a process for seconds. With this clock, such a pause delays a short deadline as much as the
work that has to be done before it. The event loop's timers follow the clock too. This file only imports the standard
library, so that a test's subprocess can run it.
"""

import threading
import time

LONGEST_STEP = 0.05
"""The most seconds that pass between two readings. A thread reads the clock more often than that."""


class RunningTime:
    def __init__(self):
        self._real, self._lock, self._closed = time.monotonic, threading.RLock(), threading.Event()
        self._read_at = self._now = self._real()
        self._reader = threading.Thread(target=self._keep_reading, daemon=True)
        self._reader.start()

    def __call__(self):
        with self._lock:
            before, self._read_at = self._read_at, self._real()
            self._now += min(self._read_at - before, LONGEST_STEP)
            return self._now

    def close(self):
        self._closed.set()
        self._reader.join()

    def _keep_reading(self):
        while not self._closed.wait(LONGEST_STEP / 3):
            self()


if __name__ == "__main__":
    time.monotonic = RunningTime()
