"""A federation that has started keeps its pods through an upgrade of the operator, until its owner asks."""

import json
import re
import shutil
from dataclasses import replace

import pytest
from helm_python.errors import HelmError

from metisfl.api import FederationState
from metisfl_driver.cluster.formatting import details, holds, needed_upgrade
from metisfl_operator.resources.pod_settings import SETTINGS_ANNOTATION
from metisfl_operator.watching.object_cache import ObjectCache
from tests.integration.operator.installation import CHART, own_values, replica
from tests.integration.operator.world import FEDERATION, PODS
from tests.integration.released.conftest import release_of  # noqa: F401 - a fixture
from tests.integration.released.release import LAST
from tests.support.waiting import eventually

OLD = {"example.test/controller:1", "example.test/learner:1"}
NEW = {"example.test/controller:2", "example.test/learner:2"}
ROLES = ("operator", "controller", "learner")


def upgrade(world, version=2, **changes):
    named = {f"{role}_image": f"example.test/{role}:{version}" for role in ("controller", "learner")}
    world.reconciler = replace(world.reconciler, settings=replace(world.reconciler.settings, **named, **changes))
    world.reconcile()


def ask(space, name="demo"):
    space.patch("federations", name, {"metadata": {"annotations": {"metisfl.dev/upgrade-requested-at": "today"}}})


def contents(space, kind, field):
    items = space.server.request("GET", space.path(kind) + "?labelSelector=metisfl.dev/federation")["items"]
    return {each["metadata"]["name"]: (each["metadata"]["uid"], each[field]) for each in items}


def images(space):
    pods = (spec["template"]["spec"] for _, spec in contents(space, "statefulsets", "spec").values())
    return {container["image"] for pod in pods for container in pod["containers"]}


def is_offered(space, name="demo"):
    return holds(space.get("federations", name), "UpgradeAvailable")


def test_pods_stay_until_the_owner_asks(world, tmp_path):
    world.start()
    space, before = world.space, contents(world.space, "statefulsets", "spec")
    assert not is_offered(space)
    upgrade(world, log_format="text", run_as_user=None, image_pull_policy="Always", pull_secrets=tmp_path)
    assert contents(space, "statefulsets", "spec") == before
    assert '"example.test/learner:2" (now "example.test/learner:1")' in str(details(space.get("federations", "demo")))
    assert ("Normal", "NewerPodSettings") in [event[:2] for event in space.events()]
    space.delete("configmaps", "demo-controller")
    world.reconcile()
    assert contents(space, "statefulsets", "spec") == before
    ask(space)
    world.reconcile()
    assert images(space) == NEW
    assert not is_offered(space)
    space.patch("federations", "demo", {"status": {"startTime": "2024-05-01T10:00:00Z"}}, "status")
    upgrade(world, 3)
    assert images(space) == NEW, "a request counts once"


def test_a_controller_gets_the_digest_of_a_new_metrics_token_when_its_owner_asks(world):
    world.start()
    space, before = world.space, contents(world.space, "statefulsets", "spec")
    upgrade(world, 1, metrics_token_sha256="ab" * 32)
    assert (contents(space, "statefulsets", "spec"), is_offered(space)) == (before, True)
    ask(space)
    world.reconcile()
    (container,) = space.get("statefulsets", "demo-controller")["spec"]["template"]["spec"]["containers"]
    assert {"name": "METISFL_METRICS_TOKEN_SHA256", "value": "ab" * 32} in container["env"]


def record_settings(space, name, **changes):
    """Change the settings that the operator has stored, or remove them if there are no changes."""
    stored = space.get("configmaps", name)["metadata"]["annotations"][SETTINGS_ANNOTATION]
    text = json.dumps(json.loads(stored) | changes) if changes else None
    space.patch("configmaps", name, {"metadata": {"annotations": {SETTINGS_ANNOTATION: text}}})


@pytest.mark.parametrize("sign", ["template", "no record", "controller"])
def test_older_pods_are_left_untouched_until_the_owner_asks(world, sign):
    world.start()
    space = world.space
    if sign == "template":
        record_settings(space, "demo-controller", template_version=4)
    elif sign == "no record":
        record_settings(space, "demo-controller")
    world.controller.says(FederationState.TRAINING, current_round=1, caveats=None if sign == "controller" else [])
    before = contents(space, "statefulsets", "spec"), contents(space, "configmaps", "data")
    world.edit(termination={"maxRounds": 9})
    upgrade(world)
    assert (contents(space, "statefulsets", "spec"), contents(space, "configmaps", "data")) == before
    status, reason, message = world.condition("Progressing")
    assert (status, reason) == ("False", "UpgradeNeeded")
    assert f"kubectl annotate mfed demo -n {space.name} --overwrite metisfl.dev/upgrade-requested-at=" in message

    ask(space)
    world.reconcile()
    assert images(space) == NEW
    assert world.condition("Progressing")[1] != "UpgradeNeeded"


def test_an_older_controller_that_the_spec_names_is_replaced_by_an_edit(world):
    world.start(controller={"image": "own:1"})
    world.controller.says(FederationState.TRAINING, caveats=None)
    # The cache keeps only a part of each pod.
    world.reconciler.kube = cache = ObjectCache(world.reconciler.kube, (world.space.name,))
    ask(world.space)
    upgrade(world)
    assert world.condition("Progressing")[1] == "UpgradeNeeded"
    world.edit(controller={"image": "own:2"})
    cache.refresh()
    world.reconcile()
    assert images(world.space) == {"own:2", "example.test/learner:2"}


def test_an_older_group_is_upgraded_with_its_parent(world):
    space = world.space
    world.federate(learnerGroups=[{"name": "a", "aggregator": {"learners": 2}}])
    world.reconcile()
    world.reconciler.reconcile(space.name, "demo-a-0")
    space.patch("federations", "demo", {"status": {"startTime": "2024-05-01T10:00:00Z"}}, "status")
    record_settings(space, "demo-controller", template_version=4)
    upgrade(world)
    world.reconciler.reconcile(space.name, "demo-a-0")
    assert needed_upgrade(space.get("federations", "demo-a-0")).endswith("upgrade the parent demo")
    assert images(space) == OLD
    ask(space)
    world.reconcile()
    world.reconciler.reconcile(space.name, "demo-a-0")
    assert images(space) == NEW


def test_edits_suspension_and_repairs_keep_the_images(world):
    world.start()
    world.controller.document = world.controller.document.model_copy(update={"start_time": world.clock[0]})
    world.edit(suspend=True)
    world.reconcile()
    world.space.pods()
    world.space.delete("statefulsets", "demo-controller")
    upgrade(world)
    world.edit(suspend=False, learnerGroups=[{"name": "c"}])
    world.reconcile()
    assert images(world.space) == OLD


def test_a_federation_that_cannot_start_follows_the_operator(world):
    world.federate()
    world.reconcile()
    world.space.pods(*PODS)
    world.space.pod_runs("demo-controller-0")
    upgrade(world)
    assert images(world.space) == NEW


def test_the_operator_can_upgrade_all_federations_at_once(world):
    world.start()
    upgrade(world, upgrade_at_once=True)
    assert images(world.space) == NEW


def test_no_upgrade_is_offered_for_images_that_the_spec_names(world):
    groups = [group | {"image": "own:1"} for group in FEDERATION["spec"]["learnerGroups"]]
    world.start(controller={"image": "own:1"}, learnerGroups=groups)
    upgrade(world)
    assert not is_offered(world.space)


SPECS = {
    "plain": {},
    "tree": {
        "learner": {"entrypoint": "mod:Class", "sourceRef": {"name": "code"}},
        "learnerGroups": [{"name": "a", "replicas": 2, "aggregator": {"learners": 2}}],
    },
    "custom": {
        "learner": {"entrypoint": "mod:Class", "sourceRef": {"name": "code"}},
        "aggregation": {"deterministic": True},
        "privacy": {"secureAggregation": {"type": "None"}},
        "controller": {"protectFromEviction": True, "securityContext": {"runAsUser": 7}},
        "learnerGroups": [
            {"name": "a", "storage": {"size": "1Gi"}},
            {"name": "b", "image": "own:1"},
            {"name": "site", "external": True, "maxLearners": 1},
        ],
    },
}


@pytest.mark.parametrize("reuse_values", [True, False])
def test_an_upgrade_from_the_last_release_changes_no_pod(helm, namespace, tmp_path, release_of, reuse_values):  # noqa: F811
    space, release = namespace, release_of(LAST)
    server = space.server
    chart = shutil.copytree(CHART, tmp_path / "metisfl")
    (chart / "Chart.yaml").write_text(re.sub(r"ersion: \d.*", "ersion: 9.0.0", (CHART / "Chart.yaml").read_text()))
    named = {role: f"example.test/team/metisfl-{role}:{LAST}" for role in ROLES}
    values = own_values(space.name) | {"images": {**named, "pullSecrets": [{"name": "registry"}]}}
    helm.install(release.folder / "charts" / "metisfl", "metisfl", values, namespace=space.name)
    space.create("configmaps", {"metadata": {"name": "code"}, "data": {"mod.py": "class Class: ..."}})
    for name, spec in SPECS.items():
        space.create("federations", FEDERATION | {"metadata": {"name": name}, "spec": FEDERATION["spec"] | spec})
    with replica(server, space.name, tmp_path, release.environment):
        eventually(lambda: len(space.names("pods")) == 14, "all pods", state=lambda: str(space.names("pods")))
    for name in SPECS:
        space.patch("federations", name, {"status": {"startTime": "2024-05-01T10:00:00Z", "currentRound": 3}}, "status")

    def what_pods_use():
        fields = {"statefulsets": "spec", "pods": "spec", "configmaps": "data", "secrets": "data", "services": "spec"}
        return {kind: contents(space, kind, field) for kind, field in fields.items()}

    def is_labelled():
        found = server.request("GET", space.path("statefulsets"))["items"]
        return all("team" in each["metadata"]["labels"] for each in found)

    before = what_pods_use()
    with pytest.raises(HelmError, match=r"would keep the image .* --set images.registry=example.test/team,"):
        helm.upgrade(chart, "metisfl", {}, reuse_values=reuse_values)
    changes = {"images": {"registry": "example.test/team"}, "commonLabels": {"team": "a"}, "runAsUser": 2000}
    if reuse_values:
        changes["images"] |= dict.fromkeys(("tag", *ROLES), "")
    helm.upgrade(chart, "metisfl", changes if reuse_values else values | changes, reuse_values=reuse_values)
    with replica(server, space.name, tmp_path) as new:
        eventually(lambda: is_labelled() and all(is_offered(space, name) for name in SPECS), "the new operator")
        assert what_pods_use() == before
        for name in SPECS:
            ask(space, name)
        wanted = {"own:1", *(f"example.test/team/metisfl-{role}:9.0.0" for role in ROLES[1:])}
        eventually(lambda: images(space) == wanted, "the new images, also behind aggregators")
    assert "forbidden" not in new.log.read_text().lower()
    helm.rollback("metisfl")
    deployment = server.request("GET", f"/apis/apps/v1/namespaces/{space.name}/deployments/metisfl")
    assert deployment["spec"]["template"]["spec"]["containers"][0]["image"] == named["operator"]
