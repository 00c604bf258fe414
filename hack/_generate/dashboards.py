"""Write the Grafana dashboards of the chart, charts/metisfl/files/dashboards, from the tables below."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any, Literal

from . import ROOT

FOLDER = ROOT / "charts" / "metisfl" / "files" / "dashboards"
_COLUMNS = 24
_HEIGHT = 8


@dataclass(frozen=True)
class Panel:
    """One panel: `queries` has the PromQL for each legend, and `unit` is Grafana's name of one."""

    title: str
    description: str
    queries: dict[str, str]
    unit: str = "none"
    kind: Literal["timeseries", "stat", "names"] = "timeseries"
    """`stat` shows the current values, and `names` only the legends of the current series.

    Grafana leaves a panel of names blank if it has no series, so its queries must return one in every situation.
    """
    width: int = 12


@dataclass(frozen=True)
class Dashboard:
    uid: str
    title: str
    variables: dict[str, str]
    """For each label that the user chooses, the series that have its values."""
    panels: tuple[Panel, ...]


ONE = '{namespace="$namespace", federation="$federation"}'
CONDITION = "metisfl_operator_federation_condition"


def _with(labels: str) -> str:
    """The federation's series that have these labels as well."""
    return ONE.replace("}", f", {labels}}}")


READY = _with('state="ready"')
DESIRED = _with('state="desired"')
SPENT = _with('kind="spent"')
BUDGET = _with('kind="budget"')
OWN = _with('learner="$learner"')


def _mean(name: str, labels: str = ONE) -> str:
    """The query for a histogram's mean. Its sums and counts are exact, whereas quantiles would only be estimates."""
    total, count = (f"sum(rate({name}_{part}{labels}[$__rate_interval]))" for part in ("sum", "count"))
    return f"{total} / ({count} > 0)"


def _spent(labels: str, legend: str) -> dict[str, str]:
    """The queries for the spent ε, by legend. An ε that is only a lower bound gets another legend."""
    spent = f"max by (namespace, federation) (metisfl_privacy_epsilon{labels})"
    incomplete = "on (namespace, federation) metisfl_privacy_incomplete == 1"
    return {legend: f"{spent} unless {incomplete}", f"{legend}, at least": f"{spent} and {incomplete}"}


def _in_range(series: str) -> str:
    return f"last_over_time({series}[$__range])"


def _federations(namespace: str) -> str:
    """The series of all federations, also those whose controller has never run. `namespace`: a matcher without the
    label's name."""
    of_controllers = _in_range(f"metisfl_round{{namespace{namespace}}}")
    of_operator = _in_range(f'{CONDITION}{{federation_namespace{namespace}, condition="Progressing"}}')
    return f'{of_controllers} or label_replace({of_operator}, "namespace", "$1", "federation_namespace", "(.+)")'


CHOICE = {"namespace": _federations('!=""'), "federation": _federations('="$namespace"')}
MODEL_METRICS = {"{{metric}} ({{source}})": f"max by (metric, source) (metisfl_model_metric{ONE})"}
VERSION = Panel(
    "Model version",
    "The newest committed version of the global model.",
    {"version": f"max(metisfl_model_version{ONE})"},
    kind="stat",
    width=6,
)
NOT_IF_SECRET = "Not available if participants are secret."
OWN_CONDITIONS = CONDITION + '{federation_namespace="$namespace", federation="$federation"}'

FEDERATION = Dashboard(
    uid="metisfl-federation",
    title="MetisFL / Federation",
    variables=CHOICE,
    panels=(
        Panel(
            "Conditions",
            "The conditions in the federation's status, with their reasons. `metisfl describe` shows their messages.",
            {
                "{{condition}}: {{status}} ({{reason}})": f"group by (condition, status, reason) ({OWN_CONDITIONS})",
                "Unknown: Prometheus has no conditions of this federation": f"absent({OWN_CONDITIONS})",
            },
            kind="names",
            width=24,
        ),
        Panel(
            "Round",
            "The round in progress, or the last committed one if none is open.",
            {"round": f"max(metisfl_round{ONE})"},
            kind="stat",
            width=6,
        ),
        VERSION,
        Panel(
            "Learners ready",
            "The learners that can take tasks, and the number that the spec asks for. Both are 0 after the end.",
            {"ready": f"max(metisfl_learners{READY})", "desired": f"max(metisfl_learners{DESIRED})"},
            kind="stat",
            width=6,
        ),
        Panel(
            "Metrics",
            "The metrics of the newest evaluated version, which need not be the published one.",
            MODEL_METRICS,
            kind="stat",
            width=6,
        ),
        Panel(
            "Metrics of the global model",
            "The metrics on held-out examples of the newest version that learners or evaluators had evaluated.",
            MODEL_METRICS,
        ),
        Panel(
            "Learners",
            "Learners that the spec asks for, that are connected, that can take tasks, and that are in the round.",
            {"{{state}}": f"max by (state) (metisfl_learners{ONE})"},
        ),
        Panel(
            "Duration of a round",
            f"The mean time from first task to commit of the rounds that have just ended. {NOT_IF_SECRET}",
            {"mean": _mean("metisfl_round_seconds")},
            unit="s",
        ),
        Panel(
            "Time in the controller",
            "The mean time for each round. Unlike the history's phase of that name, aggregation includes the work "
            f"while updates still arrive. {NOT_IF_SECRET}",
            {"aggregate": _mean("metisfl_aggregation_seconds"), "commit": _mean("metisfl_commit_seconds")},
            unit="s",
        ),
        Panel(
            "Network",
            f"The models that the controller sends and receives, after encoding and compression. {NOT_IF_SECRET}",
            {"{{direction}}": f"sum by (direction) (rate(metisfl_transfer_bytes_total{ONE}[$__rate_interval]))"},
            unit="Bps",
            width=8,
        ),
        Panel(
            "Uploads",
            f"The number of uploads since the controller started, including the initial model. {NOT_IF_SECRET}",
            {"{{outcome}}": f"max by (outcome) (metisfl_uploads_total{ONE})"},
            width=8,
        ),
        Panel(
            "Privacy budget ε",
            'The ε of differential privacy, as in the status. "At least" means that earlier spending is unknown.',
            {**_spent(SPENT, "spent"), "budget": f"max(metisfl_privacy_epsilon{BUDGET})"},
            width=8,
        ),
    ),
)

BY = "by (namespace, federation)"
EACH = "{{namespace}}/{{federation}}"

PROBLEM_CONDITIONS = (
    CONDITION + '{condition="Failed", status="True"}',
    CONDITION + '{reason="DeliveryFailed"}',
    CONDITION + '{condition=~"ControllerAvailable|LearnersReady|Progressing", status="False", '
    'reason!~"Starting|Suspended|Queued|ScaledDown|Completed|Failed|Expired"}',
    f'{CONDITION}{{condition="RouteAccepted", status="False"}} and on (federation_namespace, federation) '
    f'{CONDITION}{{condition="Progressing", status="True"}}',
)
PROBLEMS = {
    "{{federation_namespace}}/{{federation}}: {{reason}}": "group by (federation_namespace, federation, reason) "
    f"({' or '.join(PROBLEM_CONDITIONS)})",
    # In these cases, the conditions are missing or out of date.
    "Unknown: Prometheus finds no active operator": "absent(metisfl_operator_leader) or "
    "group(max by (namespace, job) (metisfl_operator_leader) == 0)",
    "Unknown: the operator is behind the API server": "group(metisfl_operator_watch_lag_seconds > 0)",
    "Unknown: the operator has no access to namespace {{federation_namespace}}": "group by (federation_namespace) "
    "(metisfl_operator_namespace_refused == 1)",
}
NO_PROBLEM = f"absent({' or '.join(PROBLEMS.values())})"

FEDERATIONS = Dashboard(
    uid="metisfl-federations",
    title="MetisFL / All federations",
    variables={},
    panels=(
        Panel(
            "Problems",
            "The federations whose conditions report a problem, with its reason. The operator exports the conditions.",
            {**PROBLEMS, "No federation reports a problem": NO_PROBLEM},
            kind="names",
            width=24,
        ),
        Panel(
            "Round",
            "The round in progress, or the last committed one if none is open.",
            {EACH: f"max {BY} (metisfl_round)"},
        ),
        Panel(
            "Rounds in the last hour",
            "The rounds that were committed since Prometheus first saw the federation within the last hour.",
            {EACH: f"max {BY} (metisfl_model_version) - min {BY} (min_over_time(metisfl_model_version[1h]))"},
        ),
        Panel(
            "Learners ready",
            "The learners that can take tasks, as a share of those that the spec asks for.",
            {
                EACH: f'max {BY} (metisfl_learners{{state="ready"}}) / '
                f'max {BY} (metisfl_learners{{state="desired"}} > 0)'
            },
            unit="percentunit",
        ),
        Panel(
            "Rejected updates",
            f"The number of rejected uploads since the controller started. {NOT_IF_SECRET}",
            {EACH: f'max {BY} (metisfl_uploads_total{{outcome="rejected"}})'},
        ),
        Panel(
            "Network",
            f"The models that each controller sends and receives, in both directions together. {NOT_IF_SECRET}",
            {EACH: f"sum {BY} (rate(metisfl_transfer_bytes_total[$__rate_interval]))"},
            unit="Bps",
            width=8,
        ),
        Panel(
            "Model versions not yet in spec.output",
            "The committed versions that still have to be copied to their destination.",
            {EACH: f"max {BY} (metisfl_output_pending)"},
            width=8,
        ),
        Panel(
            "Spent ε",
            'The ε of federations with differential privacy. "At least" means that earlier spending is unknown.',
            _spent('{kind="spent"}', EACH),
            width=8,
        ),
    ),
)

OWN_METRICS = {"{{metric}}": f"max by (metric) (metisfl_learner_metric{OWN})"}

SITE = Dashboard(
    uid="metisfl-site",
    title="MetisFL / Site",
    variables={**CHOICE, "learner": _in_range(f"metisfl_learner_metric{ONE}")},
    panels=(
        Panel(
            "Metrics on this learner's data",
            "This learner's latest evaluation since the controller started. It may be of an earlier version.",
            OWN_METRICS,
            kind="stat",
            width=18,
        ),
        VERSION,
        Panel("Metrics over time", "The metrics of the global model on this learner's held-out examples.", OWN_METRICS),
        Panel(
            "Lowest and highest of all learners",
            "The range of the learners' latest evaluations, without learners that keep their metrics to themselves.",
            {
                "{{metric}}, lowest": f"min by (metric) (metisfl_learner_metric{ONE})",
                "{{metric}}, highest": f"max by (metric) (metisfl_learner_metric{ONE})",
            },
        ),
    ),
)

OPERATOR = Dashboard(
    uid="metisfl-operator",
    title="MetisFL / Operator",
    variables={},
    panels=(
        Panel(
            "Federations",
            "The number of federations in each state. Each counts once, however many replicas its operator has.",
            {"{{state}}": "sum by (state) (max by (namespace, job, state) (metisfl_operator_federations))"},
        ),
        Panel(
            "Reconciliations",
            "Reconciliations per second. An invalid spec waits for an edit, and an error is retried.",
            {"{{result}}": "sum by (result) (rate(metisfl_operator_reconciles_total[$__rate_interval]))"},
            unit="ops",
        ),
        Panel(
            "Duration of a reconciliation",
            "The mean time that the operator needs to reconcile one federation.",
            {"mean": _mean("metisfl_operator_reconcile_seconds", "")},
            unit="s",
        ),
        Panel(
            "Watch behind the API server",
            "How long the operator has been missing changes. At 180 seconds, its liveness probe restarts it.",
            {"behind": "max(metisfl_operator_watch_lag_seconds)"},
            unit="s",
        ),
    ),
)

_SOURCE = {"type": "prometheus", "uid": "${datasource}"}


def dashboards() -> dict[str, str]:
    """File name to JSON text."""
    return {
        f"{dashboard.uid}.json": json.dumps(_document(dashboard), indent=1) + "\n"
        for dashboard in (FEDERATIONS, FEDERATION, SITE, OPERATOR)
    }


def _document(dashboard: Dashboard) -> dict[str, Any]:
    return {
        "uid": dashboard.uid,
        "title": dashboard.title,
        "tags": ["metisfl"],
        "schemaVersion": 39,
        "editable": True,
        "refresh": "30s",
        "time": {"from": "now-3h", "to": "now"},
        "templating": {"list": [_DATASOURCE, *(_variable(*each) for each in dashboard.variables.items())]},
        "panels": _laid_out(dashboard.panels),
    }


_DATASOURCE: dict[str, Any] = {
    "name": "datasource",
    "label": "Data source",
    "type": "datasource",
    "query": "prometheus",
    # Grafana would otherwise choose the first one by name, such as that of another cluster.
    "current": {"text": "default", "value": "default"},
}


def _variable(name: str, series: str) -> dict[str, Any]:
    return {
        "name": name,
        "label": name.capitalize(),
        "type": "query",
        "datasource": _SOURCE,
        "query": {"query": f"query_result(group by ({name}) ({series}))", "refId": name},
        "regex": '/="([^"]+)"/',
        "refresh": 2,
        "sort": 1,
    }


def _laid_out(panels: tuple[Panel, ...]) -> list[dict[str, Any]]:
    """Place the panels from left to right, in lines of equal height."""
    found = []
    x = y = 0
    for number, panel in enumerate(panels, 1):
        height = _HEIGHT if panel.kind == "timeseries" else _HEIGHT // 2
        found.append(_panel(number, panel, {"x": x, "y": y, "w": panel.width, "h": height}))
        x += panel.width
        if x >= _COLUMNS:
            x = 0
            y += height
    return found


def _panel(number: int, panel: Panel, position: dict[str, int]) -> dict[str, Any]:
    over_time = panel.kind == "timeseries"
    defaults: dict[str, Any] = {"unit": panel.unit, "noValue": "No data"}
    if over_time:
        # A long round has a duration at only one point, which a line would not show.
        defaults["custom"] = {"lineInterpolation": "stepAfter", "showPoints": "always", "pointSize": 3}
    # Grafana's default thresholds would colour every number from 80 on red.
    options = {"colorMode": "none", "textMode": "name" if panel.kind == "names" else "value_and_name"}
    return {
        "id": number,
        "type": "timeseries" if over_time else "stat",
        "title": panel.title,
        "description": panel.description,
        "datasource": _SOURCE,
        "gridPos": position,
        "fieldConfig": {"defaults": defaults, "overrides": []},
        **({} if over_time else {"options": options}),
        "targets": [
            {
                "refId": chr(ord("A") + index),
                "datasource": _SOURCE,
                "expr": query,
                "legendFormat": legend,
                # With a range, a stat would keep showing the last value of a controller that has died.
                "instant": not over_time,
                "range": over_time,
                # The chart's default scrape interval, from which Grafana derives $__rate_interval.
                "interval": "30s",
            }
            for index, (legend, query) in enumerate(panel.queries.items())
        ],
    }


def main() -> None:
    FOLDER.mkdir(parents=True, exist_ok=True)
    for name, text in dashboards().items():
        (FOLDER / name).write_text(text, encoding="utf-8")
