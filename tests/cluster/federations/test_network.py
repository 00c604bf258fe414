"""What NetworkPolicies let through. Pods try it out where the network enforces them, as kind's does. In hack/cluster,
their connections are recorded and compared with the policies."""

import json
from collections.abc import Callable
from typing import Any

import pytest

from tests.cluster.federations.connections import TABLE, recorded

Run = Callable[[dict[str, Any]], str]
Example = Callable[..., dict[str, Any]]

GRPC, HTTP = 50051, 8080
LEARNER = {
    "metisfl.dev/federation": "guarded",
    "app.kubernetes.io/component": "learner",
    "metisfl.dev/group": "probe",
}
PROMETHEUS = {"app.kubernetes.io/name": "prometheus"}


@pytest.fixture
def monitoring(lab: Any) -> Any:
    """The namespace from which the chart admits Prometheus. It is kept, because it may be the cluster's own."""
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "monitoring"}}
    lab.kubectl("apply", "--server-side", "-f", "-", input=json.dumps(namespace))
    return type(lab)(lab.kubectl, "monitoring")


def test_only_those_who_have_to_reach_a_controller(
    lab: Any, monitoring: Any, run: Run, example: Example, images: Any, cluster: Any
) -> None:
    if cluster.is_ours:
        pytest.skip("the bridge network of hack/cluster enforces no NetworkPolicy")
    name = run(example("breast-cancer", "guarded"))
    lab.until_complete(name)
    host = f"{name}-controller.{lab.namespace}.svc"
    assert reaches(lab, images["learner"], LEARNER, host, GRPC)
    assert reaches(monitoring, images["learner"], PROMETHEUS, host, HTTP)
    assert not reaches(lab, images["learner"], PROMETHEUS, host, HTTP)
    assert not reaches(lab, images["learner"], LEARNER, host, HTTP)
    assert not reaches(lab, images["learner"], {"app.kubernetes.io/name": "stranger"}, host, GRPC)


@pytest.mark.alone
@pytest.mark.slow
def test_the_policies_allow_every_connection_that_pods_make(
    tiny: Any, other_lab: Any, monitoring: Any, images: Any, cluster: Any
) -> None:
    if not (cluster.is_ours and TABLE.exists()):
        pytest.skip(f"connections are recorded from {TABLE} of the node of hack/cluster")
    lab = tiny.lab
    groups = [{"name": "a"}, {"name": "judge", "role": "Evaluator"}, {"name": "region", "aggregator": {"learners": 1}}]
    (own,) = json.loads(lab.kubectl("get", "pods", "-n", "metisfl-system", "-o", "json"))["items"]
    host = f"next-controller.{lab.namespace}.svc"
    with recorded(lab.kubectl, {lab.namespace, "metisfl-system"}) as connections:
        tiny.code("f")
        tiny.start("f", {}, learnerGroups=groups)
        assert tiny.until_ended("f", 2) == 2
        tiny.code("next")
        tiny.start("next", {}, initialModel={"from": "Federation", "federation": "f"})
        assert tiny.until_ended("next", 2) == 4
        assert reaches(monitoring, images["learner"], PROMETHEUS, host, HTTP)
        assert reaches(monitoring, images["learner"], PROMETHEUS, own["status"]["podIP"], 8082)
        # The comparison must find this one: the labels of a learner, but in another namespace.
        assert reaches(other_lab, images["learner"], LEARNER | {"metisfl.dev/federation": "next"}, host, GRPC)
    policies = json.loads(lab.kubectl("get", "networkpolicies", "-A", "-o", "json"))["items"]
    assert {str(each) for each in connections if not each.is_allowed(policies)} == {"probe > next-controller-0:50051"}
    assert {str(each).replace(own["metadata"]["name"], "operator") for each in connections} >= {
        "f-a-0 > f-controller-0:50051",
        "f-judge-0 > f-controller-0:50051",
        "f-region-0-controller-0 > f-controller-0:50051",
        "f-region-0-learners-0 > f-region-0-controller-0:50051",
        "next-a-0 > next-controller-0:50051",
        "next-controller-0 > f-controller-0:8080",
        "next-controller-0 > node:53",
        "operator > f-controller-0:8080",
        "probe > next-controller-0:8080",
        "probe > operator:8082",
    }


def reaches(lab: Any, image: str, labels: dict[str, str], host: str, port: int) -> bool:
    """Whether a pod with these labels can open a connection; the pod is gone afterwards."""
    code = f"import socket; socket.create_connection(({host!r}, {port}), 10).close()"
    container = {
        "name": "probe",
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["python", "-c", code],
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "probe", "labels": labels},
        "spec": {
            "restartPolicy": "Never",
            "automountServiceAccountToken": False,
            "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [container],
        },
    }
    lab.kubectl("apply", "-n", lab.namespace, "-f", "-", input=json.dumps(pod))
    try:
        return bool(lab.until("the attempt ends", lambda: ended(lab), 120) == "Succeeded")
    finally:
        lab.kubectl("delete", "pod", "probe", "-n", lab.namespace, "--force", "--grace-period=0")


def ended(lab: Any) -> str:
    phase: str = lab.kubectl("get", "pod", "probe", "-n", lab.namespace, "-o", "jsonpath={.status.phase}")
    return phase if phase in ("Succeeded", "Failed") else ""
