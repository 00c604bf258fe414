"""Going back to an earlier release: its operator and its CustomResourceDefinition, against a real API server."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
import yaml

from metisfl_driver.cluster.crd import crd
from metisfl_driver.cluster.formatting import holds, state
from metisfl_operator.reconcile.reconciler import InvalidFederationError
from metisfl_operator.resources.rollback import FIELDS_ANNOTATION
from tests.integration.operator.control_plane import CRDS, Server
from tests.integration.operator.orphans import orphan
from tests.integration.operator.world import FEDERATION, World
from tests.integration.released.conftest import release_of  # noqa: F401 - a fixture
from tests.integration.released.release import LAST, Release
from tests.support.waiting import eventually


def on_claim(name: str) -> dict[str, Any]:
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": name}}
    return {"name": name, "volumes": [volume], "volumeMounts": [{"name": "data", "mountPath": "/data"}]}


NOISE = {
    "privacy": {"differentialPrivacy": {"epsilon": "3"}},
    "learnerGroups": [{"name": "a", "replicas": 2, "storage": {}}, {"name": "b", "storage": {}}],
}
SPECS: dict[str, dict[str, Any]] = {
    "plain": {},
    "noise": NOISE,
    "study": {**NOISE, "privacy": {"differentialPrivacy": {"epsilon": "3", "metrics": "Private"}}},
    "suspended": {**NOISE, "suspend": True},
    "retained": {**NOISE, "controller": {"storage": {"retain": True}}},
    "continued": {**NOISE, "controller": {"storage": {"existingClaim": "kept"}}},
    "masks": {"privacy": {"secureAggregation": {"clippingRange": "4"}}},
    "table": {"table": {"columns": [{"name": "age"}, {"name": "outcome"}], "target": "outcome", "person": "patient"}},
    "own": {"learnerGroups": [on_claim("a"), on_claim("b")]},
    "swarm": {"topology": {"type": "Swarm"}},
    "regions": {"learnerGroups": [{"name": "a", "aggregator": {"learners": 2}}]},
}
RECONCILE = """
import sys
from unittest.mock import Mock
import metisfl_operator
from kubernetes import config
from metisfl_operator.api_server.kube import KubeClient
from metisfl_operator.reconcile.reconciler import Reconciler
from metisfl_operator.settings import Settings

folder, kubeconfig, namespace, *names = sys.argv[1:]
assert metisfl_operator.__file__.startswith(folder)
kube = KubeClient.over(config.new_client_from_config(kubeconfig))
for name in names:
    Reconciler(kube, Mock(), Settings("controller:old", "learner:old")).reconcile(namespace, name)
"""
"""This program runs with a release's code, so it imports the modules of that release."""


def definition_of(release: Release, server: Server) -> dict[str, Any]:
    name = "federations.yaml" if server.accepts_rules else "federations-without-rules.yaml"
    return dict(yaml.safe_load((release.folder / "charts/metisfl/files" / name).read_text()))


@contextmanager
def installed(definition: dict[str, Any], server: Server) -> Iterator[None]:
    _replace(server, definition, "old")
    try:
        yield
    finally:
        _replace(server, crd(rules=server.accepts_rules), None)


def _replace(server: Server, definition: dict[str, Any], mark: str | None) -> None:
    """A field with a default shows when the API server uses the definition."""
    if mark:
        fields = definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]
        fields["mark"] = {"type": "string", "default": mark}
    path = f"{CRDS}/{definition['metadata']['name']}"
    definition["metadata"]["resourceVersion"] = server.request("GET", path)["metadata"]["resourceVersion"]
    server.request("PUT", path, definition)
    probe = "/apis/metisfl.dev/v1alpha1/namespaces/default/federations?dryRun=All"
    eventually(lambda: server.request("POST", probe, FEDERATION).get("mark") == mark, "the definition is in use")


def what_runs(world: World) -> dict[tuple[str, str], Any]:
    return {
        (kind, name): world.space.get(kind, name)[part]
        for kind, part in (("statefulsets", "spec"), ("configmaps", "data"))
        for name in world.space.names(kind)
    }


def test_a_rollback_to_the_last_release_changes_nothing_that_runs(world: World, release_of) -> None:  # noqa: F811
    release, space = release_of(LAST), world.space
    size = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    space.create("persistentvolumeclaims", {"metadata": {"name": "kept"}, "spec": size})
    space.create("secrets", {"metadata": {"name": "swarm-model-key"}, "stringData": {"key": "key"}})
    for name, spec in SPECS.items():
        base = {key: FEDERATION["spec"][key] for key in ("learner", "learnerGroups")}
        space.create("federations", {**FEDERATION, "metadata": {"name": name}, "spec": {**base, **spec}})
        world.reconciler.reconcile(space.name, name)
        space.patch("federations", name, {"status": {"startTime": "2024-05-01T10:00:00Z"}}, "status")
    (group,) = set(space.names("federations")) - set(SPECS)
    world.reconciler.reconcile(space.name, group)
    before = what_runs(world)

    with installed(definition_of(release, space.server), space.server):
        release.run(RECONCILE, str(release.folder), str(space.server.kubeconfig), space.name, *SPECS, group)
    assert what_runs(world) == before
    assert all(holds(space.get("federations", name), "UpgradeAvailable") for name in SPECS), "it has made its passes"

    # What that release has stored on claims and ConfigMaps is read again.
    for name in [*SPECS, group]:
        world.reconciler.reconcile(space.name, name)
        assert state(space.get("federations", name)) in ("WaitingForController", "Suspended"), name
    assert what_runs(world) == before


def test_after_a_rollback_and_an_upgrade_the_protection_can_be_put_back(world: World) -> None:
    world.federate(**NOISE, suspend=True)
    world.reconcile()
    identity = world.controller.uid
    without_privacy = crd(rules=False)
    schema = without_privacy["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    del schema["properties"]["spec"]["properties"]["privacy"]
    with installed(without_privacy, world.space.server):
        world.edit(suspend=False)
    with pytest.raises(InvalidFederationError, match="privacy"):
        world.reconcile()
    assert set(world.replicas().values()) == {0}

    orphan(world)
    world.federate(**NOISE)
    world.reconcile()
    assert world.replicas()["demo-controller"] == 1
    configuration = world.space.get("configmaps", "demo-controller")["data"]["federation.json"]
    assert "differentialPrivacy" in configuration
    assert identity in configuration


def test_a_field_of_a_later_release_stops_the_federation(world: World) -> None:
    world.start(**NOISE)
    before = world.space.get("configmaps", "demo-controller")
    known = before["metadata"]["annotations"][FIELDS_ANNOTATION]
    assert {"privacy.differentialPrivacy.epsilon", "learnerGroups.replicas"} <= set(known.split())

    def record(fields: str) -> None:
        world.space.patch("configmaps", "demo-controller", {"metadata": {"annotations": {FIELDS_ANNOTATION: fields}}})
        world.later()
        world.reconcile()

    record(f"{known} privacy.differentialPrivacy.shuffling")
    status, reason, message = world.condition("Progressing")
    assert (status, reason) == ("False", "NewerReleaseNeeded")
    assert "does not know privacy.differentialPrivacy.shuffling," in message
    assert set(world.replicas().values()) == {0}
    assert world.space.get("configmaps", "demo-controller")["data"] == before["data"]
    record(known)
    assert world.replicas() == {"demo-a": 2, "demo-b": 1, "demo-controller": 1}
