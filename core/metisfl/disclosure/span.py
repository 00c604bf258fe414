"""Searches the combinations of a model's columns for one that a few rows make up.

A fit determines Σ vᵢ·yᵢ for each combination v of its columns. If v is nearly 0 outside of a few rows, that is their
outcome: a small cell of a saturated model, a column that is constant but for a few rows, or an extreme value.

For a unit vector v on m rows, Σ hᵢ·vᵢ² ≥ Σ vᵢ⁴ ≥ 1 / m, where h is the leverage. So only eigenvectors of Σ hᵢ·zᵢ·zᵢᵀ
with a large eigenvalue are suspect, and most models have none. A power iteration moves each suspect towards the rows
that dominate it, and `values.exceptions` judges it. A finding is therefore certain; a sparse cell of an additive model
is none.

If persons have several rows, `persons` numbers them from 0, and they are counted instead of the rows.

Sites see the basis and the suspects, so both have few digits. Rows `z` have the shape (columns, rows), and are in that
basis.
"""

import math

import numpy as np
from numpy.typing import NDArray

from metisfl.disclosure import values

type _Floats = NDArray[np.float64]

MAX_SUSPECTS = 64
MAX_STEPS = 6
"""The most steps of the power iteration. Few are needed, because it converges cubically."""

_COLLINEAR = 1e-11
"""The tolerance for collinear columns. It is below that of a fit, so that each term with an estimate is searched."""


def basis_of(gram: _Floats, rows: int) -> _Floats:
    """Return a basis of shape (rank, columns) whose combinations are nearly uncorrelated, with a mean square near 1.

    This is the method of Gram and Schmidt with rounded coefficients, because exact ones would give the counts of a
    cross table.
    """
    gram = gram / rows
    basis = np.zeros((0, len(gram)))
    step = _floor_to_power_of_two(0.25 / math.sqrt(len(gram)))
    for index, column in enumerate(np.eye(len(gram))):
        coefficients = np.linalg.solve(basis @ gram @ basis.T, basis @ gram[index])
        residual = column - coefficients @ basis
        mean_square = residual @ gram @ residual
        if mean_square > _COLLINEAR * gram[index, index]:
            # This is the root of the mean square, rounded to a power of 2^(1/8).
            scale = 2.0 ** (round(4 * math.log2(mean_square)) / 8)
            basis = np.vstack([basis, column / scale - _rounded(coefficients / scale, step) @ basis])
    return basis


def within_site(columns: _Floats) -> _Floats:
    """Centre a site's columns at their mean over the half of its rows that has the least leverage.

    A combination that is constant at the site but for a few rows is then 0 in all others, which the mean of all rows
    would not achieve.
    """
    if not columns.size:
        return columns
    shifted = columns - columns[:, :1]  # A constant becomes exactly 0.
    centred = shifted - shifted.mean(axis=1, keepdims=True)
    inverse = np.linalg.pinv(centred @ centred.T, _COLLINEAR, hermitian=True)
    leverages = (centred * (inverse @ centred)).sum(axis=0)
    usual_rows = np.argsort(leverages, kind="stable")[: (len(leverages) + 1) // 2]
    shifted = columns - columns[:, usual_rows[:1]]
    return np.asarray(shifted - shifted[:, usual_rows].mean(axis=1, keepdims=True))


def leverage_gram(z: _Floats, persons: NDArray[np.intp] | None = None) -> _Floats:
    """Return a site's contribution to Σ hᵢ·zᵢ·zᵢᵀ, where h is the leverage, multiplied by the number of all rows."""
    return np.asarray((z * _person_totals(np.square(z).sum(axis=0), persons)) @ z.T)


def apart_from(exempt: _Floats, gram: _Floats) -> _Floats:
    """The matrix that removes from a combination what the `exempt` ones explain. `exempt`: shape (rank, any)."""
    return np.asarray(np.eye(len(gram)) - exempt @ np.linalg.pinv(exempt.T @ gram @ exempt) @ exempt.T @ gram)


def suspects(gram: _Floats, leverages: _Floats, rows: int, min_count: int) -> _Floats:
    """Return the combinations that a few rows may make up, with the shape (suspects, rank).

    `gram` is z·zᵀ, and `leverages` is the total of `leverage_gram`.
    """
    whitening = np.linalg.inv(np.linalg.cholesky(gram))
    eigenvalues, vectors = np.linalg.eigh(whitening @ leverages @ whitening.T / rows)
    ascending = (vectors.T @ whitening)[eigenvalues > 0.6 / min_count]
    largest_first = ascending[::-1][:MAX_SUSPECTS]
    # Two cells of equal size can give their sum and their difference, from which the iteration would not move.
    return _normalised(largest_first + 0.2 * np.roll(largest_first, 1, axis=0), gram, rows, min_count)


def probe(
    z: _Floats, suspects: _Floats, rows: int, min_count: int, persons: NDArray[np.intp] | None = None
) -> dict[str, NDArray[np.float64 | np.int64]]:
    """Return a site's sums for each suspect: the histogram and the power sums of its values, and its pull.

    The pull points towards the rows that dominate the suspect, and gives the next step of the power iteration. `rows`
    is the number of rows at all sites.
    """
    cells = np.zeros((len(suspects), values.CELLS), np.int64)
    powers = np.zeros((len(suspects), 2))
    pulls = np.zeros(suspects.shape)
    for index, suspect in enumerate(suspects):
        combination = sizes = suspect @ z
        if persons is not None:
            # With alternating signs, a few persons are exceptions only if the others are near 0.
            sizes = np.sqrt(np.bincount(persons, combination * combination))
            sizes[::2] *= -1
        cells[index] = values.histogram(sizes)
        powers[index] = (sizes.sum(), sizes @ sizes)
        dominance = np.minimum(_person_totals(combination * combination, persons) * min_count / rows, 1)
        pulls[index] = z @ (combination * dominance)
    return {"cells": cells, "powers": powers, "pulls": pulls}


def of_few_rows(cells: NDArray[np.int64], powers: _Floats, min_count: int) -> NDArray[np.bool_]:
    """Return a mask of the suspects that a few rows dominate, from the totals of `probe`."""
    findings = []
    for histogram, power_sums in zip(cells, powers, strict=True):
        squares = values.squares_of(histogram.sum(), power_sums)
        findings.append(values.exceptions(histogram, squares, min_count) > 0)
    return np.array(findings)


def moved(suspects: _Floats, pulls: _Floats, gram: _Floats, rows: int, min_count: int) -> _Floats:
    """Take one step of the power iteration, and return the new suspects.

    Those that no longer move, or that repeat another one, are left out.
    """
    candidates = _normalised(np.asarray(np.linalg.solve(gram, pulls.T).T, np.float64), gram, rows, min_count)
    old_and_new = list(suspects)
    for candidate in candidates:
        others = np.array(old_and_new)
        squared_cosines = (
            (others @ gram @ candidate) ** 2 / ((others @ gram) * others).sum(axis=1) / (candidate @ gram @ candidate)
        )
        if squared_cosines.max() < 1 - 0.02 / min_count:
            old_and_new.append(candidate)
    return np.array(old_and_new[len(suspects) :]).reshape(-1, len(gram))


def _person_totals(numbers: _Floats, persons: NDArray[np.intp] | None) -> _Floats:
    """For each row, the sum of its person's numbers."""
    return numbers if persons is None else np.asarray(np.bincount(persons, numbers)[persons], np.float64)


def _normalised(vectors: _Floats, gram: _Floats, rows: int, min_count: int) -> _Floats:
    """Scale combinations to a mean square of 1, and keep only as many digits as `values.exceptions` needs."""
    root_mean_squares = np.sqrt(((vectors @ gram) * vectors).sum(axis=1, keepdims=True) / rows)
    step = _floor_to_power_of_two(1 / (3 * math.sqrt(min_count * len(gram))))
    return _rounded(vectors / root_mean_squares, step)


def _floor_to_power_of_two(most: float) -> float:
    return float(2.0 ** math.floor(math.log2(most)))


def _rounded(numbers: _Floats, step: float) -> _Floats:
    return np.round(numbers / step) * step
