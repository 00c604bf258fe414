"""`metisfl validate` refuses the pod settings that an API server refuses in a StatefulSet, and no others."""

from typing import Any

import pytest

from metisfl.spec import parse_federation
from metisfl.spec.pod_schema import PodSchema

STRICT = "/apis/apps/v1/namespaces/default/statefulsets?dryRun=All&fieldValidation=Strict"
GPU = "nvidia.com/gpu"

VALID: list[dict[str, Any]] = [
    {"resources": {"limits": {GPU: 1, "cpu": 0.5}}},
    {"resources": {"limits": {GPU: 0}}},
    {"resources": {"requests": {GPU: "2000m", "cpu": 1}, "limits": {GPU: 2, "cpu": 2}}},
    {"resources": {"requests": {"kubernetes.io/batch-cpu": 0.5}, "limits": {"kubernetes.io/batch-cpu": 1}}},
    {"resources": {"requests": {"hugepages-2Mi": "1Gi"}, "limits": {"hugepages-2Mi": "1024Mi", "cpu": 1}}},
    {"tolerations": [{"operator": "Exists"}]},
    {"tolerations": [{"key": GPU}]},
    {"tolerations": [{"key": GPU, "operator": "Exists", "value": ""}]},
    {"tolerations": [{"key": GPU, "value": "present", "effect": "NoSchedule"}]},
    {"tolerations": [{"key": GPU, "effect": "NoExecute", "tolerationSeconds": 0}]},
    {"securityContext": {"runAsUser": 1000, "supplementalGroups": [44]}},
    {"initContainers": [{"name": "get", "image": "get", "securityContext": {"allowPrivilegeEscalation": False}}]},
]
INVALID: list[dict[str, Any]] = [
    {"resources": {"limits": {GPU: 0.5}}},
    {"resources": {"limits": {"amd.com/gpu": "1500m"}}},
    {"resources": {"limits": {GPU: -1}}},
    {"resources": {"requests": {GPU: 1}}},
    {"resources": {"requests": {GPU: 1}, "limits": {GPU: 2}}},
    {"resources": {"requests": {GPU: 0}, "limits": {GPU: 1}}},
    {"resources": {"requests": {GPU: 2}, "limits": {GPU: 1}}},
    {"resources": {"requests": {"hugepages-2Mi": "1Gi"}, "limits": {"hugepages-2Mi": "2Gi", "cpu": 1}}},
    {"initContainers": [{"name": "get", "image": "get", "resources": {"limits": {GPU: "500m"}}}]},
    {"tolerations": [{"key": GPU, "operator": "Exists", "value": "present"}]},
    {"tolerations": [{"effect": "NoSchedule"}]},
    {"tolerations": [{"key": f"{GPU}=present:NoSchedule", "operator": "Exists"}]},
    {"tolerations": [{"key": GPU, "effect": "NoSchedule", "tolerationSeconds": 0}]},
    {"securityContext": {"allowPrivilegeEscalation": False}},
    {"securityContext": {"capabilities": {"add": ["IPC_LOCK"]}}},
    {"initContainers": [{"name": "get", "image": "get", "securityContext": {"fsGroup": 2000}}]},
]


def errors_of_validate(settings: dict[str, Any]) -> list[str]:
    spec = {"learner": {"entrypoint": "m:C"}, "termination": {}, "learnerGroups": [{"name": "a", **settings}]}
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "f"}, "spec": spec}
    findings = PodSchema.newest().findings(parse_federation(document).spec)
    return [finding.text for finding in findings if finding.is_error]


def refusal_of_server(server: Any, settings: dict[str, Any]) -> str:
    pod = dict(settings)
    pod["containers"] = [{"name": "learner", "image": "learner", "resources": pod.pop("resources", {})}]
    labels = {"app": "settings"}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    document = {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "settings"}, "spec": spec}
    try:
        server.request("POST", STRICT, document)
    except Exception as error:
        if getattr(error, "code", None) not in (400, 422):
            raise
        return str(error)
    return ""


@pytest.mark.parametrize("settings", VALID, ids=str)
def test_both_take(judging_server: Any, settings: dict[str, Any]) -> None:
    assert (refusal_of_server(judging_server, settings), errors_of_validate(settings)) == ("", [])


@pytest.mark.parametrize("settings", INVALID, ids=str)
def test_both_refuse(judging_server: Any, settings: dict[str, Any]) -> None:
    assert refusal_of_server(judging_server, settings)
    assert len(errors_of_validate(settings)) == 1


@pytest.mark.parametrize(("name", "is_refused"), [("gpu", False), ("other", True)])
def test_both_refuse_a_claim_that_the_pod_lacks(control_plane: Any, name: str, is_refused: bool) -> None:
    if control_plane.minor < 34:
        pytest.skip(f"Kubernetes 1.{control_plane.minor} has no dynamic resource allocation")
    claims = {"resourceClaims": [{"name": "gpu", "resourceClaimName": "shared"}]}
    uses = {"resources": {"claims": [{"name": name}]}}
    for settings in (claims | uses, claims | {"initContainers": [{"name": "get", "image": "get", **uses}]}):
        assert bool(refusal_of_server(control_plane, settings)) == bool(errors_of_validate(settings)) == is_refused
