"""`metisfl validate` checks pod settings."""

import itertools
import json

import pytest
from click.testing import CliRunner

from hack._generate import pod_schema
from metisfl.spec.pod_schema import PodSchema
from metisfl_cli.main import main

GROUP = "spec.learnerGroups[0]"


@pytest.fixture
def validate(tmp_path):
    def lines(group=(), **spec):
        spec |= {"learner": {"entrypoint": "m:C"}, "learnerGroups": [{"name": "a", **dict(group)}]}
        spec["termination"] = {"maxRounds": 3}
        file = tmp_path / "federation.yaml"
        document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "f"}, "spec": spec}
        file.write_text(json.dumps(document))
        result = CliRunner().invoke(main, ["validate", str(file)])
        return result.exit_code, [line.removeprefix(f"{file}: ") for line in result.output.splitlines()]

    return lines


@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ({"resources": {"limits": {"memory": "1GB"}}}, "resources.limits.memory: '1GB' is not a quantity"),
        ({"resources": {"requests": {"cpu": "2 cores"}}}, "resources.requests.cpu: '2 cores' is not a quantity"),
        ({"resources": {"limit": {"memory": "1Gi"}}}, "resources.limit: unknown field; did you mean 'limits'?"),
        ({"resources": {"memory": "1Gi"}}, "resources.memory: unknown field here; put it below limits or requests"),
        ({"resources": {"limits": ["memory"]}}, "resources.limits: a list is not a mapping"),
        ({"resources": {"limits": {"gpu": 1}}}, "resources.limits.gpu: unknown resource"),
        ({"resources": {"limits": {"memory": "512m"}}}, "resources.limits.memory: is only 0.512 bytes"),
        ({"resources": {"limits": {"memory": 16}}}, "resources.limits.memory: is only 16 bytes"),
        (
            {"resources": {"requests": {"cpu": 0.6, "memory": "1G"}, "limits": {"cpu": "500m", "memory": "1Gi"}}},
            "resources.requests.cpu: is more than its limit",
        ),
        ({"tolerations": [{"operator": "Equals"}]}, "tolerations[0].operator: 'Equals' is unknown; did you mean 'Eq"),
        ({"tolerations": [{"effect": "Noschedule"}]}, "tolerations[0].effect: 'Noschedule' is unknown"),
        ({"affinity": {"nodeAfinity": {}}}, "affinity.nodeAfinity: unknown field; did you mean 'nodeAffinity'?"),
        ({"volumes": [{"name": "d", "claimName": "c"}]}, "volumes[0].claimName: unknown field here; put it below pers"),
        ({"volumes": [{"name": "d"}], "volumeMounts": [{"name": "d"}]}, "volumeMounts[0].mountPath: is required"),
        ({"volumeMounts": [{"name": "d", "mountPath": "/d"}]}, "volumeMounts[0].name: volumes has no 'd'"),
        ({"resources": {"claims": [{"name": "d"}]}}, "resources.claims[0].name: the pod's resourceClaims has no 'd'"),
        ({"resources": {"claims": ["d"]}}, "resources.claims[0]: 'd' is not a mapping"),
        ({"resources": {"requests": {"nvidia.com/gpu": 1}}}, "resources.requests.'nvidia.com/gpu': needs a limit"),
        ({"resources": {"limits": {"nvidia.com/gpu": 0.5}}}, "resources.limits.'nvidia.com/gpu': must be a whole"),
        ({"tolerations": [{"operator": "Exists", "value": "a"}]}, "tolerations[0].value: cannot be set with the op"),
        ({"securityContext": {"privileged": True}}, "securityContext.privileged: is a setting of containers"),
        ({"tolerations": [{"key": "spot", "value": True}]}, "tolerations[0].value: true is not text"),
        ({"securityContext": {"fsGroup": "2000"}}, "securityContext.fsGroup: '2000' is not a whole number"),
        (
            {"env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "s"}}}]},
            "env[0].valueFrom.secretKeyRef.key: is required",
        ),
        (
            {"aggregator": {"learners": 2, "resources": {"limits": {"memory": "1gb"}}}},
            "aggregator.resources.limits.memory: '1gb' is not a quantity",
        ),
    ],
)
def test_a_wrong_pod_setting_is_named(validate, settings, problem):
    status, (line,) = validate(settings)
    assert (status, line[: len(f"{GROUP}.{problem}")]) == (1, f"{GROUP}.{problem}")


def test_the_controllers_settings_are_checked(validate):
    status, (line,) = validate(controller={"resources": {"limits": {"memory": "1GB"}}})
    assert (status, line.partition(":")[0]) == (1, "spec.controller.resources.limits.memory")


@pytest.mark.parametrize(
    ("processes", "limit", "status"), [(4, "939Mi", 1), (4, "940Mi", 0), (64, "8G", 1), (64, None, 0), (0, "256Mi", 0)]
)
def test_the_memory_limit_must_hold_the_transfer_processes(validate, processes, limit, status):
    resources = {"limits": {"memory": limit} if limit else {}}
    found, (line,) = validate(controller={"transferProcesses": processes, "resources": resources})
    assert found == status
    assert line.startswith("spec.controller.transferProcesses: " if status else "valid")


def test_correct_settings_get_no_note(validate):
    settings = {
        "resources": {"limits": {"cpu": 0.5, "memory": "1.5Gi", "nvidia.com/gpu": 1}, "requests": {"memory": "1e9"}},
        "tolerations": [{"operator": "Exists"}, {"key": "k", "operator": "Gt", "value": "1", "effect": "NoExecute"}],
        "volumes": [{"name": "d", "emptyDir": {}}, {"name": "e", "emptyDir": None}],
        "volumeMounts": [{"name": "d", "mountPath": "/d"}, {"name": "metisfl-scratch", "mountPath": "/cache"}],
        "initContainers": [{"name": "get", "image": "busybox", "livenessProbe": {"tcpSocket": {"port": 80}}}],
    }
    status, (line,) = validate(settings)
    assert (status, line[:5]) == (0, "valid")


def test_a_field_of_a_newer_release_is_valid_with_a_note(validate):
    status, (note, line) = validate({"volumes": [{"name": "d", "objectBucket": {"name": "scans"}}]})
    assert (status, line[:5]) == (0, "valid")
    assert note.startswith(f"note: {GROUP}.volumes[0].objectBucket: Kubernetes 1.")


@pytest.mark.extended
def test_no_field_that_kubernetes_has_added_would_have_been_an_error_in_the_release_before():
    schemas = [PodSchema(**pod_schema.schema(release)) for release in pod_schema.releases()]
    findings = []
    for old, new in itertools.pairwise(schemas):
        for name in old.types.keys() & new.types.keys():
            fields = old.types[name]["fields"]
            for key in new.types[name]["fields"].keys() - fields.keys():
                value = next(v for v in ({}, [], "1", 1, True) if not new._wanted(v, new.types[name]["fields"][key]))
                findings.append(old._unknown(key, value, fields, f"{name}.{key}"))
    assert len(findings) > 30
    assert [finding.text for finding in findings if finding.is_error] == []


def test_the_schema_is_up_to_date():
    assert pod_schema.TARGET.read_text() == pod_schema.text(), "stale: run make generate"
