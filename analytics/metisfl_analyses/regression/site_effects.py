"""A Glm with an intercept for each site, and whether the sites confound a pooled model. Pure.

A site eliminates its own intercept from its sums, so the controller gets sums of the other terms only.
"""

import math

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.extensions.analysis import Arrays
from metisfl_analyses.built_in import Floats, symmetric, triangle
from metisfl_analyses.distributions import chi_square_p
from metisfl_analyses.regression import newton

_SIGNIFICANT = 0.01
_SHIFT = 0.5
"""The shift of an estimate, in standard errors, that counts as confounding. With such a bias, 8 % of the intervals miss
the true value instead of 5 %."""


def within_site(score: Floats, information: Floats) -> tuple[Floats, Floats, Floats]:
    """Eliminate a site's intercept, the first term, from its score and information.

    Returns the score and the information of the profile likelihood, and the weighted means at which this centres the
    other terms.
    """
    means = information[0, 1:] / information[0, 0] if information[0, 0] > 0 else np.zeros(len(score) - 1)
    return score[1:] - means * score[0], information[1:, 1:] - np.outer(means, information[0, 1:]), means


def logistic_intercept(eta: Floats, outcome: Floats, weights: Floats) -> float:
    """Return the intercept with which the expected events equal the observed ones. The rows must have both outcomes."""
    events = float(weights @ outcome)
    log_odds = math.log(events / float(weights @ (1 - outcome)))
    low = log_odds - float(eta.max())
    high = log_odds - float(eta.min())
    intercept = log_odds - float(eta.mean())

    # Newton's method, with bisection whenever its step would leave the bracket from `low` to `high`.
    for _ in range(200):
        risks = 0.5 + 0.5 * np.tanh((eta + intercept) / 2)  # The logistic function, in a form that cannot overflow.
        excess = events - float(weights @ risks)
        slope = float((weights * risks) @ (1 - risks))
        if abs(excess) <= 1e-8 * slope:
            return intercept + excess / slope if slope else intercept
        if excess > 0:
            low = intercept
        else:
            high = intercept
        newton_guess = intercept + excess / slope if slope else math.inf
        intercept = newton_guess if low < newton_guess < high else (low + high) / 2
    return intercept


def pooling_sums(score: Floats, information: Floats, *, with_terms: bool) -> dict[str, ArrayLike]:
    """Return a site's sums for `outcomes_differ`, from its score and information at the pooled estimate.

    With `with_terms`, the sums for `confounded` are added.
    """
    own_score, own_information, _ = within_site(score, information)
    has_rows = bool(information[0, 0] > 0)
    sums: dict[str, ArrayLike] = {
        "site_excess": float(score[0] ** 2 / information[0, 0]) if has_rows else 0.0,
        "strata": int(has_rows),
    }
    if with_terms:
        sums |= {"within_score": own_score, "within_information": triangle(own_information)}
    return sums


def outcomes_differ(totals: Arrays, dispersion: float, of_terms: float = 0, explained: int = 0) -> bool:
    """Return whether a score test finds that the sites need intercepts of their own.

    `of_terms` is the part of the statistic that comes from the other terms. Without it, the test is conservative.

    `explained` is the number of differences between sites for which the model already has terms. If that leaves no
    degree of freedom, confounding cannot be ruled out, and the result is True.
    """
    if totals["strata"] < 2 or not dispersion > 0:
        return False
    freedom = int(totals["strata"]) - 1 - explained
    statistic = (float(totals["site_excess"]) + of_terms) / dispersion
    return freedom < 1 or chi_square_p(statistic, freedom) < _SIGNIFICANT


def confounded(totals: Arrays, fit: newton.Fit, dispersion: float) -> tuple[NDArray[np.bool_], NDArray[np.bool_]]:
    """Return masks of the terms whose estimates would move with site intercepts, and of those that would have none.

    Both are empty unless the score test finds that sites differ. The first step of Newton's method tells how far an
    estimate would move. The terms of a combination that is constant at each site would have no estimate at all.
    """
    would_move = np.zeros(len(fit.beta), np.bool_)
    would_vanish = np.zeros(len(fit.beta), np.bool_)
    score = totals["within_score"]
    information = symmetric(totals["within_information"])
    unbounded = np.pad(fit.unbounded, (len(fit.kept) - len(fit.unbounded), 0))  # It lacks the pieces of a baseline.
    estimated = fit.kept & ~unbounded

    # The sums within the sites lack the intercept, which is the first coefficient of the fit.
    information *= np.outer(fit.kept[1:], fit.kept[1:])
    kept = newton.estimable(information, floor=1e-3 * float(totals["information"][0]))
    covariance = newton.inverse(information, kept)
    if covariance is None:
        return would_move, would_vanish

    shift = covariance @ score
    lost_within_sites = estimated[1:] & ~kept
    if outcomes_differ(totals, dispersion, float(shift @ score), int(lost_within_sites.sum())):
        fit_within_sites = newton.Fit(beta=shift, covariance=covariance, kept=kept, unbounded=unbounded[1:])
        relations = newton.relations(fit_within_sites, information)[lost_within_sites]
        would_move[1:] = shift**2 > _SHIFT**2 * dispersion * fit.covariance.diagonal()[1:]
        would_vanish[1:] = relations.any(axis=0)
    return would_move & ~would_vanish & estimated, would_vanish & estimated
