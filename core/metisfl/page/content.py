"""The federation's settings for the web page."""

from __future__ import annotations

from metisfl.api.changes import SettingsDocument, TargetDocument
from metisfl.display.formatting import goal, shape
from metisfl.host.urls import redacted
from metisfl.spec import Federation
from metisfl.spec.reading.documents import yaml_text
from metisfl.spec.termination import TargetMetricSpec


def settings_document(federation: Federation) -> SettingsDocument:
    return SettingsDocument(
        name=federation.metadata.name,
        shape=shape(federation),
        goal=goal(federation),
        has_rounds=federation.spec.kind.facts.has_rounds,
        target=_target_document(federation.spec.termination.target_metric),
        yaml=redacted(yaml_text(federation.model_dump(mode="json", by_alias=True, exclude_unset=True))),
    )


def _target_document(target: TargetMetricSpec | None) -> TargetDocument | None:
    if target is None:
        return None
    bound = target.at_least if target.at_least is not None else target.at_most
    if not bound:
        return None
    return TargetDocument(metric=target.name, value=float(bound), source=target.source)
