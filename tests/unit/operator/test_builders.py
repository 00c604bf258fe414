"""The objects a federation becomes: valid for Kubernetes, restricted, and understood by what runs in them."""

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest

from metisfl.spec import Federation, parse_federation
from metisfl.user_code import script_command
from metisfl.variables import PREFIX, ControllerVariable, LearnerVariable
from metisfl_controller.settings import Settings as ControllerSettings
from metisfl_learner.process.settings import Settings as LearnerSettings
from metisfl_operator.api_server.api_versions import without_newer_fields
from metisfl_operator.reconcile.desired import desired
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.resources.configmap import controller_config
from metisfl_operator.resources.controller import controller_set
from metisfl_operator.resources.edition import Edition
from metisfl_operator.resources.learners import learner_set
from metisfl_operator.resources.metadata import DIGEST_ANNOTATION, Owner
from metisfl_operator.resources.source import SourceConfigMap
from metisfl_operator.settings import Settings
from tests.support.deployed import deployed
from tests.support.pod_security import violations

Build = Callable[..., Federation]
Objects = dict[tuple[str, str], dict[str, Any]]

FULL: dict[str, Any] = {
    "learner": {"entrypoint": "learner:Mine", "sourceRef": {"name": "code"}},
    "learnerGroups": [
        {
            "name": "a",
            "replicas": 2,
            "image": "example.test/mine:2",
            "resources": {"limits": {"memory": "1Gi"}},
            "volumes": [{"name": "data", "emptyDir": {}}],
            "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            "nodeSelector": {"site": "a"},
            "env": [
                {"name": "A", "value": "b"},
                {"name": "C", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}},
            ],
            "envFrom": [{"configMapRef": {"name": "e"}}],
            "initContainers": [{"name": "fetch", "image": "example.test/fetch:1"}],
            "affinity": {"nodeAffinity": {}},
            "tolerations": [{"key": "gpu", "operator": "Exists"}],
            "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway"}],
            "priorityClassName": "low",
            "runtimeClassName": "nvidia",
            "serviceAccountName": "site",
            "imagePullSecrets": [{"name": "registry"}],
            "podLabels": {"team": "x"},
            "podAnnotations": {"note": "y"},
            "storage": {"size": "5Gi", "storageClassName": "fast"},
        }
    ],
    "controller": {
        "protectFromEviction": True,
        "sourceRef": {"name": "rules"},
        "env": [{"name": "A", "value": "b"}],
        "volumes": [{"name": "more", "emptyDir": {}}],
        "volumeMounts": [{"name": "more", "mountPath": "/more"}],
        "initContainers": [{"name": "first", "image": "example.test/first:1"}],
        "image": "example.test/own-controller:2",
        "threads": 3,
        "resources": {"limits": {"cpu": "2"}},
        "storage": {"size": "3Gi", "storageClassName": "fast"},
    },
}


@pytest.fixture
def objects(federation: Build, owner: Owner, settings: Settings) -> Callable[..., Objects]:
    def build(stage: Lifecycle = Lifecycle.RUNNING, **spec: Any) -> Objects:
        found = federation(**spec)
        wanted = desired(found, owner, settings, deployed(found), stage)
        return {(m["kind"], m["metadata"]["name"]): m for m in wanted.manifests}

    return build


def pod_of(workload: dict[str, Any]) -> dict[str, Any]:
    pod: dict[str, Any] = workload["spec"]["template"]["spec"]
    return pod


def container_of(workload: dict[str, Any]) -> dict[str, Any]:
    (container,) = pod_of(workload)["containers"]
    found: dict[str, Any] = container
    return found


def environment_of(workload: dict[str, Any]) -> dict[str, str]:
    return {entry["name"]: entry["value"] for entry in container_of(workload)["env"] if "value" in entry}


def test_credentials_of_the_output_become_the_controllers_environment(objects: Callable[..., Objects]) -> None:
    made = objects(output={"url": "s3://bucket", "secretRef": {"name": "s3"}})
    assert container_of(made["StatefulSet", "demo-controller"])["envFrom"] == [{"secretRef": {"name": "s3"}}]
    assert "envFrom" not in container_of(made["StatefulSet", "demo-a"])
    assert "envFrom" not in container_of(objects()["StatefulSet", "demo-controller"])


def test_a_controller_can_fetch_the_model_of_an_earlier_federation(objects: Callable[..., Objects]) -> None:
    made = objects(initialModel={"from": "Federation", "federation": "demo"})
    controller = made["StatefulSet", "demo-controller"]
    parsed = ControllerSettings.parse(environment_of(controller))
    assert ("Service", "demo-controller") in made
    assert parsed.earlier_controller == "http://demo-controller:8080"
    (access,) = [volume for volume in pod_of(controller)["volumes"] if volume["name"] == "metisfl-access"]
    token = {"name": "demo-api-token", "items": [{"key": "token", "path": "earlier-token"}], "optional": True}
    assert {"secret": token} in access["projected"]["sources"]
    assert parsed.earlier_token_file == Path("/etc/metisfl-access/earlier-token")


def test_learners_keep_their_state_where_the_group_says(objects: Callable[..., Objects]) -> None:
    kept = objects(learnerGroups=[{"name": "a", "replicas": 2, "storage": {"storageClassName": "fast"}}, {"name": "b"}])
    on_volume, in_pod = (kept["StatefulSet", f"demo-{group}"] for group in "ab")
    (claim,) = on_volume["spec"]["volumeClaimTemplates"]
    assert claim["spec"] == {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}},
        "storageClassName": "fast",
    }
    # The names that a StatefulSet looks for: template, set and ordinal.
    claims = [m for (kind, name), m in kept.items() if kind == "PersistentVolumeClaim" and name != "demo-controller"]
    assert [m["metadata"]["name"] for m in claims] == ["metisfl-state-demo-a-0", "metisfl-state-demo-a-1"]
    assert all(m["spec"] == claim["spec"] and m["metadata"]["ownerReferences"] for m in claims)
    order = [name for _, name in kept]
    assert order.index("metisfl-state-demo-a-1") < order.index("demo-a"), "the StatefulSet would make them itself"
    for workload, name in ((on_volume, claim["metadata"]["name"]), (in_pod, "metisfl-state")):
        mounts = {mount["name"]: mount["mountPath"] for mount in container_of(workload)["volumeMounts"]}
        assert mounts[name] == environment_of(workload)["METISFL_STATE_DIR"]
    assert "metisfl-state" not in {volume["name"] for volume in pod_of(on_volume)["volumes"]}
    assert {"name": "metisfl-state", "emptyDir": {}} in pod_of(in_pod)["volumes"]
    assert "volumeClaimTemplates" not in in_pod["spec"]


def test_an_external_group_becomes_no_workload(objects: Callable[..., Objects]) -> None:
    made = objects(learnerGroups=[{"name": "a"}, {"name": "hospital", "external": True, "maxLearners": 2}])
    assert [name for kind, name in made if kind == "StatefulSet"] == ["demo-controller", "demo-a"]


# From the oldest that the validator knows to its newest.
VERSIONS = [f"1.{minor}" for minor in range(25, 38)]
FEW = ("1.25", "1.37")


@pytest.mark.parametrize("version", [pytest.param(v, marks=[] if v in FEW else pytest.mark.slow) for v in VERSIONS])
@pytest.mark.parametrize("spec", [{}, FULL], ids=["small", "full"])
def test_objects_are_valid(objects: Callable[..., Objects], spec: dict[str, Any], version: str) -> None:
    made = objects(**spec)
    always = {"PersistentVolumeClaim", "ConfigMap", "Service", "StatefulSet", "NetworkPolicy"}
    assert {kind for kind, _ in made} == always | ({"PodDisruptionBudget"} if spec else set())
    for manifest in made.values():
        kubernetes_validate.validate(without_newer_fields(manifest, int(version[2:])), version, strict=True)


def test_every_object_belongs_to_the_federation(objects: Callable[..., Objects]) -> None:
    for manifest in objects().values():
        assert manifest["metadata"]["namespace"] == "lab"
        (reference,) = manifest["metadata"]["ownerReferences"]
        assert (reference["kind"], reference["name"], reference["uid"]) == ("Federation", "demo", "u-1")
        assert manifest["metadata"]["labels"]["metisfl.dev/federation"] == "demo"


def test_pods_are_restricted(objects: Callable[..., Objects]) -> None:
    """By the Pod Security Standard of that name, and without what they do not need."""
    for workload in (m for (kind, _), m in objects(**FULL).items() if kind == "StatefulSet"):
        pod = pod_of(workload)
        assert violations(pod) == []
        assert len(pod["initContainers"]) == 1
        for container in (*pod["containers"], *pod["initContainers"]):
            assert container["securityContext"]["readOnlyRootFilesystem"] is True
        assert pod["automountServiceAccountToken"] is False
        assert pod["enableServiceLinks"] is False


def test_what_a_user_asks_of_an_init_container_is_theirs_to_answer_for(objects: Callable[..., Objects]) -> None:
    init = [{"name": "fetch", "image": "x", "securityContext": {"runAsUser": 0, "runAsNonRoot": False}}]
    pod = pod_of(objects(learnerGroups=[{"name": "a", "initContainers": init}])["StatefulSet", "demo-a"])
    assert violations(pod) == ["fetch: runAsNonRoot is not true", "fetch: runAsUser is 0"]


def test_mounts_have_volumes_and_volumes_are_mounted(objects: Callable[..., Objects]) -> None:
    for workload in (m for (kind, _), m in objects(**FULL).items() if kind == "StatefulSet"):
        mounted = [mount["name"] for mount in container_of(workload)["volumeMounts"]]
        claimed = [claim["metadata"]["name"] for claim in workload["spec"].get("volumeClaimTemplates", ())]
        assert sorted(mounted) == sorted([*claimed, *(volume["name"] for volume in pod_of(workload)["volumes"])])


def test_the_controller_understands_its_environment(objects: Callable[..., Objects]) -> None:
    environment = environment_of(objects(**FULL)["StatefulSet", "demo-controller"])
    parsed = ControllerSettings.parse(environment)
    assert parsed.federation_file == Path("/etc/metisfl/federation.json")
    assert parsed.partition_plan == Path("/etc/metisfl/partition-plan.json")
    assert parsed.federation_uid == "u-1"
    assert parsed.state_dir == Path("/var/lib/metisfl")
    assert (parsed.grpc_address.port, parsed.http_address.port) == (50051, 8080)
    assert parsed.tls_dir == Path("/etc/metisfl-access")
    assert parsed.api_token_file == Path("/etc/metisfl-access/token")
    assert parsed.announced_pods
    assert {name for name in environment if name.startswith(PREFIX)} <= set(ControllerVariable)


def test_a_learner_understands_its_environment(objects: Callable[..., Objects]) -> None:
    workload = objects(**FULL)["StatefulSet", "demo-a"]
    environment = environment_of(workload)
    parsed = LearnerSettings.from_environment({**environment, "METISFL_POD_NAME": "demo-a-1"})
    assert parsed.controller == "demo-controller.lab.svc:50051"
    assert parsed.entrypoint == "learner:Mine"
    assert (parsed.group, parsed.ordinal) == ("a", 1)
    assert parsed.park_after_stop
    assert environment["PYTHONPATH"] in [mount["mountPath"] for mount in container_of(workload)["volumeMounts"]]
    assert {name for name in environment if name.startswith(PREFIX)} <= set(LearnerVariable)
    assert str(parsed.termination_log) == container_of(workload)["terminationMessagePath"]


def test_the_services_ports_are_the_containers(objects: Callable[..., Objects]) -> None:
    made = objects()
    service, workload = made["Service", "demo-controller"], made["StatefulSet", "demo-controller"]
    offered = {port["name"]: port["containerPort"] for port in container_of(workload)["ports"]}
    assert {port["targetPort"]: port["port"] for port in service["spec"]["ports"]} == offered
    labels = workload["spec"]["template"]["metadata"]["labels"]
    assert service["spec"]["selector"].items() <= labels.items()


def test_a_services_selector_does_not_pick_learners(objects: Callable[..., Objects]) -> None:
    made = objects()
    labels = made["StatefulSet", "demo-a"]["spec"]["template"]["metadata"]["labels"]
    assert not made["Service", "demo-controller"]["spec"]["selector"].items() <= labels.items()


def test_compilation_may_take_five_minutes(objects: Callable[..., Objects]) -> None:
    probe = container_of(objects()["StatefulSet", "demo-controller"])["startupProbe"]
    assert probe["periodSeconds"] * probe["failureThreshold"] == 300


@pytest.mark.parametrize(
    ("stage", "replicas", "service"),
    [
        (Lifecycle.RUNNING, {"demo-controller": 1, "demo-a": 2, "demo-b": 1}, True),
        (Lifecycle.FINISHED, {"demo-controller": 1, "demo-a": 0, "demo-b": 0}, True),
        (Lifecycle.SUSPENDED, {"demo-controller": 0, "demo-a": 0, "demo-b": 0}, True),
        (Lifecycle.EXPIRED, {"demo-controller": 0, "demo-a": 0, "demo-b": 0}, False),
    ],
)
def test_stages(objects: Callable[..., Objects], stage: Lifecycle, replicas: dict[str, int], service: bool) -> None:
    made = objects(stage)
    assert {name: m["spec"]["replicas"] for (kind, name), m in made.items() if kind == "StatefulSet"} == replicas
    assert (("Service", "demo-controller") in made) is service
    assert ("PersistentVolumeClaim", "demo-controller") in made


def test_the_controllers_copy_says_the_same_about_training(federation: Build, owner: Owner) -> None:
    original = federation(**FULL, training={"epochs": 7}, suspend=True, ttlSecondsAfterFinished=5)
    (text,) = controller_config(original, owner).values()
    copy = parse_federation(json.loads(text))
    assert copy.spec.training == original.spec.training
    assert copy.spec.controller.threads == 3
    assert [(g.name, g.replicas) for g in copy.spec.learner_groups] == [("a", 2)]
    # What nobody set is left out, as a controller of an older release may not know it; and what is not for it.
    assert "transport" not in json.loads(text)["spec"]
    assert copy.spec.suspend is False
    assert copy.spec.learner_groups[0].image is None
    assert copy.spec.learner_groups[0].volumes == []


def test_a_digest_tells_when_something_was_removed(objects: Callable[..., Objects]) -> None:
    def digest(**spec: Any) -> str:
        stamp: str = objects(**spec)["StatefulSet", "demo-a"]["metadata"]["annotations"][DIGEST_ANNOTATION]
        return stamp

    assert digest() == digest()
    assert digest() != digest(learnerGroups=[{"name": "a", "replicas": 2, "nodeSelector": {"x": "y"}}, {"name": "b"}])


def test_users_can_be_left_to_the_platform(federation: Build, owner: Owner, settings: Settings) -> None:
    """OpenShift's restricted-v2 gives pods a user, and volumes a group, of the namespace's own; it takes no other."""
    found = federation(**FULL)
    chosen = replace(settings, run_as_user=None)
    wanted = desired(found, owner, chosen, deployed(found), Lifecycle.RUNNING)
    workloads = [manifest for manifest in wanted.manifests if manifest["kind"] == "StatefulSet"]
    assert len(workloads) == 2
    for workload in workloads:
        assert violations(pod_of(workload)) == []
        assert not {"runAsUser", "runAsGroup", "fsGroup"} & pod_of(workload)["securityContext"].keys()


def test_a_finished_controller_is_not_restarted_for_other_logs(
    federation: Build, owner: Owner, settings: Settings
) -> None:
    def controller(settings: Settings, stage: Lifecycle, observed: Observed | None = None) -> dict[str, Any]:
        found = federation()
        wanted = desired(found, owner, settings, deployed(found), stage, observed)
        (workload,) = [
            m for m in wanted.manifests if m["metadata"]["name"] == "demo-controller" and m["kind"] == "StatefulSet"
        ]
        return workload

    running = controller(settings, Lifecycle.RUNNING)
    observed = Observed({("StatefulSet", "demo-controller"): running})
    changed = replace(settings, log_format="text", image_pull_policy="Always")
    template = running["spec"]["template"]
    assert controller(changed, Lifecycle.FINISHED, observed)["spec"]["template"] == template
    assert controller(changed, Lifecycle.RUNNING, observed)["spec"]["template"] != template


def test_the_learners_behind_an_aggregator_are_a_federation_of_their_own(
    objects: Callable[..., Objects], owner: Owner, settings: Settings
) -> None:
    found = objects(learnerGroups=[{"name": "north", "aggregator": {"learners": 3}, "image": "mine:1"}])
    assert ("StatefulSet", "demo-north") not in found
    manifest = found["Federation", "demo-north-0"]
    assert manifest["metadata"]["ownerReferences"][0]["name"] == "demo"
    below = parse_federation(manifest)
    theirs = Owner("demo-north-0", "lab", "u-2")
    wanted = desired(below, theirs, settings, deployed(below), Lifecycle.RUNNING)
    sets = {m["metadata"]["name"]: m["spec"] for m in wanted.manifests if m["kind"] == "StatefulSet"}
    assert sets["demo-north-0-learners"]["replicas"] == 3
    pod = sets["demo-north-0-controller"]["template"]["spec"]
    controller, aggregator = pod["containers"]
    ours, its = ({e["name"]: e.get("value") for e in c["env"]} for c in (controller, aggregator))
    parsed = LearnerSettings.from_environment(its)
    assert (parsed.controller, parsed.learner) == ("demo-controller.lab.svc:50051", "north-0")
    assert its["METISFL_ENDPOINT_FILE"] == ours["METISFL_ENDPOINT_FILE"]
    assert its["METISFL_API_TOKEN_FILE"] == ours["METISFL_API_TOKEN_FILE"]
    assert aggregator["image"] == "mine:1"
    (bootstrap,) = [v["secret"] for v in pod["volumes"] if v["name"] == "metisfl-parent"]
    assert bootstrap["secretName"] == "demo-north-bootstrap"
    assert not violations(pod)


def test_the_controller_imports_from_its_source_which_is_in_no_other_mount(objects: Callable[..., Objects]) -> None:
    found = objects(controller={"sourceRef": {"name": "rules"}})
    (workload,) = (each for (kind, name), each in found.items() if kind == "StatefulSet" and "controller" in name)
    pod = workload["spec"]["template"]["spec"]
    container = pod["containers"][0]
    (volume,) = (each["name"] for each in pod["volumes"] if each.get("configMap") == {"name": "rules"})
    mounts = {mount["name"]: Path(mount["mountPath"]) for mount in container["volumeMounts"]}
    source = mounts.pop(volume)
    assert {"name": "PYTHONPATH", "value": str(source)} in container["env"]
    assert not any(source.is_relative_to(other) for other in mounts.values())
    assert not any("sourceRef" in json.dumps(each | {"metadata": {}}) for each in found.values())


@pytest.mark.parametrize("deterministic", [False, True])
def test_pods_have_fixed_seeds_with_deterministic_aggregation(
    objects: Callable[..., Objects], deterministic: bool
) -> None:
    environment = environment_of(objects(aggregation={"deterministic": deterministic})["StatefulSet", "demo-a"])
    parsed = LearnerSettings.from_environment({**environment, "METISFL_POD_NAME": "demo-a-1"})
    assert parsed.fixed_seeds == deterministic


def test_pods_follow_the_seed_of_training(objects: Callable[..., Objects]) -> None:
    assert environment_of(objects(training={"seed": 0})["StatefulSet", "demo-a"])["METISFL_FIXED_SEEDS"] == "true"


def test_a_command_reaches_the_learners_pods_unexpanded(objects: Callable[..., Objects]) -> None:
    arguments = ["train.py", "--note", "$(HOME) $$"]
    made = objects(learner={"command": ["python", *arguments], "sourceRef": {"name": "code"}})
    workload = made["StatefulSet", "demo-a"]
    variables = environment_of(workload)
    mounts = {mount["name"]: mount["mountPath"] for mount in container_of(workload)["volumeMounts"]}
    assert variables[LearnerVariable.ENTRYPOINT] == script_command.ENTRYPOINT
    assert "$" not in variables[LearnerVariable.COMMAND]
    command = script_command.Command.of_environment(variables)
    assert command.arguments == ["python", *arguments]
    assert str(command.folder) == variables["PYTHONPATH"]
    assert str(command.folder) in mounts.values()
    assert LearnerVariable.COMMAND not in environment_of(made["StatefulSet", "demo-controller"])


@pytest.mark.parametrize("has_sites", [False, True])
def test_the_controller_can_read_the_code_that_it_keeps_and_that_external_sites_should_run(
    owner: Owner, settings: Settings, has_sites: bool
) -> None:
    group = {"name": "a", "external": True, "maxLearners": 1} if has_sites else {"name": "a"}
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "f"}}
    found = parse_federation(head | {"spec": {"learner": FULL["learner"], "learnerGroups": [group]}})
    edition = Edition(SourceConfigMap("pinned", "0" * 64, frozenset({"learner.py"})))
    pod = controller_set(owner, found, settings, 1, edition)["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    volumes = [each["name"] for each in pod["volumes"] if each.get("configMap", {}).get("name") == "pinned"]
    mounted = [each["mountPath"] for each in container["volumeMounts"] if each["name"] in volumes]
    named = [each["value"] for each in container["env"] if each["name"] == ControllerVariable.CODE_FOLDERS]
    assert mounted == named
    assert named


def test_transfer_processes_restart_the_controller_and_count_in_its_default_request(owner, settings):
    def template(**controller):
        head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "f"}}
        spec = {"learner": FULL["learner"], "learnerGroups": [{"name": "a"}], "controller": controller}
        return controller_set(owner, parse_federation(head | {"spec": spec}), settings, 1)["spec"]["template"]

    def resources(**controller):
        return template(**controller)["spec"]["containers"][0]["resources"]

    assert template(transferProcesses=0) == template()
    assert resources(transferProcesses=4) == {"requests": {"cpu": "50m", "memory": "768Mi"}}
    own = {"limits": {"memory": "8Gi"}}
    assert resources(transferProcesses=4, resources=own) == own
    assert template(transferProcesses=4, resources=own) != template(transferProcesses=2, resources=own)


@pytest.mark.parametrize(("image", "expected"), [("mine:1", "86400"), (None, None)])
def test_an_own_image_is_told_to_wait_a_day_for_its_controller(owner, settings, image, expected):
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "f"}}
    found = parse_federation(
        head | {"spec": {"learner": FULL["learner"], "learnerGroups": [{"name": "a", "image": image}]}}
    )
    learners = learner_set(owner, found, found.spec.learner_groups[0], settings, 1)
    (container,) = learners["spec"]["template"]["spec"]["containers"]
    values = {each["name"]: each.get("value") for each in container["env"]}
    assert values.get("METISFL_CONNECT_DEADLINE_SECONDS") == expected
