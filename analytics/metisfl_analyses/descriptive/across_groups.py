"""The total and the standardised difference of a line of a baseline table. Pure.

Both are computed only from the cells as they are shown, so no subtraction gives a reader anything new. If a
cell is rounded, `ranges` takes their place.
"""

import math
from itertools import combinations

import numpy as np

from metisfl.api.analyses import Cell, Characteristic, Group


def total_of(line: Characteristic, groups: list[Group]) -> Cell:
    """Return the cell for all groups together. It hides whatever one of the groups hides."""
    counts = [cell.count for cell in line.cells]
    sizes = [group.rows for group in groups]
    if None in sizes:
        return Cell()
    count = None if None in counts else sum(filter(None, counts))
    rows = sum(filter(None, sizes))
    if line.kind != "Number":
        return Cell(count=count, percent=100 * count / rows if count is not None and rows else None)
    cells_with_values = [cell for cell in line.cells if cell.count != 0]
    if not count or any(cell.mean is None for cell in cells_with_values):
        return Cell(count=count)

    moments = [(cell.count, cell.mean, cell.deviation or 0) for cell in cells_with_values]
    n, means, deviations = np.array(moments, np.float64).T
    mean = float(n @ means / n.sum())
    squares_within_groups = (n - 1) @ deviations**2
    squares_between_groups = n @ (means - mean) ** 2
    deviation = math.sqrt((squares_within_groups + squares_between_groups) / max(n.sum() - 1, 1))
    return Cell(count=count, mean=mean, deviation=deviation if count > 1 else None)


def standardised_difference(line: Characteristic, groups: list[Group]) -> float | None:
    """Return the largest standardised difference between two groups, |m₁ - m₂| / √((v₁ + v₂) / 2).

    A share p has the variance p·(1 - p) (Austin, Statistics in Medicine 28:3083, 2009). None if a cell is hidden or
    rounded, or if groups differ without variance.
    """
    if any(cell.rounded for cell in line.cells):
        return None
    moments = []
    for cell, group in zip(line.cells, groups, strict=True):
        if cell.mean is not None and cell.deviation is not None:
            moments.append((cell.mean, cell.deviation**2))
        elif cell.percent is not None:
            share = cell.percent / 100
            moments.append((share, share * (1 - share)))
        elif group.rows != 0 and cell.count != 0:
            return None

    pairs = [
        (abs(mean - other_mean), math.sqrt((variance + other_variance) / 2))
        for (mean, variance), (other_mean, other_variance) in combinations(moments, 2)
    ]
    if any(distance and not spread for distance, spread in pairs):
        return None
    return max((distance and distance / spread for distance, spread in pairs), default=None)
