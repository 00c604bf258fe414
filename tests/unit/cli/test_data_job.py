"""The Job of `metisfl data put`, and what the command says and removes when the Job does not run."""

import ast
import json
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import Result

from metisfl_driver.cluster.install import default_image, installation
from metisfl_driver.cluster.put import putting
from metisfl_driver.cluster.put.job import job_name
from tests.support.pod_security import violations
from tests.support.scripted_api_server import Answer, ApiServer, status

pytestmark = pytest.mark.extended

CLAIMS = "/api/v1/namespaces/lab/persistentvolumeclaims"
PODS = "/api/v1/namespaces/lab/pods"
JOBS = "/apis/batch/v1/namespaces/lab/jobs"
JOB = f"{JOBS}/{job_name('site')}"
JOB_PODS = f"{PODS}?labelSelector=job-name={job_name('site')}"
OPERATORS = "/apis/apps/v1/deployments?labelSelector=app.kubernetes.io/name=metisfl-operator"

Put = Callable[..., Result]


def items(*objects: Any) -> Answer:
    return 200, {}, json.dumps({"items": objects}).encode()


def events(uid: str) -> str:
    return f"/api/v1/namespaces/lab/events?fieldSelector=involvedObject.uid={uid},type=Warning,reason!=FailedScheduling"


def claim(mode: str) -> Answer:
    return 200, {}, json.dumps({"metadata": {"name": "site"}, "spec": {"accessModes": [mode]}}).encode()


def job_pod(**found: Any) -> Answer:
    return items({"metadata": {"name": "put", "uid": "pod", "ownerReferences": [{"uid": "uid-1"}]}, "status": found})


def learner(phase: str = "Running") -> Answer:
    spec = {
        "nodeName": "ward",
        "tolerations": [{"key": "site"}],
        "securityContext": {"fsGroup": 7},
        "volumes": [{"name": "scratch"}, {"name": "data", "persistentVolumeClaim": {"claimName": "site"}}],
    }
    return items({"metadata": {"name": "demo-a-0"}, "spec": spec, "status": {"phase": phase}})


@pytest.fixture
def put(server: ApiServer, metisfl: Callable[..., Result], tmp_path: Path) -> Put:
    """The command, in a cluster in which the Job's pod fails."""
    (tmp_path / "table.csv").write_text("a\n1\n")
    server.answers = {
        PODS: items(),
        f"{CLAIMS}/site": claim("ReadWriteOnce"),
        JOB_PODS: job_pod(phase="Failed", message="out of luck"),
        JOB: status(404, "not found"),
    }
    return lambda *options: metisfl("data", "put", str(tmp_path / "table.csv"), "--claim", "site", *options)


def created_pod(server: ApiServer) -> Any:
    return server.created[0][1]["spec"]["template"]["spec"]


def test_the_job_is_restricted_and_ends_without_the_command(server: ApiServer, put: Put) -> None:
    assert "the pod that receives the files has ended: out of luck" in put("--timeout", "50").output
    ((_, job),) = server.created
    assert violations(created_pod(server)) == []
    assert 50 < job["spec"]["activeDeadlineSeconds"] <= 120
    assert job["spec"]["ttlSecondsAfterFinished"] <= 60
    assert set(server.deleted) == {JOB}


def test_the_pods_program_only_needs_python(server: ApiServer, put: Put) -> None:
    put()
    command = created_pod(server)["containers"][0]["command"]
    program = command[command.index("-c") + 1]
    nodes = list(ast.walk(ast.parse(program, feature_version=(3, 11))))
    modules = {alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names}
    modules |= {node.module for node in nodes if isinstance(node, ast.ImportFrom)}
    assert modules <= sys.stdlib_module_names
    assert "$" not in program


def test_the_image_is_the_installed_operators_or_else_a_controllers(server: ApiServer, put: Put) -> None:
    def chosen(*options: str) -> tuple[str, int, list[Any]]:
        server.created.clear()
        put(*options)
        pod = created_pod(server)
        return pod["containers"][0]["image"], pod["securityContext"]["runAsUser"], pod["imagePullSecrets"]

    assert chosen() == (default_image("controller"), 10001, [])

    labels = {"metisfl.dev/federation": "demo", "app.kubernetes.io/component": "controller"}
    spec = {
        "containers": [{"image": "private/controller:1", "imagePullPolicy": "Always"}],
        "securityContext": {"runAsUser": 2000},
        "imagePullSecrets": [{"name": "demo--pull"}],
    }
    server.answers[PODS] = items({"metadata": {"labels": labels}, "spec": spec})
    server.answers[OPERATORS] = status(403, "forbidden")
    assert chosen() == ("private/controller:1", 2000, [{"name": "demo--pull"}])

    objects = yaml.safe_load_all(installation("system", {"controller": "team/controller:2"}, with_crd=False))
    server.answers[OPERATORS] = items(*(entry for entry in objects if entry["kind"] == "Deployment"))
    assert chosen() == ("team/controller:2", 10001, [])
    assert chosen("--image", "mine:3", "--pull-secret", "key") == ("mine:3", 10001, [{"name": "key"}])


@pytest.mark.parametrize(
    ("mode", "phase", "options", "node", "tolerations", "group"),
    [
        ("ReadWriteOnce", "Running", [], "ward", [{"key": "site"}], 7),
        ("ReadWriteMany", "Running", [], None, [], 7),
        ("ReadWriteOnce", "Succeeded", [], None, [], 10001),
        ("ReadWriteOnce", "Succeeded", ["--node", "lab"], "lab", [{"operator": "Exists"}], 10001),
    ],
)
def test_the_pod_runs_where_it_can_mount_the_volume(
    server: ApiServer, put: Put, mode: str, phase: str, options: list[str], node: str, tolerations: Any, group: int
) -> None:
    server.answers |= {f"{CLAIMS}/site": claim(mode), PODS: learner(phase)}
    put(*options)
    pod = created_pod(server)
    assert (pod["tolerations"], pod["securityContext"]["fsGroup"]) == (tolerations, group)
    if node is None:
        assert "affinity" not in pod
    else:
        assert f'"values": ["{node}"]' in json.dumps(pod["affinity"])


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (status(404, "not found"), "there is no claim 'site' in namespace 'lab' (context 'here'); to create it, add"),
        (status(403, "cannot get claims"), "cannot get claims; `metisfl data put --help` lists the permissions"),
        (claim("ReadWriteOncePod"), "pod 'demo-a-0' uses it; stop that pod first"),
        (claim("ReadOnlyMany"), "no pod can write to it"),
    ],
)
def test_an_unusable_claim_starts_nothing(server: ApiServer, put: Put, answer: Answer, expected: str) -> None:
    server.answers |= {f"{CLAIMS}/site": answer, PODS: learner()}
    result = put()
    assert (result.exit_code, server.created) == (1, [])
    assert expected in result.output


PULLING = job_pod(containerStatuses=[{"state": {"waiting": {"reason": "ImagePullBackOff", "message": "no image"}}}])


@pytest.mark.parametrize(
    ("answers", "expected"),
    [
        ({JOB_PODS: PULLING}, "ImagePullBackOff: no image; name the operator's controller image with --image"),
        ({JOB_PODS: items(), events("uid-1"): items({"message": "exceeded quota"})}, "created: exceeded quota"),
        ({JOB_PODS: job_pod(), events("pod"): items({"message": "cannot mount"})}, "start in time: cannot mount"),
        ({JOB_PODS: job_pod(phase="Running"), JOB: (200, {}, b"{}")}, "pod 'put' cannot be reached"),
    ],
)
def test_a_failure_removes_the_job_and_the_new_claim(
    server: ApiServer, put: Put, monkeypatch: pytest.MonkeyPatch, answers: dict[str, Answer], expected: str
) -> None:
    monkeypatch.setattr(putting, "_REMOVAL_SECONDS", 0)
    server.answers |= {f"{CLAIMS}/site": status(404, "not found"), **answers}
    result = put("--create", "2Gi", "--storage-class", "fast", "--timeout", "1")
    assert result.exit_code == 1
    assert expected in result.output
    made = server.created[1][1]["spec"]
    assert (made["resources"]["requests"]["storage"], made["storageClassName"]) == ("2Gi", "fast")
    assert set(server.deleted) == {f"{CLAIMS}/site", JOB}


def test_a_failure_keeps_a_new_claim_for_which_learners_wait(
    server: ApiServer, put: Put, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(putting, "_REMOVAL_SECONDS", 0)
    server.answers |= {f"{CLAIMS}/site": status(404, "not found"), PODS: learner("Pending"), JOB_PODS: PULLING}
    assert put("--create", "2Gi").exit_code == 1
    assert ([path for path, _ in server.created], set(server.deleted)) == ([JOBS, CLAIMS], {JOB})


def test_a_claim_that_is_not_bound_is_named_with_the_cause(server: ApiServer, put: Put) -> None:
    pending = {
        "metadata": {"name": "site", "uid": "claim"},
        "spec": {"accessModes": []},
        "status": {"phase": "Pending"},
    }
    server.answers |= {
        f"{CLAIMS}/site": (200, {}, json.dumps(pending).encode()),
        JOB_PODS: job_pod(),
        events("claim"): items({"message": "no such class"}),
    }
    assert "claim 'site' is not bound to a volume: no such class" in put("--timeout", "1").output
    assert set(server.deleted) == {JOB}


@pytest.mark.parametrize("options", [["--create", "1GB"], ["--storage-class", "fast"], ["--as", "a/b"], ["--as", "."]])
def test_wrong_options_reach_no_cluster(server: ApiServer, put: Put, options: list[str]) -> None:
    assert (put(*options).exit_code, server.asked) == (2, [])


def test_a_second_command_leaves_the_first_alone(server: ApiServer, put: Put) -> None:
    server.answers[f"{CLAIMS}/site"] = status(404, "not found")
    server.refused[JOBS] = status(409, "already exists")
    assert "another `metisfl data put` is writing to this claim" in put("--create", "1Gi").output
    assert [path for path, _ in server.created] == [JOBS]
    assert server.deleted == []
