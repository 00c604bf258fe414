"""The AUC and the calibration of a logistic model, from the sums of the pooled metrics with these names. Pure."""

from __future__ import annotations

import numpy as np
from numpy.typing import ArrayLike

from metisfl.api.analyses import Interval, Performance, Problem, ProblemReason, RiskBin
from metisfl.disclosure.counts import is_small
from metisfl.extensions.analysis import Arrays
from metisfl.metrics import calibration, roc
from metisfl_analyses.built_in import BuiltIn, Floats
from metisfl_analyses.regression.intervals import interval_fields

_FEW_RISKS = 2 * calibration.BINS
"""With at most so many different risks, a bin has only one or two of them. Merging bins then hides no count, because
the model's coefficients and the other bins give it away."""


def risks_of(log_odds: Floats) -> Floats:
    """The logistic function, in a form that cannot overflow."""
    return np.asarray(0.5 + 0.5 * np.tanh(log_odds / 2))


def contribute(analysis: BuiltIn, outcome: Floats, log_odds: Floats) -> dict[str, ArrayLike]:
    """Return a site's sums. Without masks, it merges the bins that have a small count, as for the pooled metric."""
    events = outcome.astype(np.int64)
    bins = calibration.sums_of(events, risks_of(log_odds)).astype(np.float64)[:, None]
    if not analysis.masked:
        merged = calibration.merged(bins, analysis.table.min_count)
        bins = np.zeros_like(bins) if merged is None else merged
    return {"auc": roc.histograms_of(events, log_odds).astype(np.int64), "calibration": bins}


def shown(totals: Arrays, min_count: int, *, on_training_rows: bool) -> tuple[Performance | None, list[Problem]]:
    """Return the performance, or None and the problem that says why it is withheld."""
    histograms = totals["auc"].astype(np.float64)
    by_outcome = histograms.reshape(2, -1)
    has_few_risks = np.count_nonzero(by_outcome.any(axis=0)) <= _FEW_RISKS
    bins = calibration.merged(totals["calibration"], min_count)
    if bins is None or (has_few_risks and is_small(by_outcome, min_count).any()):
        message = (
            "the AUC and the calibration are withheld: the model predicts only a few different risks, and they would "
            f"show that fewer than {min_count} rows with one of these have one of the outcomes; merge rare values"
        )
        return None, [Problem(reason=ProblemReason.COUNTS_WITHHELD, message=message)]

    area = roc.area(histograms[:, None])
    auc = Interval(estimate=area)
    if by_outcome.sum(axis=1).min() > 1:
        fields = interval_fields(area, roc.area_error(histograms))
        auc = Interval(**fields | {"lower": max(fields["lower"], 0), "upper": min(fields["upper"], 1)})
    sums_by_bin = bins.reshape(3, -1).T
    risk_bins = [
        RiskBin(rows=round(rows), events=round(events), risk=risks / rows)
        for rows, risks, events in sums_by_bin
        if rows
    ]
    expected_events = float(sums_by_bin[:, 1].sum())
    return Performance(
        on_training_rows=on_training_rows, auc=auc, expected_events=expected_events, calibration=risk_bins
    ), []
