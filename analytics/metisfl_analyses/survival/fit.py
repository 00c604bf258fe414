"""The Kaplan-Meier estimate, its interval, and the log-rank test, without any disclosure thresholds.

`counts` have the shape (…, 2, cells): the censored rows and the events in each cell of time.
"""

import numpy as np

from metisfl.api.analyses import LogRankTest
from metisfl_analyses.built_in import Counts, Floats
from metisfl_analyses.distributions import Z95, chi_square_p
from metisfl_analyses.regression.newton import estimable


def at_risk(counts: Counts | Floats) -> Floats:
    """Return the rows at risk in each cell, with the shape (…, cells). A row is at risk in the cell that it ends in."""
    ending_rows = counts.sum(axis=-2)
    return np.asarray(ending_rows[..., ::-1].cumsum(axis=-1)[..., ::-1], np.float64)  # Summed from the last cell.


def product_limit(events: Counts, risk: Floats) -> tuple[Floats, Floats]:
    """Return the Kaplan-Meier survival in each cell, and Greenwood's standard error of its logarithm."""
    variance = np.cumsum(events / np.maximum(risk * (risk - events), 1))
    return np.cumprod(1 - events / np.maximum(risk, 1), dtype=np.float64), np.sqrt(variance)


def log_log_interval(survival: Floats, error: Floats) -> tuple[Floats, Floats]:
    """Return the 95 % interval, from the standard `error` of the logarithm. It has no width at a survival of 0 or 1."""
    is_inside = (survival > 0) & (survival < 1)
    factor = np.exp(Z95 * error / -np.log(np.where(is_inside, survival, 0.5)))
    return survival**factor, survival ** (1 / factor)


def log_rank_sums(counts: Counts) -> tuple[Floats, Floats]:
    """Return each group's observed minus expected events, and the covariance matrix of these differences.

    `counts` has the shape (groups, 2, cells). If the groups do not differ, the d events of a cell are a random draw
    from its n rows at risk, so their numbers in the groups have a hypergeometric distribution.
    """
    risk = at_risk(counts)
    events = counts[:, 1]
    total_risk = risk.sum(axis=0)
    total_events = events.sum(axis=0)

    # A group with the share p of the rows at risk expects p·d events.
    shares = risk / np.maximum(total_risk, 1)
    excess = (events - shares * total_events).sum(axis=1)

    # Each cell adds w·(diag(p) - p·pᵀ) to the covariance, with the weight w = d·(n - d) / (n - 1).
    weights = total_events * (total_risk - total_events) / np.maximum(total_risk - 1, 1)
    covariance = np.diag(shares @ weights) - (shares * weights) @ shares.T
    return excess, covariance


def log_rank_test(excess: Floats, variance: Floats) -> LogRankTest | None:
    """Return the log-rank test, or None unless two groups are at risk together."""
    kept = estimable(variance, floor=1.0)
    if not kept.any():
        return None
    statistic = float(excess[kept] @ np.linalg.solve(variance[np.ix_(kept, kept)], excess[kept]))
    freedom = int(kept.sum())
    return LogRankTest(chi_square=statistic, degrees_of_freedom=freedom, p=chi_square_p(statistic, freedom))
