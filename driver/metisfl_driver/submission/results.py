"""Reads the documents from which the summary and the report of a federation in a cluster are made."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial

from metisfl.api.changes import evaluated_version
from metisfl.api.rounds import read_rounds
from metisfl.display.formatting import training_time
from metisfl.spec import Federation, parse_federation
from metisfl.spec.reading.documents import yaml_text
from metisfl_driver.cluster import controller
from metisfl_driver.cluster.access import Cluster, Json
from metisfl_driver.cluster.waking import with_controller
from metisfl_driver.local.results.record import RunRecord
from metisfl_driver.local.session import CollectedResults


def federation_of(resource: Json) -> Federation:
    """Return a Federation object of a cluster without the metadata that Kubernetes has added. Raises SpecError."""
    metadata = {key: resource["metadata"][key] for key in ("name", "namespace")}
    return parse_federation({**resource, "metadata": metadata})


def federation_yaml(federation: Federation) -> str:
    return yaml_text(federation.model_dump(mode="json", by_alias=True, exclude_unset=True))


def collect(cluster: Cluster, federation: Federation) -> CollectedResults:
    """Read all documents of a controller that runs. No model is downloaded. Raises ClusterError."""
    name = federation.metadata.name
    document = controller.progress(cluster, name)
    return CollectedResults(
        document=document,
        rounds=read_rounds(partial(controller.rounds, cluster, name)),
        models=controller.models(cluster, name),
        activities=controller.activities(cluster, name),
        evaluations=controller.evaluations(cluster, name, evaluated_version(document), 1),
        model=None,
        best=None,
        statistics=controller.statistics(cluster, name) if federation.spec.table else None,
        analyses=controller.analyses(cluster, name) if federation.spec.analyses else None,
    )


def current_record(cluster: Cluster, name: str) -> RunRecord:
    """Return the record of a federation as it is now, whether or not it has ended. Raises ClusterError, SpecError."""
    federation = federation_of(with_controller(cluster, name))
    findings = collect(cluster, federation)
    document = findings.document
    now = datetime.now(UTC)
    return RunRecord(
        final=document.state.final,
        ending=document.message or document.reason,
        federation_yaml=federation_yaml(federation),
        warnings=document.warnings,
        document=document,
        rounds=findings.rounds,
        models=findings.models,
        activities=findings.activities,
        evaluations=findings.evaluations,
        statistics=findings.statistics,
        analyses=findings.analyses,
        restarts={},
        seconds=training_time(document, now).total_seconds(),
        created_at=now,
        versions={},  # Those of this machine have no effect on the run.
    )
