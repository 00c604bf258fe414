"""Makes the document of a validation from the total of its sums, without small counts. Pure."""

import math
from collections.abc import Mapping, Sequence

import numpy as np

from metisfl.api.documents import CalibrationBin, Estimate, MetricValue, NetBenefit, ValidationDocument, ValidationRow
from metisfl.disclosure.counts import is_small
from metisfl.metrics import roc
from metisfl.metrics.bounds import metric_of
from metisfl.metrics.intervals import OF_CELLS, OF_COUNTS, Estimator, Interval
from metisfl.metrics.pooled import AUC
from metisfl.metrics.validation import FINE, RISKS, SCORES, THRESHOLDS, Floats, Grouping, ValidationSums
from metisfl_reports.validation.subgroups import Values, subgroup_rows

_PREFERRED_THRESHOLDS = (0.5, 0.1, 0.2, 0.05, 0.3, 0.8, 0.02, 0.4, 0.7, 0.9, 0.6, 0.15, 0.01, 0.95)
"""The order in which THRESHOLDS are kept. The first is that of the confusion matrix."""


def validation_of(
    document: ValidationDocument,
    sums: ValidationSums,
    values: Values = (),
    grouping: Grouping = (),
    *,
    is_own_data: bool = False,
) -> ValidationDocument:
    """Add to a document what follows from the total `sums`, whose `values` are merged by `grouping`.

    A reader who `is_own_data` has the rows, and so gets the overall intervals also for a few events, and all metrics of
    each subgroup.
    """
    estimator = Estimator(sums)
    intervals = estimator.intervals(2 if is_own_data else document.min_count)
    if not intervals:
        note = f"there are no intervals, because fewer than {document.min_count} persons are in a class, or in all"
        return document.with_note(note)

    subgroups, notes = subgroup_rows(sums, values, grouping, document.min_count, is_own_data)
    if SCORES in sums and FINE not in sums and roc.are_coarse(sums[SCORES]):
        notes.append("auc is inexact, because the scores lie close together, and a site lacks `fineScores: true`")
    has_classes = estimator.fewest("classes") >= document.min_count
    bins = [_merged_bins(risks, document.min_count) for risks in sums.get(RISKS, ()) if has_classes]
    # If the predicted class has no threshold of its own, its cells could differ by a few from another threshold's.
    is_near_threshold = document.has_persons and len(bins) == 1 and 0.5 not in bins[0][0]
    revealing = OF_COUNTS if is_near_threshold else estimator.revealing(document.min_count)
    fields = {
        "overall": ValidationRow.of("all", estimator.examples, estimator.events, intervals),
        "persons": estimator.persons if document.has_persons else None,
        "revealing": sorted(revealing & intervals.keys()),
        "subgroups": subgroups,
        "calibration": [_calibration(totals) for _, totals in bins],
        "net_benefits": _net_benefits(*bins[0]) if len(bins) == 1 else [],
        "notes": [*document.notes, *notes],
    }
    return document.model_copy(update=fields)


def without_revealing(document: ValidationDocument) -> ValidationDocument:
    """Return the validation without the metrics from which a small count follows, and with a note that names them."""
    if not document.revealing:
        return document

    def without(row: ValidationRow) -> ValidationRow:
        metrics = {name: estimate for name, estimate in row.metrics.items() if name not in document.revealing}
        return row.model_copy(update={"metrics": metrics})

    fields = {
        "overall": document.overall and without(document.overall),
        "subgroups": list(map(without, document.subgroups)),
        "revealing": [],
    }
    names = dict.fromkeys(map(metric_of, document.revealing))
    note = f"left out, because a small count would follow from them: {', '.join(names)}"
    return document.model_copy(update=fields).with_note(note)


def with_intervals(
    metrics: Sequence[MetricValue], validations: Sequence[ValidationDocument], source: str
) -> list[MetricValue]:
    """Give each metric its interval, unless the learner's code means something else by that name.

    A pooled AUC also takes the validation's value, which orders the scores within a bin if that matters.
    """
    overall = next((each.overall for each in validations if each.source == source), None)
    described = []
    for metric in metrics:
        estimate = overall.metrics.get(metric.name) if overall and overall.examples == metric.examples else None
        if estimate is not None and metric.name == AUC and metric.pooled and not _agrees(estimate, metric):
            metric = metric.model_copy(update={"value": estimate.value})
        if estimate is not None and _agrees(estimate, metric):
            metric = metric.model_copy(update={"lower": estimate.lower, "upper": estimate.upper})
        described.append(metric)
    return described


def _agrees(estimate: Estimate, metric: MetricValue) -> bool:
    return math.isclose(estimate.value, metric.value, rel_tol=1e-4, abs_tol=1e-6)


def site_rows(sites: Mapping[str, tuple[int, int, Mapping[str, Interval]]], site_count: int) -> list[ValidationRow]:
    """Return the rows of the sites, given the examples, the rounded events and the intervals of each.

    If any of the `site_count` sites withholds its events, so does the smallest other one. The rest of the total is then
    neither small nor that of one site.
    """
    with_events = [site for site, (_, events, _) in sites.items() if events]
    second = min(with_events, key=lambda site: sites[site][0]) if 0 < len(with_events) < site_count else None
    rows = []
    for site, (examples, events, intervals) in sites.items():
        if site == second:
            events, intervals = 0, {name: each for name, each in intervals.items() if name not in OF_CELLS}
        rows.append(ValidationRow.of(site, examples, events or None, intervals))
    return rows


def _merged_bins(risks: Floats, min_count: int) -> tuple[list[float], Floats]:
    """Return the thresholds between which neither events nor non-events are those of a few persons, and the examples,
    risks and events between them.

    The calibration plot and the decision curve share them, so that their differences are not small either.
    """
    counts, persons = risks[:3], risks[3:]
    starts = [0]
    for threshold in _PREFERRED_THRESHOLDS:
        tried = sorted([*starts, THRESHOLDS.index(threshold) + 1])
        in_bins = np.add.reduceat(persons, tried, axis=1).round(9)
        if in_bins.any(axis=0).all() and not is_small(in_bins, min_count).any():
            starts = tried
    return [THRESHOLDS[start - 1] for start in starts[1:]], np.add.reduceat(counts, starts, axis=1)


def _calibration(totals: Floats) -> list[CalibrationBin]:
    return [
        CalibrationBin(examples=round(examples), events=round(events), risk=risks / examples)
        for examples, risks, events in totals.T
    ]


def _net_benefits(thresholds: Sequence[float], totals: Floats) -> list[NetBenefit]:
    """Return the decision curve of Vickers and Elkin (Medical Decision Making 26:565, 2006)."""
    examples, _, events = totals

    def net_benefit(first_treated: int, threshold: float) -> float:
        found, treated = events[first_treated:].sum(), examples[first_treated:].sum()
        return float((found - (treated - found) * threshold / (1 - threshold)) / examples.sum())

    return [
        NetBenefit(threshold=threshold, model=net_benefit(index, threshold), treat_all=net_benefit(0, threshold))
        for index, threshold in enumerate(thresholds, 1)
    ]
