"""The table of the history with the parts of each version's validation, and with the result's finished one."""

import json
import sqlite3
from collections.abc import Mapping
from dataclasses import dataclass, replace

from metisfl.api.documents import ValidationDocument
from metisfl.metrics.intervals import Interval
from metisfl.metrics.validation import packed, unpacked
from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds.values.evaluation import EvaluationReport
from metisfl_controller.rounds.values.validation import ValidationOffer, combined_offer
from metisfl_controller.state.hidden_metrics import shown_evaluations

_MAX_LISTED_SITES = 100
"""Nobody reads the intervals of more sites, and a simulation would store thousands for each version."""


@dataclass(frozen=True)
class ValidationParts:
    """What the learners have sent for the validation of one version. No single learner's sums are stored."""

    offer: ValidationOffer
    examples: int
    site_count: int
    keeping: list[str]
    """The sites that add their sums only to a masked total."""

    lacking: list[str]
    """The sites that are in the metrics, but offer no sums."""

    sites: Mapping[str, tuple[int, int, Mapping[str, Interval]]]
    """The examples, the rounded events and the own intervals of each site that may be shown."""

    @classmethod
    def of(cls, reports: Mapping[str, EvaluationReport]) -> ValidationParts | None:
        """Return the parts of an evaluation, or None if no learner has sent any."""
        if not any(report.validation for report in reports.values()):
            return None
        reports = {site: each for site, each in reports.items() if each.metrics or each.sums or each.validation}
        offers = {site: report.validation or ValidationOffer() for site, report in reports.items()}
        # A report with masked metrics stands for all of its sites.
        behind = {site: list(report.sites) or [site] for site, report in reports.items()}
        shown = shown_evaluations(reports) if len(reports) <= _MAX_LISTED_SITES else {}
        return cls(
            offer=combined_offer(list(offers.values())),
            examples=sum(report.examples for report in reports.values()),
            site_count=sum(map(len, behind.values())),
            keeping=sorted(name for site in offers if not offers[site].sums for name in behind[site]),
            lacking=sorted(site for site in offers if site and not offers[site].shapes),
            sites={site: (shown[site].examples, offers[site].events, offers[site].own) for site in sorted(shown)},
        )


def write_parts(
    database: sqlite3.Connection, version: int, source: MetricSource, parts: ValidationParts | None
) -> None:
    """Replace the parts of a version's validation, and forget what was made of the earlier ones."""
    database.execute("DELETE FROM validations WHERE version = ? AND source = ?", (version, source))
    if parts is not None:
        fields = vars(parts) | {"offer": vars(replace(parts.offer, sums={}))}
        database.execute(
            "INSERT INTO validations (version, source, parts, sums) VALUES (?, ?, ?, ?)",
            (version, source, json.dumps(fields), packed(parts.offer.sums) if parts.offer.sums else None),
        )


def read_parts(database: sqlite3.Connection, version: int, source: MetricSource) -> ValidationParts | None:
    query = "SELECT parts, sums FROM validations WHERE version = ? AND source = ?"
    if (row := database.execute(query, (version, source)).fetchone()) is None:
        return None
    fields = json.loads(row[0])
    offer = ValidationOffer(**fields.pop("offer"))
    sites = {
        site: (examples, events, {name: Interval(*numbers) for name, numbers in own.items()})
        for site, (examples, events, own) in fields.pop("sites").items()
    }
    return ValidationParts(replace(offer, sums=unpacked(row[1], offer.shapes) if row[1] else {}), sites=sites, **fields)


def write_validation(database: sqlite3.Connection, version: int, document: ValidationDocument) -> None:
    query = "UPDATE validations SET document = ? WHERE version = ? AND source = ?"
    database.execute(query, (document.model_dump_json(), version, document.source))


def read_validations(database: sqlite3.Connection, version: int) -> list[ValidationDocument]:
    """Return the finished validations of a version, that of the learners first."""
    query = "SELECT document FROM validations WHERE version = ? AND document IS NOT NULL ORDER BY source DESC"
    return [ValidationDocument.model_validate_json(row[0]) for row in database.execute(query, (version,))]
