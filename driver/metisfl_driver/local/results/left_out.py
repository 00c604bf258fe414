"""Combines runs that have each left another site out of the training, and made it an evaluator."""

from collections.abc import Mapping
from pathlib import Path

from metisfl.api.documents import ValidationRow
from metisfl.disclosure.counts import rounded_count
from metisfl.tables.csv_writing import csv_text
from metisfl_driver.display.analyses import view_lines
from metisfl_driver.local.results.record import RunRecord
from metisfl_reports.result_files.tables import marked_as_rounded, write_texts
from metisfl_reports.result_files.validation import estimate_rows, figure_files
from metisfl_reports.validation.left_out import left_out_methods, left_out_view, pooled_names, pooled_rows

_STEM = "left-out"


def left_out_sites(records: Mapping[str, RunRecord]) -> list[ValidationRow]:
    """Return the metrics at the site that each of these runs has left out. Raises ValueError."""
    sites: dict[str, ValidationRow] = {}
    for name, record in records.items():
        spec = record.federation.spec
        evaluators = [group.name for group in spec.evaluator_groups]
        if len(evaluators) != 1 or not record.result.evaluator_metrics:
            raise ValueError(f"{name} needs exactly one group with role Evaluator, which has evaluated its result")
        if (site := evaluators[0]) in sites:
            raise ValueError(f"two runs leave out {site}; give one run for each site")
        found = [each for each in record.validations if each.source == "Evaluators"]
        # An external site that keeps its sums has only its own intervals.
        rows = [
            each.overall or each.sites[0] for each in found if each.overall or len(each.sites) == each.site_count == 1
        ]
        examples = rounded_count(record.result.evaluator_metrics[0].examples)
        metrics = rows[0].metrics if rows else {}
        label = spec.group_labels.get(site, site)
        sites[site] = ValidationRow(label=label, examples=examples, events=None, metrics=metrics)
    if not any(row.metrics for row in sites.values()):
        raise ValueError(
            "no left-out site has intervals; they need pooled metrics, table.minCount events and non-events at a site, "
            "and a study without differential privacy"
        )
    return list(sites.values())


def write_left_out(sites: list[ValidationRow], folder: Path) -> list[str]:
    """Write the table, the forest plots and the method to `folder`, and return lines for a terminal. Raises OSError."""
    view = left_out_view(sites)
    names = pooled_names(sites)
    rows = [row for row in estimate_rows([*sites, *pooled_rows(sites)]) if row["metric"] in names]
    files = {f"{_STEM}.csv": csv_text(marked_as_rounded(rows)), f"{_STEM}_methods.txt": left_out_methods(sites)}
    for earlier in folder.glob(f"{_STEM}_*.svg"):
        earlier.unlink()
    written = write_texts(files | figure_files(_STEM, view), folder)
    return [*view_lines("left out", view), f"written to {folder}: {', '.join(file.name for file in written)}"]
