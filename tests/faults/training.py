"""What the suite's learners make of a model: a pure function of who trains, from which version, with which seed.

The learners compute it when they train, and the oracle does again. Changes are 0 or ± one multiple of 1/64, in fewer
elements than codec TopK sends, so that every codec carries them without loss.
"""

import zlib
from dataclasses import dataclass

import numpy as np

DENSITY = 0.3
"""Share of the elements that change."""


@dataclass(frozen=True)
class Work:
    """`change` is added to the model that was received; `examples` is its weight."""

    change: np.ndarray
    examples: int


def initial(size: int) -> np.ndarray:
    return (np.random.default_rng(size).integers(-512, 512, size) / 64).astype(np.float32)


def work(learner: str, base: int, seed: int, size: int) -> Work:
    random = np.random.default_rng([zlib.crc32(learner.encode()), base, seed])
    step = np.float32(random.integers(16, 112) / 64)
    places = random.random(size, np.float32)
    change = np.where(places < DENSITY, step, np.float32(0)) - np.where(places < DENSITY / 2, 2 * step, np.float32(0))
    return Work(change, int(random.integers(20, 120)))
