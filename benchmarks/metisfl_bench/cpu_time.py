"""The CPU time of other processes. Linux only."""

import os
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Self

import numpy as np

SAMPLE_SECONDS = 0.05

type Runner = int | str
"""The id of a process, or the result of `main_thread`."""


def main_thread(process: int) -> Runner:
    return f"{process}/task/{process}"


def cpu_seconds(process: Runner) -> float:
    """Return the user and system time of a process or a thread. See proc(5) for the fields."""
    fields = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class CpuLog:
    """Samples the CPU time of processes during its block, because the times of rounds are only known afterwards."""

    def __init__(self, processes: Sequence[Runner]) -> None:
        self._samples: dict[Runner, list[tuple[float, float]]] = {process: [] for process in processes}
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        self._sample()
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        self._thread.join()
        self._sample()

    def between(self, processes: Sequence[Runner], start: float, end: float) -> float:
        """The CPU seconds of these processes together between two values of `time.time`."""
        total = 0.0
        for process in processes:
            times, seconds = np.transpose(self._samples[process])
            before, after = np.interp((start, end), times, seconds)
            total += after - before
        return float(total)

    def _run(self) -> None:
        while not self._ended.wait(SAMPLE_SECONDS):
            self._sample()

    def _sample(self) -> None:
        for process, samples in self._samples.items():
            with suppress(FileNotFoundError, ProcessLookupError):  # It has ended.
                samples.append((time.time(), cpu_seconds(process)))
