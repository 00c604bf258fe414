"""Every alert fires when it should, by the judgement of Prometheus's own promtool, and stays silent otherwise.

METISFL_REQUIRE_PROMETHEUS  1: a machine without it is a failure; without it the tests skip and say why
"""

import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.prometheus import require

pytestmark = pytest.mark.extended

Render = Callable[..., list[dict[str, Any]]]
Rules = dict[str, dict[str, Any]]

ROOT = Path(__file__).parents[2]
OPERATOR = 'namespace="metisfl-system", pod="operator-1"'
FEDERATION = 'namespace="team-a", federation="digits"'
OF_OPERATOR = {"namespace": "metisfl-system", "pod": "operator-1"}
OF_FEDERATION = {"namespace": "team-a", "federation": "digits"}
OF_CONDITION = {**OF_FEDERATION, "federation_namespace": "team-a"}
DESCRIBE = "`metisfl describe digits -n team-a`"
TRAINING = {
    "ControllerAvailable": "True Serving",
    "LearnersReady": "True AllConnected",
    "Progressing": "True Training",
    "RouteAccepted": "True RouteAccepted",
    "Failed": "False NotFailed",
}


def conditions(*phases: tuple[int, dict[str, str] | None], pod: str = "operator-1") -> dict[str, str]:
    """Each phase has its minutes, and the conditions that differ from TRAINING, or None if nothing is exported."""
    minutes = [{} if changes is None else TRAINING | changes for length, changes in phases for _ in range(length)]
    series = {}
    for kind, state in {*TRAINING.items(), *(each for minute in minutes for each in minute.items())}:
        status, reason = state.split()
        labels = f'namespace="metisfl-system", pod="{pod}", federation_namespace="team-a", federation="digits"'
        name = f'metisfl_operator_federation_condition{{{labels}, condition="{kind}", status="{status}", '
        values = ("1" if minute.get(kind) == state else "stale" for minute in [*minutes, {}])
        series[f'{name}reason="{reason}"}}'] = " ".join(values)
    return series


def without_controller(reason: str, learners: str = "Starting") -> dict[str, str]:
    state = f"False {reason}"
    return {"ControllerAvailable": state, "Progressing": state, "LearnersReady": f"False {learners}"}


def waiting(reason: str) -> dict[str, str]:
    return dict.fromkeys(("Progressing", "LearnersReady"), f"False {reason}")


def first_round(begins: int, lasts: int, deadline: int) -> dict[str, str]:
    """The controller's series. All times are in minutes."""
    return {
        f'metisfl_learners{{{FEDERATION}, state="participating"}}': f"0x{begins} 4x200",
        f"metisfl_rounds_committed_total{{{FEDERATION}}}": f"0x{begins + lasts} 1+1x200",
        f"metisfl_round_deadline_timestamp_seconds{{{FEDERATION}}}": f"0x{begins} {(begins + deadline) * 60}x200",
    }


FAILED = {"Failed": "True QuorumNotReached", "Progressing": "False Failed", "LearnersReady": "False ScaledDown"}
STARTING = {"LearnersReady": "False Starting", "Progressing": "True LearnersMissing"}
AWAITED = {f'metisfl_awaited_sites{{{FEDERATION}, group="west"}}': "1x200"}
REPORTED = f'{OPERATOR}, federation_namespace="team-a", federation="digits"'
BEGUN = {f'metisfl_operator_federation_rounds{{{REPORTED}, kind="current"}}': "3x200"}
AT_WORK = f'{FEDERATION}, learner="west-0", activity="Training"'
HEALTHY = {
    f"metisfl_work_stalled{{{AT_WORK}}}": "0x200",
    **conditions((200, {})),
    f"metisfl_operator_leader{{{OPERATOR}}}": "1x200",
    'metisfl_operator_leader{namespace="metisfl-system", pod="standby"}': "0x200",
    f"metisfl_operator_watch_lag_seconds{{{OPERATOR}}}": "0x200",
    f'metisfl_operator_namespace_refused{{{OPERATOR}, federation_namespace="team-a"}}': "0x200",
    f'metisfl_operator_reconciles_total{{{OPERATOR}, result="error"}}': "3x200",
    f'metisfl_learners{{{FEDERATION}, state="participating"}}': "4x200",
    f'metisfl_awaited_sites{{{FEDERATION}, group="west"}}': "0x200",
    f"metisfl_rounds_committed_total{{{FEDERATION}}}": "0+1x200",
    f'metisfl_uploads_total{{{FEDERATION}, outcome="rejected"}}': "2x200",
    f'metisfl_output_uploads_total{{{FEDERATION}, outcome="failed"}}': "5x200",
    f"metisfl_output_pending{{{FEDERATION}}}": "1x200",
}
"""Series in promtool's notation, one value a minute."""

FAULTS: dict[str, tuple[dict[str, str], str, dict[str, str], str]] = {
    # alert: what is different from HEALTHY, when to look, the labels that it fires with, its description
    "MetisflOperatorAbsent": (
        {f"metisfl_operator_leader{{{OPERATOR}}}": "1x3 _x200"},
        "20m",
        {},
        "Running federations continue. New federations do not start, and changes have no effect.",
    ),
    "MetisflOperatorWatchBehind": (
        {f"metisfl_operator_watch_lag_seconds{{{OPERATOR}}}": "0 60 120 130 130"},
        "3m",
        OF_OPERATOR,
        "operator-1 has been behind the API server for 130 s. After 180 s its liveness probe restarts it.",
    ),
    "MetisflOperatorErrors": (
        {f'metisfl_operator_reconciles_total{{{OPERATOR}, result="error"}}': "0+12x60"},
        "30m",
        OF_OPERATOR,
        "operator-1 cannot create or update the objects of federations.",
    ),
    "MetisflNamespaceRefused": (
        {f'metisfl_operator_namespace_refused{{{OPERATOR}, federation_namespace="team-b"}}': "0 1x60"},
        "7m",
        {"namespace": "metisfl-system", "federation_namespace": "team-b"},
        "Namespace team-b or the operator's Role in it is missing. Its federations are not served.",
    ),
    "MetisflControllerUnavailable": (
        conditions((200, without_controller("Unschedulable"))),
        "11m",
        OF_CONDITION,
        f"{DESCRIBE} says why the controller does not run.",
    ),
    "MetisflFederationBlocked": (
        conditions((200, {"Progressing": "False ApplyRejected"})),
        "16m",
        OF_CONDITION,
        f"{DESCRIBE} says what has to be corrected.",
    ),
    "MetisflFederationFailed": (
        conditions((30, {}), (100, FAILED)),
        "35m",
        OF_CONDITION,
        f"{DESCRIBE} gives the reason.",
    ),
    "MetisflLearnersMissing": (
        conditions((200, {"LearnersReady": "False OutOfMemory"})),
        "16m",
        OF_CONDITION,
        f"{DESCRIBE} lists the learners and their problems.",
    ),
    "MetisflRouteNotAccepted": (
        conditions((200, {"RouteAccepted": "False NotAllowedByListeners"})),
        "11m",
        OF_CONDITION,
        f"{DESCRIBE} gives the Gateway's reason.",
    ),
    "MetisflSiteAwaited": (
        {f'metisfl_awaited_sites{{{FEDERATION}, group="west"}}': "0x9 1x200"},
        "26m",
        OF_FEDERATION | {"group": "west"},
        "team-a/digits is waiting for the site west.",
    ),
    "MetisflLearnerStalled": (
        {f"metisfl_work_stalled{{{AT_WORK}}}": "0x29 1x60"},
        "36m",
        {**OF_FEDERATION, "learner": "west-0"},
        "The work of west-0 in team-a/digits has stopped advancing.",
    ),
    "MetisflRoundsStalled": (
        {f"metisfl_rounds_committed_total{{{FEDERATION}}}": "7x200"},
        "150m",
        OF_FEDERATION,
        "team-a/digits has finished no round for two hours, although learners take part in one.",
    ),
    "MetisflUploadsRejected": (
        {f'metisfl_uploads_total{{{FEDERATION}, outcome="rejected"}}': "0+1x200"},
        "40m",
        OF_FEDERATION,
        "team-a/digits has rejected 30 uploads within half an hour.",
    ),
    "MetisflOutputFailing": (
        {f'metisfl_output_uploads_total{{{FEDERATION}, outcome="failed"}}': "0+1x200"},
        "40m",
        OF_FEDERATION,
        "team-a/digits cannot write to spec.output. Versions that wait: 1.",
    ),
}


@pytest.fixture
def groups(render: Render) -> list[dict[str, Any]]:
    (found,) = [each["spec"]["groups"] for each in render(rules={"enabled": True}) if each["kind"] == "PrometheusRule"]
    return found


@pytest.fixture
def rules(groups: list[dict[str, Any]]) -> Rules:
    return {rule["alert"]: rule for group in groups for rule in group["rules"]}


def test_every_alert_fires_and_says_what_is_wrong(tmp_path: Path, groups: list[dict[str, Any]], rules: Rules) -> None:
    assert rules.keys() == FAULTS.keys()
    check(tmp_path, groups, [_firing(rules[name], *fault) for name, fault in FAULTS.items()])


def test_a_healthy_federation_is_silent(tmp_path: Path, groups: list[dict[str, Any]], rules: Rules) -> None:
    silent = [{"eval_time": "180m", "alertname": name, "exp_alerts": []} for name in rules]
    check(tmp_path, groups, [_case(HEALTHY, silent)])


DEAD = without_controller("Crashed", learners="ControllerUnreachable")
COMPLETE = {"Progressing": "False Completed", "LearnersReady": "False ScaledDown"}
HISTORIES: dict[str, tuple[dict[str, str], dict[str, int]]] = {
    # What happens in 200 minutes, and for how many minutes each alert fires.
    "a slow start and a first round of 45 minutes": (
        conditions((5, without_controller("Unschedulable")), (40, STARTING), (155, {})) | first_round(45, 45, 60),
        {},
    ),
    "a first round of three hours, within its deadline": (first_round(0, 180, 240), {}),
    "a first round after a long pause": (first_round(140, 50, 20), {}),
    "a learner that loads its data for three hours": (
        conditions((180, STARTING), (20, {}))
        | {f'metisfl_work_stalled{{{FEDERATION}, learner="west-0", activity="Loading"}}': "_ 0x178 stale"},
        {},
    ),
    "a first round that passes its deadline": (first_round(0, 180, 150), {"MetisflRoundsStalled": 26}),
    "a drain": (conditions((20, {}), (4, without_controller("Starting")), (176, {})), {}),
    "a queue, a suspension, the end and its expiry": (
        conditions(
            *((50, without_controller(reason, "ScaledDown")) for reason in ("Queued", "Suspended")),
            (50, COMPLETE),
            (50, COMPLETE | {"ControllerAvailable": "False Expired"}),
        ),
        {},
    ),
    "a controller that is briefly up before its disk is full again": (
        conditions(*[(9, without_controller("StateUnusable")), (1, {})] * 20),
        {"MetisflControllerUnavailable": 189},
    ),
    "a dead controller, while another operator takes over": (
        conditions((60, DEAD)) | conditions((61, None), (139, DEAD), pod="operator-2"),
        {"MetisflControllerUnavailable": 190},
    ),
    "a dead controller that two operators report, until its federation is deleted": (
        conditions((30, DEAD)) | conditions((30, DEAD), pod="operator-2"),
        {"MetisflControllerUnavailable": 25},
    ),
    "no replica is left": (
        {name: "1x9 stale" for name in HEALTHY if "_leader" in name},
        {"MetisflOperatorAbsent": 185},
    ),
    "a site that the study waits for": (
        conditions((200, {"LearnersReady": "False SitesAway", "Progressing": "True LearnersMissing"})) | AWAITED,
        {"MetisflSiteAwaited": 185},
    ),
    "a site that is away while rounds continue": (
        conditions((200, {"LearnersReady": "False SitesAway"})),
        {"MetisflLearnersMissing": 185},
    ),
    "a crashing pod while the study waits for a site": (
        conditions((200, {"LearnersReady": "False OutOfMemory"})) | AWAITED,
        {"MetisflSiteAwaited": 185, "MetisflLearnersMissing": 185},
    ),
    "a learner's lost node, which holds up the run": (
        conditions((200, waiting("NodeLost"))),
        {"MetisflLearnersMissing": 197},
    ),
    "a lost node while rounds continue": (
        conditions((200, {"LearnersReady": "False NodeLost"})),
        {"MetisflLearnersMissing": 185},
    ),
    "a learner that is replaced in time": (conditions((20, {}), (2, waiting("NodeLost")), (178, {})) | BEGUN, {}),
    "a full quota during a run": (conditions((200, waiting("PodsRejected"))) | BEGUN, {"MetisflLearnersMissing": 197}),
    "a start that waits for a new node": (conditions((10, waiting("Unschedulable")), (190, {})), {}),
    "the controller's lost node": (
        conditions((200, without_controller("NodeLost"))),
        {"MetisflControllerUnavailable": 197},
    ),
    "learners that never start": (conditions((200, STARTING)), {"MetisflLearnersMissing": 140}),
    "a failure, and later an outage of the operator": (
        conditions((10, {}), (50, FAILED), (30, None), (110, FAILED)),
        {"MetisflFederationFailed": 15},
    ),
    "a retry that fails again": (
        conditions((10, {}), (50, FAILED), (2, {}), (138, FAILED)),
        {"MetisflFederationFailed": 30},
    ),
}


@pytest.mark.parametrize("history", HISTORIES)
def test_which_alerts_fire_and_for_how_long(tmp_path: Path, history: str) -> None:
    series, minutes = HISTORIES[history]
    firing = 'sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))'
    # Prometheus 3 leaves out the first instant of a range, and Prometheus 2 does not.
    near = "".join(f" unless abs({firing} - {count}) <= 2" for count in minutes.values())
    fired = [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in minutes]
    tests = [
        {"expr": f"{firing} > bool 0", "eval_time": "199m", "exp_samples": fired},
        {"expr": firing + near, "eval_time": "199m", "exp_samples": []},
    ]
    groups = yaml.safe_load((ROOT / "charts" / "metisfl" / "files" / "alerts.yaml").read_text())["groups"]
    check(tmp_path, groups, [_case(HEALTHY | series, []) | {"promql_expr_test": tests}])


def test_the_alert_says_within_five_minutes_whom_a_run_waits_for(tmp_path: Path, groups: list, rules: Rules) -> None:
    """Kubernetes takes up to a minute to notice the lost node."""
    series = conditions((1, {}), (199, waiting("NodeLost"))) | {
        f'metisfl_operator_federation_health{{{REPORTED}, reason="NodeLost"}}': "_ 5x199",
        f'metisfl_awaited_seconds{{{FEDERATION}, learner="b-0"}}': "0+60x200",
    }
    name = "MetisflLearnersMissing"
    case = _firing(rules[name], series, "4m", *FAULTS[name][2:], reason="NodeLost", waiting_for="b-0 for 4m 0s; ")
    check(tmp_path, groups, [case])


def test_a_release_for_some_namespaces_reads_its_own_operator(tmp_path: Path, render: Render) -> None:
    objects = render(rules={"enabled": True}, namespaces=["team-a"])
    (found,) = [each for each in objects if each["kind"] == "PrometheusRule"]
    groups, name = found["spec"]["groups"], "MetisflControllerUnavailable"
    (rule,) = [rule for group in groups for rule in group["rules"] if rule["alert"] == name]
    own = conditions((200, DEAD), pod=f"{found['metadata']['name']}-5d8f-x7k2p")
    silent = [{"eval_time": "30m", "alertname": name, "exp_alerts": []}]
    check(tmp_path, groups, [_firing(rule, own, *FAULTS[name][1:]), _case(conditions((200, DEAD)), silent)])


def test_every_alert_has_a_section_in_the_runbook(rules: Rules) -> None:
    headings = re.findall(r"^## (Metisfl\w+)$", (ROOT / "docs" / "reference" / "alerts.md").read_text(), re.MULTILINE)
    assert headings == list(rules)
    for name, rule in rules.items():
        assert rule["annotations"]["runbook_url"] == f"docs/reference/alerts.md#{name.lower()}"


def test_the_runbook_may_be_elsewhere(render: Render) -> None:
    objects = render(rules={"enabled": True, "runbookUrl": "https://wiki.example/metisfl"})
    (spec,) = [each["spec"] for each in objects if each["kind"] == "PrometheusRule"]
    link = spec["groups"][0]["rules"][0]["annotations"]["runbook_url"]
    assert link == "https://wiki.example/metisfl#metisfloperatorabsent"


def check(folder: Path, groups: list[dict[str, Any]], cases: list[dict[str, Any]]) -> None:
    """Let promtool judge."""
    (folder / "rules.yaml").write_text(yaml.safe_dump({"groups": groups}))
    (folder / "tests.yaml").write_text(yaml.safe_dump({"rule_files": ["rules.yaml"], "tests": cases}))
    command = [require("promtool"), "test", "rules", str(folder / "tests.yaml")]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert result.returncode == 0, result.stdout + result.stderr


def _firing(
    rule: dict[str, Any], changes: dict[str, str], when: str, labels: dict[str, str], description: str, **queried: str
) -> dict[str, Any]:
    annotations = {name: "" if "| query" in text else text for name, text in rule["annotations"].items()}
    annotations |= {"description": description, **queried}
    expected = [{"exp_labels": {**rule["labels"], **labels}, "exp_annotations": annotations}]
    return _case(HEALTHY | changes, [{"eval_time": when, "alertname": rule["alert"], "exp_alerts": expected}])


def _case(series: dict[str, str], alerts: list[dict[str, Any]]) -> dict[str, Any]:
    return {
        "interval": "1m",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "alert_rule_test": alerts,
    }
