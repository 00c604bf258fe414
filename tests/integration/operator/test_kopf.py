"""The operator as it is deployed: `kopf run`, as a process of its own, against a real API server."""

import copy
import json
import os
import subprocess
import sys
import urllib.request
from typing import Any

import pytest

from tests.support.waiting import HANG_SECONDS, eventually

FEDERATION: dict[str, Any] = {
    "apiVersion": "metisfl.dev/v1alpha1",
    "kind": "Federation",
    "metadata": {"name": "demo"},
    "spec": {
        "learner": {"entrypoint": "pkg.mod:Class"},
        "learnerGroups": [{"name": "a", "replicas": 2}, {"name": "b"}],
    },
}
WORKLOADS = ["demo-a", "demo-b", "demo-controller"]
BEFORE_RESYNC = 30
"""The seconds in which the operator must react to an event. Later, its periodic pass would make the same repair."""


def wait_for_workloads(space: Any) -> None:
    eventually(lambda: space.names("statefulsets") == WORKLOADS, "the workloads")


def condition(space: Any, kind: str) -> tuple[str, str]:
    status = space.get("federations", "demo").get("status", {})
    found = [c for c in status.get("conditions", []) if c["type"] == kind]
    return (found[0]["status"], found[0]["reason"]) if found else ("", "")


@pytest.mark.quick
def test_from_apply_to_delete(operator: Any, namespace: Any) -> None:
    with operator(namespace.name) as (health, metrics):
        namespace.create("federations", FEDERATION)
        wait_for_workloads(namespace)

        # Timers, daemons and mandatory delete handlers would leave a finalizer that blocks namespaces for ever.
        made = eventually(lambda: _handled(namespace), "a status")
        assert made["metadata"].get("finalizers", []) == []
        assert "annotations" not in made["metadata"]

        # A deleted child and an edited one are repaired because their events arrive.
        first = namespace.get("statefulsets", "demo-a")["metadata"]["uid"]
        namespace.delete("statefulsets", "demo-a")
        eventually(lambda: _uid(namespace, "demo-a") not in (None, first), "a new StatefulSet", BEFORE_RESYNC)
        namespace.patch("services", "demo-controller", {"spec": {"selector": {"metisfl.dev/federation": "x"}}})
        eventually(lambda: _selects(namespace, "demo"), "the repaired Service", BEFORE_RESYNC)

        # A change of the spec is followed.
        namespace.patch("federations", "demo", {"spec": {"suspend": True}})
        eventually(lambda: _replicas(namespace) == {0}, "zero replicas", BEFORE_RESYNC)
        eventually(lambda: condition(namespace, "Suspended") == ("True", "Suspended"), "the condition")

        namespace.delete("secrets", "demo-a-bootstrap")
        eventually(lambda: namespace.find("secrets", "demo-a-bootstrap"), "a new Secret", BEFORE_RESYNC)

        caught_up = {"watchLagSeconds": 0.0, "leader": True}
        eventually(lambda: json.loads(_read(health)) == caught_up, "the watch has caught up")
        eventually(lambda: 'metisfl_operator_federations{state="suspended"} 1.0' in _read(metrics), "the metric")
        assert 'metisfl_operator_reconciles_total{result="error"} 0.0' in _read(metrics)
        assert "metisfl_operator_leader 1.0" in _read(metrics)
        assert 'metisfl_operator_federation_condition{condition="Suspended"' in _read(metrics)

        namespace.delete("federations", "demo")
        eventually(lambda: 'federation="demo"' not in _read(metrics), "its metrics end")
        for kind in ("statefulsets", "services", "configmaps", "persistentvolumeclaims", "pods"):
            eventually(lambda kind=kind: not _ours(namespace, kind), f"no {kind}")


def test_deletion_needs_no_operator(operator: Any, namespace: Any) -> None:
    with operator(namespace.name):
        namespace.create("federations", FEDERATION)
        wait_for_workloads(namespace)
        eventually(lambda: _handled(namespace), "a status")
    namespace.delete("federations", "demo")
    assert namespace.find("federations", "demo") is None
    for kind in ("statefulsets", "services", "configmaps", "persistentvolumeclaims", "pods"):
        eventually(lambda kind=kind: not _ours(namespace, kind), f"no {kind}")


def test_what_happened_while_the_operator_was_down_is_caught_up(operator: Any, namespace: Any) -> None:
    namespace.create("federations", FEDERATION)
    with operator(namespace.name):
        wait_for_workloads(namespace)
        eventually(lambda: _handled(namespace), "a status")
    namespace.delete("statefulsets", "demo-b")
    namespace.patch("federations", "demo", {"spec": {"suspend": True}})
    with operator(namespace.name):
        wait_for_workloads(namespace)
        eventually(lambda: _replicas(namespace) == {0}, "zero replicas")


@pytest.mark.usefixtures("server_without_cel")
def test_an_invalid_spec_is_told_and_mended(operator: Any, namespace: Any) -> None:
    wrong = copy.deepcopy(FEDERATION)
    wrong["spec"]["termination"] = {"targetMetric": {"name": "accuracy"}}
    with operator(namespace.name):
        namespace.create("federations", wrong)
        eventually(lambda: condition(namespace, "Progressing") == ("False", "InvalidSpec"), "the condition")
        assert namespace.names("statefulsets") == []
        namespace.patch("federations", "demo", {"spec": {"termination": {"targetMetric": None}}})
        wait_for_workloads(namespace)
        eventually(lambda: condition(namespace, "Progressing")[0] == "True", "the condition")


def test_a_wrong_setting_stops_the_operator_with_its_name(control_plane: Any) -> None:
    environment = {**os.environ, "KUBECONFIG": str(control_plane.kubeconfig), "METISFL_CONTROLLER_IMAGE": "x"}
    command = [sys.executable, "-m", "kopf", "run", "--module=metisfl_operator.main", "--standalone", "-A"]
    ended = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=HANG_SECONDS, check=False)
    assert ended.returncode != 0
    assert "METISFL_LEARNER_IMAGE is not set" in ended.stderr


def _handled(space: Any) -> Any:
    found = space.get("federations", "demo")
    return found if "status" in found else None


def _read(url: str) -> str:
    with urllib.request.urlopen(url, timeout=HANG_SECONDS) as answer:
        text: str = answer.read().decode()
    return text


def _uid(space: Any, name: str) -> str | None:
    found = space.find("statefulsets", name)
    return found["metadata"]["uid"] if found else None


def _selects(space: Any, federation: str) -> bool:
    selector: dict[str, str] = space.get("services", "demo-controller")["spec"]["selector"]
    return selector["metisfl.dev/federation"] == federation


def _replicas(space: Any) -> set[int]:
    return {space.get("statefulsets", name)["spec"]["replicas"] for name in space.names("statefulsets")}


def _ours(space: Any, kind: str) -> list[str]:
    return [name for name in space.names(kind) if name.startswith("demo")]
