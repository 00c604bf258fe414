"""Newton's method on totals of likelihood, score and information. Its state is part of the question."""

from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.extensions.analysis import Arrays, Question
from metisfl_analyses.built_in import Floats, symmetric

MAX_ITERATIONS = 50

_CONVERGED = 1e-14
"""The gain, scoreᵀ·step, at which a fit ends. The coefficients are then within 10⁻⁷ standard errors of the maximum."""

_FLAT = 1e-6
_GROWTH = 1.5
"""The factor by which a variance must grow in one step for its coefficient to count as infinite.

Under separation, each step shrinks the gain only by the factor e, and grows the variances of the affected terms by that
factor. This is tested once the gain is below _FLAT, and does not depend on the units of the terms.
"""

_COLLINEAR = 1e-9

NEGLIGIBLE = 1e-4
"""The largest weight of a scaled term in a linear relation that is treated as 0.

It is needed because a term already counts as collinear when about the square root of _COLLINEAR is left of it.
"""


@dataclass(frozen=True)
class Fit:
    """The fit of the scaled terms. Those that are not `kept` are 0 in `beta` and `covariance`."""

    beta: Floats
    covariance: Floats
    kept: NDArray[np.bool_]
    unbounded: NDArray[np.bool_]
    """Which of the terms, in their own units, have an infinite coefficient."""


def estimable(information: Floats, floor: float = 0.0) -> NDArray[np.bool_]:
    """Return a mask of the terms that are not linear combinations of earlier ones.

    `floor` is the usual size of the diagonal. A term that is tiny beside it consists only of rounding errors, and is
    left out.
    """
    kept = np.zeros(len(information), np.bool_)
    # Gaussian elimination: each term that is kept is eliminated from the information that is still unexplained.
    unexplained = information.copy()
    for j in range(len(unexplained)):
        if unexplained[j, j] > _COLLINEAR * max(information[j, j], floor):
            kept[j] = True
            unexplained -= np.outer(unexplained[:, j], unexplained[j] / unexplained[j, j])
    return kept


def relations(fit: Fit, information: Floats) -> Floats:
    """Return the linear relations among collinear terms, as a matrix of shape (terms, terms).

    The line of each term that was not kept is a change of the coefficients that leaves the fit the same, so the terms
    in it cannot be told apart. The other lines are 0.
    """
    lines = (np.eye(len(information)) - information @ fit.covariance) * ~fit.kept[:, None]
    return np.where(np.abs(lines) > NEGLIGIBLE, lines, 0.0)


def without_first(count: int, fit: Fit, information: Floats) -> tuple[Fit, Floats]:
    """Remove the first `count` coefficients, and return the fit and the profile information of the others.

    `fit.unbounded` is kept as it is, because it already lacks the first coefficients.
    """
    cross_information = information[:count, count:]
    others = slice(count, None)
    explained = cross_information.T @ np.linalg.solve(information[:count, :count], cross_information)
    profile = information[others, others] - explained
    return Fit(fit.beta[others], fit.covariance[others, others], fit.kept[others], fit.unbounded), profile


def start(beta: Floats) -> dict[str, Any]:
    """Return the arrays of the first question of a fit that starts at the coefficients `beta`."""
    return {"beta": beta, "iteration": 1}


def advance(
    question: Question, totals: Arrays, units: Floats, dropped: NDArray[np.bool_], floor: float = 0.0
) -> Question | Fit | None:
    """Take one Newton step, and return the next question, the fit if it has converged, or None if it does not converge.

    A step that lowered the likelihood is halved.

    `totals`: likelihood, score, the triangle of information, and the number of sites with an overflow. `units`: the
    matrix that turns scaled coefficients into those of the terms. `dropped`: the coefficients that stay 0.
    `floor`: see `estimable`.
    """
    beta = question["beta"]
    iteration = int(question["iteration"])
    likelihood = float(totals["likelihood"])
    previous_likelihood = float(question.get("likelihood", -np.inf))
    information = symmetric(totals["information"])
    if "kept" in question:
        kept = question["kept"].astype(np.bool_)
    else:
        kept = estimable(information * np.outer(~dropped, ~dropped), floor)

    is_worse = totals["overflow"] or likelihood < previous_likelihood - 1e-9 * (1 + abs(previous_likelihood))
    covariance = None if is_worse else inverse(information, kept)
    if covariance is None:
        if iteration >= MAX_ITERATIONS or "last" not in question:
            return None
        # Go back halfway to the last accepted coefficients.
        return question.replace(beta=(beta + question["last"]) / 2, iteration=iteration + 1)

    step = covariance @ totals["score"]
    gain = float(step @ totals["score"])
    variances = ((units @ covariance) * units).sum(axis=1)  # The diagonal of the covariance in the terms' own units.
    unbounded = np.zeros(len(units), np.bool_)
    if question.get("gain", np.inf) < _FLAT:
        unbounded = variances > _GROWTH * question["variances"]

    if gain < _CONVERGED or unbounded.any():
        return Fit(beta + step, covariance, kept, unbounded)
    if iteration >= MAX_ITERATIONS:
        return None
    return question.replace(
        beta=beta + step,
        iteration=iteration + 1,
        last=beta,
        likelihood=likelihood,
        kept=kept,
        gain=gain,
        variances=variances,
    )


def inverse(information: Floats, kept: NDArray[np.bool_]) -> Floats | None:
    """Return the inverse of the kept part, with 0 elsewhere, or None unless that part is positive definite."""
    part = np.ix_(kept, kept)
    covariance = np.zeros_like(information)
    try:
        inverse_root = np.linalg.inv(np.linalg.cholesky(information[part]))
    except np.linalg.LinAlgError:
        return None
    covariance[part] = inverse_root.T @ inverse_root
    return covariance
