"""The AUC, the calibration and the Brier score of a logistic model. Pure.

Only the controller merges bins with small counts, so the result is the same with and without masks. If the questions
lack COUNTS_CELLS, the deciles are read from the histogram of the AUC.
"""

import numpy as np
from numpy.typing import ArrayLike

from metisfl.api.analyses import Interval, Performance, Problem, ProblemReason, RiskBin
from metisfl.disclosure.counts import is_small
from metisfl.extensions.analysis import Arrays, Question
from metisfl.metrics import calibration, roc
from metisfl_analyses.built_in import COUNTS_CELLS, BuiltIn, Floats
from metisfl_analyses.regression import deciles
from metisfl_analyses.regression.intervals import interval_fields

_FEW_RISKS = 2 * deciles.BINS
"""With at most so many different risks, a bin has only one or two of them. Merging bins then hides no count, because
the model's coefficients and the other bins give it away."""


def risks_of(log_odds: Floats) -> Floats:
    """The logistic function, in a form that cannot overflow."""
    return np.asarray(0.5 + 0.5 * np.tanh(log_odds / 2))


def contribute(analysis: BuiltIn, outcome: Floats, log_odds: Floats, question: Question) -> dict[str, ArrayLike]:
    """Return a site's sums. Unless all sites may search for the deciles, a histogram approximates them."""
    events = outcome.astype(np.int64)
    risks = risks_of(log_odds)
    sums: dict[str, ArrayLike] = {"auc": roc.histograms_of(events, log_odds).astype(np.int64)}
    if COUNTS_CELLS in question:
        sums["squared_errors"] = np.square(outcome - risks).sum()
        sums["many_risks"] = len(np.unique(risks.round(9))) > _FEW_RISKS
        return sums | deciles.contribute(risks, outcome, question)

    bins = calibration.sums_of(events, risks).astype(np.float64)[:, None]
    if not analysis.masked:
        merged = calibration.merged(bins, analysis.table.min_count)
        bins = np.zeros_like(bins) if merged is None else merged
    return sums | {"calibration": bins}


def shown(totals: Arrays, min_count: int, *, on_training_rows: bool) -> tuple[Performance | None, list[Problem]]:
    """Return the performance, or None and the problem that says why it is withheld."""
    histograms = totals["auc"].astype(np.float64)
    by_outcome = histograms.reshape(2, -1)
    has_many_risks = totals.get("many_risks") or np.count_nonzero(by_outcome.any(axis=0)) > _FEW_RISKS
    if not has_many_risks and is_small(by_outcome, min_count).any():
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

    is_exact = deciles.SUMS in totals
    bins = totals[deciles.SUMS] if is_exact else _approximate_deciles(by_outcome)
    _, risk_sums, _ = bins if is_exact else totals["calibration"].reshape(3, -1)
    return Performance(
        on_training_rows=on_training_rows,
        auc=auc,
        expected_events=float(risk_sums.sum()),
        calibration=_merged(bins, min_count),
        brier_score=float(totals["squared_errors"] / totals["rows"]) if is_exact else None,
        binning="Deciles" if is_exact else "Histogram",
    ), []


def _approximate_deciles(by_outcome: Floats) -> Floats:
    """Return `deciles.sums_by_bin` as if each row had the risk in the middle of its bin of the histogram."""
    risks = risks_of(roc.bin_centres())
    rows = by_outcome.sum(axis=0)
    edges = risks[rows.cumsum().searchsorted(deciles.ranks(int(rows.sum())))]
    return deciles.sums_by_bin(edges, risks, rows, by_outcome[1])


def _merged(bins: Floats, min_count: int) -> list[RiskBin]:
    """Merge neighbouring bins, from the lowest risks on, until none has a small count of events or non-events."""

    def is_too_small(sums: Floats) -> bool:
        rows, _, events = sums
        return bool(is_small([events, rows - events], min_count).any())

    merged: list[Floats] = []
    for sums in bins.T[bins[0] > 0]:
        merged.append(merged.pop() + sums if merged and is_too_small(merged[-1]) else sums)
    while len(merged) > 1 and is_too_small(merged[-1]):
        merged.append(merged.pop() + merged.pop())
    return [RiskBin(rows=round(rows), events=round(events), risk=risks / rows) for rows, risks, events in merged]
