"""Noise for sums of integers: the discrete Gaussian (Canonne, Kamath and Steinke 2020, arXiv 2004.00010).

It has the Rényi divergences of Gaussian noise with the same σ. It is drawn from the operating system's generator with
integer arithmetic alone, so no rounding of floating-point numbers can reveal what it was added to.
"""

import math
from collections.abc import Iterable
from secrets import randbelow
from typing import Any

import numpy as np
from numpy.typing import NDArray

SCALE = 1 << 20
"""Real numbers are added up in multiples of 1 / SCALE. Round each unit's part towards zero, so that its norm does not
grow."""


def shares_of(rows: int, persons: NDArray[Any] | None) -> tuple[int, NDArray[np.int64]]:
    """Return the number of privacy units, and each row's share of its unit as a multiple of 1 / SCALE.

    `persons` has shape (rows,), and identifies the person of each row. If it is None, each row is a unit.
    """
    if persons is None:
        return rows, np.full(rows, SCALE)
    _, person_of_row, rows_per_person = np.unique(persons, return_inverse=True, return_counts=True)
    return len(rows_per_person), SCALE // rows_per_person[person_of_row]


def with_noise(values: Iterable[int], deviation: float) -> list[int]:
    """Return the values with independent discrete Gaussian noise added to each.

    `deviation` is σ, which must be above 0. σ² is rounded up to a whole number.
    """
    variance = math.ceil(deviation**2)
    return [int(value) + _gaussian(variance) for value in values]


def _gaussian(variance: int) -> int:
    """Draw from the discrete Gaussian distribution, by rejection from the discrete Laplace distribution."""
    scale = math.isqrt(variance) + 1
    while True:
        candidate = _laplace(scale)
        # Accept with the probability exp(−(|x| − σ² / scale)² / 2σ²), written as a fraction of integers.
        if _exp_coin((abs(candidate) * scale - variance) ** 2, 2 * variance * scale**2):
            return candidate


def _laplace(scale: int) -> int:
    """Draw an integer x with a probability in proportion to exp(−|x| / scale)."""
    while True:
        # Draw the remainder of |x| / scale by rejection, and then its quotient from a geometric distribution.
        magnitude = randbelow(scale)
        is_negative = randbelow(2)
        if not _exp_coin(magnitude, scale):
            continue
        while _exp_coin(1, 1):
            magnitude += scale
        if magnitude or not is_negative:  # Otherwise, 0 would be twice as likely.
            return -magnitude if is_negative else magnitude


def _exp_coin(numerator: int, denominator: int) -> bool:
    """Return True with the probability exp(−numerator / denominator)."""
    # exp(−x) = exp(−1) · exp(1 − x), which reduces x to at most 1.
    while numerator > denominator:
        if not _exp_coin(1, 1):
            return False
        numerator -= denominator

    # Draw k succeeds with the probability x / k. The first failure is an odd draw with the probability exp(−x).
    draws = 1
    while randbelow(denominator * draws) < numerator:
        draws += 1
    return draws % 2 == 1
