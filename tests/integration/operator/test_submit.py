"""`metisfl.submit` against a real API server."""

import subprocess
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

import metisfl
from metisfl.api import FederationState
from metisfl_cli.main import main
from metisfl_driver.cluster.access import Cluster
from tests.integration.operator.conftest import need
from tests.integration.operator.editions import end, look, pod_spec
from tests.integration.operator.world import World
from tests.support.pod_security import violations
from tests.support.waiting import HANG_SECONDS, eventually
from tests.unit.submission.conftest import FEDERATION


@pytest.fixture
def folder(control_plane: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("KUBECONFIG", str(control_plane.kubeconfig))
    files = {"federation.yaml": FEDERATION.replace("clinic", "demo"), "learner.py": "", "requirements.txt": "pluggy"}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    return tmp_path


def test_a_project_is_submitted_changed_retried_and_deleted(world: World, folder: Path) -> None:
    handle = metisfl.submit(folder, namespace=world.space.name)
    assert handle.status().state == "Pending"
    with pytest.raises(TimeoutError, match="is the operator running"):
        handle.wait(0, progress=False)
    world.controller.uid = handle.uid
    world.reconcile()
    (source,) = (name for name in world.space.names("configmaps") if "-source-" in name)
    pod = pod_spec(world, "demo-a")
    assert violations(pod) == []
    assert [each["name"] for each in pod["initContainers"]] == ["metisfl-project"]
    assert pod["containers"][0]["workingDir"] == "/workspace"
    assert source in str(pod["volumes"])

    handle.suspend()
    again = metisfl.submit(folder, namespace=world.space.name, overrides={"termination.maxRounds": 7})
    spec = world.space.get("federations", "demo")["spec"]
    assert (again.uid, spec["termination"]["maxRounds"], spec["suspend"]) == (handle.uid, 7, True)
    handle.resume()
    with pytest.raises(metisfl.RunError, match="has not failed"):
        handle.retry()

    world.space.pods("demo-a-0", "demo-controller-0")
    world.space.pod_runs("demo-controller-0")
    end(world, FederationState.FAILED, "LearnersFailed")
    with pytest.raises(metisfl.RunError, match="Failed: LearnersFailed: it is over"):
        handle.wait(progress=False)
    assert handle.status().state == "Failed"
    handle.retry()
    assert handle.status().state == "Pending"
    with pytest.raises(TimeoutError):
        handle.wait(0, progress=False)
    look(world)
    assert handle.status().state == "WaitingForController"
    handle.delete()
    eventually(lambda: source not in world.space.names("configmaps"), "the code is deleted with its federation")


def test_only_learners_with_data_of_their_own_can_be_added(world: World, folder: Path) -> None:
    def submit(*added: dict[str, Any]) -> list[str]:
        metisfl.submit(folder, namespace=world.space.name, overrides={"learnerGroups": [{"name": "a"}, *added]})
        return [group["name"] for group in world.space.get("federations", "demo")["spec"]["learnerGroups"]]

    submit()
    world.reconcile()
    with pytest.raises(metisfl.RunError, match=r"nothing was changed: group east cannot take part.*data of its own"):
        submit({"name": "east"})
    assert len(world.space.get("federations", "demo")["spec"]["learnerGroups"]) == 1
    assert submit({"name": "east", "parameters": {"data": "east.csv"}}) == ["a", "east"]


def send_with_kubectl(world: World, folder: Path, command: str, more_spec: str = "") -> None:
    """Send the project's Federation with a second learner group."""
    text = (folder / "federation.yaml").read_text().replace("{name: a}", "{name: a}, {name: b, replicas: 3}")
    arguments = [need("kubectl"), "-n", world.space.name, *command.split(), "-f", "-"]
    subprocess.run(arguments, input=text + more_spec, text=True, check=True, timeout=HANG_SECONDS)


@pytest.mark.parametrize(
    ("was_submitted", "command"),
    [(False, "apply"), (False, "apply --server-side"), (False, "create"), (True, "apply"), (True, "replace")],
)
def test_a_submitted_file_replaces_the_spec_from_kubectl(
    world: World, folder: Path, was_submitted: bool, command: str
) -> None:
    if was_submitted:
        metisfl.submit(folder, namespace=world.space.name)
    send_with_kubectl(world, folder, command, "  termination: {maxDurationSeconds: 60}")
    world.space.patch("federations", "demo", {"spec": {"suspend": True}})

    metisfl.submit(folder, namespace=world.space.name)

    spec = world.space.get("federations", "demo")["spec"]
    assert [group["name"] for group in spec["learnerGroups"]] == ["a"]
    assert "maxDurationSeconds" not in spec.get("termination", {})
    assert spec["suspend"] is True


@pytest.mark.usefixtures("judging_server")
def test_a_submitted_file_cannot_remove_masks_that_kubectl_has_set(world: World, folder: Path) -> None:
    send_with_kubectl(world, folder, "apply", "  privacy: {secureAggregation: {type: Masks}}")
    before = world.space.get("federations", "demo")["spec"]
    with pytest.raises(metisfl.RunError, match=r"was refused.*privacy"):
        metisfl.submit(folder, namespace=world.space.name)
    assert world.space.get("federations", "demo")["spec"] == before


@pytest.mark.usefixtures("judging_server")
def test_kubectl_still_removes_a_group_after_a_refused_submission(world: World, folder: Path) -> None:
    masks = "  privacy: {secureAggregation: {type: Masks}}\n"
    send_with_kubectl(world, folder, "apply --server-side", masks + "  termination: {maxDurationSeconds: 60}")
    with pytest.raises(metisfl.RunError, match="was refused"):
        metisfl.submit(folder, namespace=world.space.name)

    file = folder / "federation.yaml"
    file.write_text(FEDERATION.replace("clinic", "demo").replace("{name: a}", "{name: b, replicas: 3}"))
    send_with_kubectl(world, folder, "apply --server-side", masks + "  termination: {maxRounds: 7}")

    spec = world.space.get("federations", "demo")["spec"]
    assert [group["name"] for group in spec["learnerGroups"]] == ["b"]
    assert spec["termination"]["maxRounds"] == 7
    assert "maxDurationSeconds" not in spec["termination"]


def test_a_submission_lists_what_it_changes(world: World, folder: Path) -> None:
    def listed(*options: str) -> list[str]:
        result = CliRunner().invoke(main, ["submit", str(folder), "-n", world.space.name, *options])
        assert result.exit_code == 0, result.output
        return [line.strip() for line in result.stdout.splitlines() if line.startswith("  ")]

    send_with_kubectl(world, folder, "apply", "  suspend: true\n  controller: {storage: {retain: true}}")
    changes = listed()
    assert "group b is removed" in changes
    assert "suspend is false instead of true" in changes
    assert "controller.storage.retain is unset instead of true" in changes
    assert not any("learnerGroups.b" in change for change in changes)
    assert listed() == []

    assert listed("--set", "security.revoked=[a-0]") == ['security.revoked is ["a-0"] instead of unset']

    metisfl.submit(folder, namespace=world.space.name, overrides={"security.revoked": ["a-0"]}).suspend()
    assert listed("--set", "security.revoked=[a-0]") == ["kept, although not in the file: suspend"]


def test_a_submission_from_python_lists_a_revocation_that_it_removes(world, folder, control_plane, capsys) -> None:
    if control_plane.minor == 20:
        pytest.skip("server-side apply in Kubernetes 1.20 cannot remove the last item of a list")
    metisfl.submit(folder, namespace=world.space.name, overrides={"security.revoked": ["a-0"]})
    metisfl.submit(folder, namespace=world.space.name)
    assert 'security.revoked is unset instead of ["a-0"]' in capsys.readouterr().out


@pytest.mark.parametrize("command", ["apply", "apply --server-side"])
def test_a_learner_that_kubectl_has_revoked_stays_revoked(world: World, folder: Path, command: str) -> None:
    send_with_kubectl(world, folder, command, "  security: {revoked: [a-0]}")
    for _ in range(2):
        metisfl.submit(folder, namespace=world.space.name)
        spec = world.space.get("federations", "demo")["spec"]
        assert spec["security"]["revoked"] == ["a-0"]
        assert len(spec["learnerGroups"]) == 1


def test_a_status_that_changes_meanwhile_does_not_fail_a_submission(
    world: World, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    send_with_kubectl(world, folder, "apply")
    merge = Cluster.merge

    def merge_after_the_operator(*arguments: Any) -> Any:
        monkeypatch.setattr(Cluster, "merge", merge)
        world.reconcile()
        return merge(*arguments)

    monkeypatch.setattr(Cluster, "merge", merge_after_the_operator)
    metisfl.submit(folder, namespace=world.space.name)
    assert len(world.space.get("federations", "demo")["spec"]["learnerGroups"]) == 1


def test_restricted_egress_is_not_widened(world: World, folder: Path) -> None:
    world.space.create(
        "networkpolicies", {"metadata": {"name": "deny"}, "spec": {"podSelector": {}, "policyTypes": ["Egress"]}}
    )
    with pytest.raises(
        metisfl.RunError, match=r"(?s)NetworkPolicy deny restricts.*RUN pip install -r requirements.txt"
    ):
        metisfl.submit(folder, namespace=world.space.name)
    assert world.space.names("federations") == []
    assert not [name for name in world.space.names("configmaps") if "-source-" in name]
    metisfl.submit(folder, namespace=world.space.name, index_url="http://mirror.example.test/simple")
    world.reconcile()
    assert world.space.get("networkpolicies", "demo--learners")["spec"]["policyTypes"] == ["Ingress"]


def test_a_federation_stays_in_the_queue_that_it_was_submitted_to(world: World, folder: Path) -> None:
    for queue in ("team-a", None):
        metisfl.submit(folder, namespace=world.space.name, queue=queue)
        assert world.space.get("federations", "demo")["metadata"]["labels"] == {"kueue.x-k8s.io/queue-name": "team-a"}
    with pytest.raises(metisfl.RunError, match="not the name of a queue"):
        metisfl.submit(folder, namespace=world.space.name, queue="Team A")
