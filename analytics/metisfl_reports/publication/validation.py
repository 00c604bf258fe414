"""A model's validation as it is published. Subgroups and thresholds already have no small counts. Pure."""

from collections.abc import Collection

from metisfl.api.documents import Estimate, ValidationDocument, ValidationRow
from metisfl.disclosure.counts import rounded_count
from metisfl.display.intervals import needed_for_intervals, supported_fields
from metisfl.metrics.intervals import OF_COUNTS
from metisfl_reports.validation.building import without_revealing


def published_validation(document: ValidationDocument) -> ValidationDocument:
    """Return the validation with the digits that its intervals support, and without what reveals a small count."""
    document = without_revealing(document)
    notes = list(document.notes)
    with_intervals = {row.label for row in document.sites if row.metrics}
    if document.sites:
        notes.append("a site's examples and events are rounded to multiples of 5")
    if document.sites and not with_intervals:
        notes.append(f"there are no results of single sites: {needed_for_intervals(document)}")
    fields = {
        "overall": document.overall and _rounded(document.overall),
        "sites": list(map(published_site, document.sites)),
        "gains": [published_site(row) for row in document.gains if row.label in with_intervals],
        "subgroups": list(map(_rounded, document.subgroups)),
        "calibration": [
            [each.model_copy(update={"risk": float(f"{each.risk:.2g}")}) for each in bins]
            for bins in document.calibration
        ],
        "net_benefits": [
            each.model_copy(update={"model": round(each.model, 3), "treat_all": round(each.treat_all, 3)})
            for each in document.net_benefits
        ],
        "notes": notes,
    }
    return document.model_copy(update=fields)


def published_site(row: ValidationRow) -> ValidationRow:
    """Leave out a site's own counts of right and wrong answers, which could be subtracted from the total."""
    return _rounded(row, OF_COUNTS).model_copy(update={"examples": rounded_count(row.examples)})


def _rounded(row: ValidationRow, without: Collection[str] = ()) -> ValidationRow:
    shown = {name: estimate for name, estimate in row.metrics.items() if name not in without}
    metrics = {name: Estimate(**supported_fields(*each.numbers, each.error)) for name, each in shown.items()}
    return row.model_copy(update={"metrics": metrics})
