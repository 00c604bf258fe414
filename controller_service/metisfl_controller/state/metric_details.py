"""The table of the history with what is known of the counts that sites keep back from a version's metrics.

The totals of the result are stored here, and not with the metrics by which versions are compared. A pooled AUC among
means of the sites' AUCs would change which version is the best.
"""

import json
import sqlite3
from collections.abc import Mapping
from dataclasses import dataclass, replace

import numpy as np

from metisfl.metrics.bounds import bound_names, without_small_cells
from metisfl.metrics.calibration import AT_MOST
from metisfl.metrics.intervals import OF_COUNTS
from metisfl.metrics.pooled import CELL_METRICS, CONFUSION_MATRIX
from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds.values.evaluation import (
    EvaluationReport,
    Mean,
    Total,
    as_one_report,
    combined_metrics,
    kept_metrics,
    totals,
)


@dataclass(frozen=True)
class MetricDetails:
    """The metrics of one version whose counts some sites send only in a masked total."""

    names: list[str]
    sites: dict[str, int]
    """The number of held-out examples of each site that keeps counts back."""
    sizes: dict[str, int]
    """The metrics that all of these sites can add to a total, as in `MetricsQuestion`."""
    min_count: int
    known: EvaluationReport
    """These metrics at the other learners or, once the sites have added theirs, at all."""
    is_complete: bool = False
    problem: str = ""
    """Why the sites have not added theirs, if they could have."""

    @classmethod
    def of(cls, reports: Mapping[str, EvaluationReport]) -> MetricDetails | None:
        """Return the details of an evaluation, or None if no learner has kept any back."""
        offers = {site: report.details for site, report in reports.items() if report.details and report.examples}
        if not offers:
            return None
        sizes = dict(sorted(set.intersection(*(set(offer.sizes.items()) for offer in offers.values()))))
        others = [report for learner, report in reports.items() if learner not in offers]
        return cls(
            names=sorted(kept_metrics(reports.values())),
            sites={site: reports[site].examples for site in sorted(offers)},
            sizes=sizes,
            min_count=max(offer.min_count for offer in offers.values()),
            known=as_one_report(others, {*sizes, AT_MOST}),
        )

    def with_total(self, total: EvaluationReport) -> MetricDetails:
        """Return the complete details, given the masked total of the sites."""
        names = {*total.metrics, *total.sums, AT_MOST}
        return replace(self, known=as_one_report([self.known, total], names), is_complete=True, problem="")

    def with_bounds(self, min_count: int) -> MetricDetails:
        """Return complete details with bounds in the place of the metrics that would give a hidden cell."""
        known = self.known
        if CONFUSION_MATRIX not in known.sums:
            return self
        matrix = known.sums[CONFUSION_MATRIX].round().astype(np.int64)
        if not (shown := without_small_cells(known.own_metrics, matrix, min_count)):
            return self
        metrics = {name: value for name, value in known.metrics.items() if name not in OF_COUNTS} | shown
        sums = {name: each for name, each in known.sums.items() if name not in OF_COUNTS}
        return replace(self, known=replace(known, metrics=metrics, sums=sums))

    @property
    def metrics(self) -> dict[str, Mean]:
        """The metrics that take the place of the means of the sites' values."""
        means = combined_metrics([self.known]) if self.is_complete else {}
        of_cells = CELL_METRICS | bound_names(CELL_METRICS)
        return {name: replace(mean, pooled=True) if name in of_cells else mean for name, mean in means.items()}

    @property
    def totals(self) -> dict[str, Total]:
        return totals([self.known]) if self.is_complete else {}


def write_details(
    database: sqlite3.Connection, version: int, source: MetricSource, details: MetricDetails | None
) -> None:
    """Replace the details of a version."""
    if details is None:
        database.execute("DELETE FROM metric_details WHERE version = ? AND source = ?", (version, source))
        return
    known = details.known
    report = {
        "examples": known.examples,
        "metrics": known.metrics,
        "metric_examples": known.metric_examples,
        "sums": {name: sums.tolist() for name, sums in known.sums.items()},
    }
    database.execute(
        "INSERT OR REPLACE INTO metric_details (version, source, details) VALUES (?, ?, ?)",
        (version, source, json.dumps(vars(details) | {"known": report})),
    )


def read_details(database: sqlite3.Connection, version: int, source: MetricSource) -> MetricDetails | None:
    query = "SELECT details FROM metric_details WHERE version = ? AND source = ?"
    if (row := database.execute(query, (version, source)).fetchone()) is None:
        return None
    fields = json.loads(row[0])
    sums = {name: np.array(values) for name, values in fields["known"]["sums"].items()}
    return MetricDetails(**fields | {"known": EvaluationReport(**fields["known"] | {"sums": sums})})
