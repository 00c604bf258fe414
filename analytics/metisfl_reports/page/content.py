"""The federation's settings for the web page."""

from typing import Any

from metisfl.api.changes import PredictionDocument, SettingsDocument, TargetDocument
from metisfl.display.formatting import goal, shape
from metisfl.display.held_out import held_out_text
from metisfl.host.urls import redacted
from metisfl.spec import Federation, FederationSpec
from metisfl.spec.derived import recipe_of
from metisfl.spec.reading.documents import yaml_text
from metisfl.spec.table import ColumnSpec, ColumnType
from metisfl.spec.termination import TargetMetricSpec
from metisfl.user_code.credentials import is_secret_parameter


def settings_document(federation: Federation) -> SettingsDocument:
    return SettingsDocument(
        name=federation.metadata.name,
        shape=shape(federation),
        goal=goal(federation),
        has_rounds=federation.spec.kind.facts.has_rounds,
        target=_target_document(federation.spec.termination.target_metric),
        prediction=_prediction_document(federation.spec),
        yaml=shown_yaml(federation),
    )


def shown_yaml(federation: Federation, as_written: str = "") -> str:
    """Return the federation's YAML without passwords, because a page is passed on to others.

    The text `as_written`, which has the user's comments, is preferred unless a parameter or a variable is a secret.
    """
    document = federation.model_dump(mode="json", by_alias=True, exclude_unset=True)
    shown = _without_passwords(document)
    return redacted(as_written if as_written and shown == document else yaml_text(shown))


def _without_passwords(part: Any) -> Any:
    """Return a part of a spec with `…` for each parameter and environment variable that looks like a secret."""
    if isinstance(part, list):
        return [_without_passwords(item) for item in part]
    if not isinstance(part, dict):
        return part
    shown = {}
    for key, value in part.items():
        if key == "parameters" and isinstance(value, dict):
            shown[key] = {name: _shown_value(name, text) for name, text in value.items()}
        elif key == "value" and "name" in part:  # This is an entry of `env`.
            shown[key] = _shown_value(str(part["name"]), value)
        else:
            shown[key] = _without_passwords(value)
    return shown


def _shown_value(name: str, value: Any) -> Any:
    # Of a URL, `redacted` only hides the secret parts.
    is_secret = isinstance(value, str) and "://" not in value and is_secret_parameter(name, value)
    return "…" if is_secret else value


def _prediction_document(spec: FederationSpec) -> PredictionDocument | None:
    table = spec.derived_table
    if table is None or not spec.kind.facts.has_model or (target := table.target_column) is None:
        return None
    texts = [column for column in recipe_of(table).table.columns if column.is_text]
    value_labels = target.value_labels or {}
    return PredictionDocument(
        target=_title(target),
        classes=[value_labels.get(value, value) for value in target.values or ()],
        event=next((_title(column) for column in table.columns if column.name == table.event), None),
        inputs=[_title(column) for column in (*table.inputs, *texts)],
        has_dates=any(column.type is ColumnType.DATE for column in recipe_of(table).table.columns),
        held_out=held_out_text(spec),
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
