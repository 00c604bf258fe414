"""Brings the result that any release has stored into today's form when it is read. Displays know no other form. Pure.

A result of this release stays as it is. So do the results of analyses, because programs get those as they were stored.
`metisfl_reports.publication.corrections` corrects them for people.
"""

from collections.abc import Sequence

from metisfl.api import FederationDocument, FederationState, ModelDocument, ResultDocument
from metisfl.api.statistics import StatisticsDocument
from metisfl.display.caveats import derived_caveats
from metisfl.faults import fault_in


def upgraded_statistics(statistics: StatisticsDocument, document: FederationDocument) -> StatisticsDocument:
    """Return stored statistics in today's form. Up to release 0.7.0, only the run's status has their budget."""
    if statistics.count_error is not None and statistics.epsilon is None and (privacy := document.privacy):
        return statistics.model_copy(update={"epsilon": privacy.budget, "delta": privacy.delta})
    return statistics


def upgraded_document(document: FederationDocument, models: Sequence[ModelDocument] = ()) -> FederationDocument:
    """Return a stored status in today's form.

    Up to release 0.11.0, only a message names its fault. Up to release 0.9.0, it has no caveats.
    """
    if "fault" not in document.model_fields_set:
        document = document.model_copy(update={"fault": fault_in(_failure_text(document))})
    if document.caveats is not None:
        return document
    result = document.result or _earlier_best_version(document, models)
    if result is not None:
        result = result.model_copy(update={"named_models": document.named_models})
    return document.model_copy(update={"result": result, "caveats": derived_caveats(document)})


def _failure_text(document: FederationDocument) -> str:
    """Return why a run has failed. If a learner's process has ended it, only that learner's message says so."""
    if document.state.final:
        return document.message if document.state is FederationState.FAILED else ""
    return "\n".join(learner.message for learner in document.learners)


def _earlier_best_version(document: FederationDocument, models: Sequence[ModelDocument]) -> ResultDocument | None:
    """Return the result if it is not the last version. Up to release 0.6.0, only the list of models has its metrics."""
    last = document.global_model
    best = next((model for model in models if model.version == document.result_version), None)
    if best is None or last is None or best.version == last.version:
        return None
    return ResultDocument(
        version=best.version, sha256=best.sha256, metrics=best.metrics, evaluator_metrics=best.evaluator_metrics
    )
