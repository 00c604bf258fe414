"""The federation's settings for the web page."""

from __future__ import annotations

from metisfl.api.changes import PredictionDocument, SettingsDocument, TargetDocument
from metisfl.display.formatting import goal, shape
from metisfl.host.urls import redacted
from metisfl.spec import Federation, FederationSpec
from metisfl.spec.reading.documents import yaml_text
from metisfl.spec.table import ColumnSpec
from metisfl.spec.termination import TargetMetricSpec


def settings_document(federation: Federation) -> SettingsDocument:
    return SettingsDocument(
        name=federation.metadata.name,
        shape=shape(federation),
        goal=goal(federation),
        has_rounds=federation.spec.kind.facts.has_rounds,
        target=_target_document(federation.spec.termination.target_metric),
        prediction=_prediction_document(federation.spec),
        yaml=redacted(yaml_text(federation.model_dump(mode="json", by_alias=True, exclude_unset=True))),
    )


def _prediction_document(spec: FederationSpec) -> PredictionDocument | None:
    table = spec.derived_table
    if table is None or not spec.kind.facts.has_model or (target := table.target_column) is None:
        return None
    value_labels = target.value_labels or {}
    return PredictionDocument(
        target=_title(target),
        classes=[value_labels.get(value, value) for value in target.values or ()],
        event=next((_title(column) for column in table.columns if column.name == table.event), None),
        inputs=[_title(column) for column in table.inputs],
    )


def _title(column: ColumnSpec) -> str:
    title = column.label or column.name
    return f"{title} ({column.unit})" if column.unit else title


def _target_document(target: TargetMetricSpec | None) -> TargetDocument | None:
    if target is None:
        return None
    bound = target.at_least if target.at_least is not None else target.at_most
    if not bound:
        return None
    return TargetDocument(metric=target.name, value=float(bound), source=target.source)
