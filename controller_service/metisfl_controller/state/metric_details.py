"""The table of the history with what is known of the counts that sites keep back from a version's metrics.

The totals of the result are stored here, and not with the metrics by which versions are compared. A pooled AUC among
means of the sites' AUCs would change which version is the best.
"""

import json
import sqlite3
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from pydantic import BaseModel

from metisfl.api import PartialConfusionMatrix, RocCurve
from metisfl.disclosure.counts import hidden_cells
from metisfl.metrics.bounds import Cells, bound_names, extreme_cells, without_small_cells
from metisfl.metrics.calibration import AT_MOST
from metisfl.metrics.intervals import OF_COUNTS
from metisfl.metrics.pooled import AUC, CELL_METRICS, CONFUSION_MATRIX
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
from metisfl_controller.state.roc_curves import roc_curve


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
    partial_matrix: PartialConfusionMatrix | None = None
    roc_curve: RocCurve | None = None
    extremes: Sequence[Cells] = ()
    """If metrics have bounds: the result of `extreme_cells`."""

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

    def without_small_counts(self, version: int, min_count: int) -> MetricDetails:
        """Return complete details as they may be stored: with figures and bounds in the place of the totals and metrics
        from which a small count follows."""
        if min_count <= 1:
            return self
        metrics, sums = dict(self.known.metrics), dict(self.known.sums)
        figures: dict[str, Any] = {}
        exact = self.known.own_metrics
        if AUC in sums and AUC in exact:  # Its histograms have the cells of every threshold.
            curve = roc_curve(version, MetricSource.LEARNERS, sums.pop(AUC), min_count, min_count)
            figures["roc_curve"] = curve
            metrics[AUC] = curve.auc if curve else exact[AUC]

        matrix = sums.get(CONFUSION_MATRIX, np.zeros((1, 1))).round().astype(np.int64)
        if (hidden := hidden_cells(matrix, min_count)).any():
            del sums[CONFUSION_MATRIX]
            counts = np.where(hidden, np.array(None), matrix).tolist()
            figures["partial_matrix"] = PartialConfusionMatrix(
                version=version, source=MetricSource.LEARNERS, counts=counts
            )
        if bounds := without_small_cells(exact, matrix, min_count):
            metrics = {name: value for name, value in metrics.items() if name not in OF_COUNTS} | bounds
            sums = {name: each for name, each in sums.items() if name not in OF_COUNTS}
            figures["extremes"] = extreme_cells(matrix, min_count)
        return replace(self, known=replace(self.known, metrics=metrics, sums=sums), **figures)

    @property
    def metrics(self) -> dict[str, Mean]:
        """The metrics that take the place of the means of the sites' values."""
        means = combined_metrics([self.known]) if self.is_complete else {}
        pooled = CELL_METRICS | bound_names(CELL_METRICS) | ({AUC} if self.roc_curve else set())
        return {name: replace(mean, pooled=True) if name in pooled else mean for name, mean in means.items()}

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
        (version, source, json.dumps(vars(details) | {"known": report}, default=BaseModel.model_dump)),
    )


def read_details(database: sqlite3.Connection, version: int, source: MetricSource) -> MetricDetails | None:
    query = "SELECT details FROM metric_details WHERE version = ? AND source = ?"
    if (row := database.execute(query, (version, source)).fetchone()) is None:
        return None
    fields = json.loads(row[0])
    sums = {name: np.array(values) for name, values in fields["known"]["sums"].items()}
    fields["known"] = EvaluationReport(**fields["known"] | {"sums": sums})
    fields["extremes"] = [Cells(*cells) for cells in fields.get("extremes", ())]
    for name, figure in (("partial_matrix", PartialConfusionMatrix), ("roc_curve", RocCurve)):
        fields[name] = fields.get(name) and figure.model_validate(fields[name])
    return MetricDetails(**fields)
