"""The CPU time of secure noise: `python -m benchmarks.experiments.noise`

Medians of runs in turn, for a million values. The generator of release 0.2.0 is the reference.
"""

from __future__ import annotations

import statistics
import time
from collections import deque
from collections.abc import Callable

import numpy as np

from metisfl.differential_privacy.randomness import DEVICE_BLOCK, PrivateRng

COUNT = 1_000_000
TURNS = 15
_EARLIER_BLOCK = 1 << 13


def earlier() -> object:
    """Four draws of Box and Muller, each computed alone."""
    values = np.empty(COUNT)
    for start in range(0, COUNT, _EARLIER_BLOCK):
        block = values[start : start + _EARLIER_BLOCK]
        first, second = PrivateRng().random((2, 2, len(block)))
        radius = np.sqrt(-2 * np.log(1 - first))
        angle = 2 * np.pi * second
        block[:] = (radius * np.cos(angle) + radius * np.sin(angle)).sum(axis=0)
    return 0.0 + values / 2


GENERATORS: dict[str, Callable[[], object]] = {
    "release 0.2.0": earlier,
    "on the CPU": lambda: PrivateRng().normal(size=COUNT),
    "random bits for a GPU": lambda: deque(PrivateRng().normal_words(COUNT, DEVICE_BLOCK), 0),
}


def _seconds(call: Callable[[], object]) -> float:
    began = time.process_time()
    call()
    return time.process_time() - began


def main() -> None:
    turns = []
    for _ in range(TURNS):
        turns.append([_seconds(generator) for generator in GENERATORS.values()])
    medians = [statistics.median(times) for times in zip(*turns, strict=True)]
    for name, seconds in zip(GENERATORS, medians, strict=True):
        print(f"{name}: {1000 * seconds:.0f} ms, ratio {seconds / medians[0]:.2f}")


if __name__ == "__main__":
    main()
