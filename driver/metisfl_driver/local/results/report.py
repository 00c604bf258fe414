"""report.html: the web page with the data of a finished run."""

from pathlib import Path

from metisfl.api.changes import ChangesDocument, RunDocument, head, summaries
from metisfl.display.formatting import shape
from metisfl.host.files import write_text
from metisfl_driver.local.results.baseline import trivial_baseline
from metisfl_driver.local.results.record import RunRecord
from metisfl_reports.page import report_page
from metisfl_reports.page.content import settings_document, shown_yaml
from metisfl_reports.publication.corrections import for_web_page
from metisfl_reports.publication.views import views_of
from metisfl_reports.validation.view import validation_views


def write_report(record: RunRecord, target: Path) -> None:
    """Write a single file that needs no network. Raises OSError."""
    write_text(target, render(record))


def render(record: RunRecord) -> str:
    """The page for one run."""
    document = record.result.model_copy(update={"caveats": record.caveats})
    result = document.result
    federation = record.federation
    run_settings = {
        "yaml": shown_yaml(federation, record.federation_yaml),
        "shape": shape(federation, record.simulated_clients),
    }
    views = views_of(record.analyses.root) if record.analyses else validation_views(record.validations) or None
    return report_page(
        ChangesDocument(
            settings=settings_document(federation).model_copy(update=run_settings),
            federation=head(document),
            learners=document.learners,
            evaluators=document.evaluators,
            rounds=summaries(record.rounds),
            models=list(record.models),
            evaluations=[each for each in record.evaluations if not result or each.version == result.version],
            statistics=record.statistics,
            analyses=record.analyses and for_web_page(record.analyses),
            analysis_views=views,
            activities=list(record.activities),
            run=RunDocument(
                ending=record.ending,
                has_failed=record.has_failed,
                log=record.failed_log,
                restarts=record.restarts,
                seconds=record.seconds,
                created_at=record.created_at,
                versions=record.versions,
                has_final_file=record.has_final_file,
                baseline=trivial_baseline(record),
            ),
        )
    )
