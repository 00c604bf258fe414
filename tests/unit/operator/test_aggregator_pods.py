"""The pod of an aggregator, and options of pods."""

import json
from collections.abc import Callable
from typing import Any

from metisfl.federation.fixed_fields import check_resumed, fixed_values
from metisfl.spec import Federation, parse_federation
from metisfl.spec.checks import immutable_changes
from metisfl_operator.resources.configmap import controller_config
from metisfl_operator.resources.controller import controller_set
from metisfl_operator.resources.groups import group_federations
from metisfl_operator.resources.learners import learner_set
from metisfl_operator.resources.metadata import Owner
from metisfl_operator.settings import Settings
from tests.support.deployed import deployed

Build = Callable[..., Federation]

GROUP = {
    "name": "a",
    "resources": {"limits": {"memory": "1Gi", "nvidia.com/gpu": 1}, "claims": [{"name": "gpu"}]},
    "resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "one-gpu"}],
    "imagePullSecrets": [{"name": "team"}],
    "nodeSelector": {"site": "a"},
}
CONTROLLER = {"imagePullSecrets": [{"name": "platform"}], "affinity": {"nodeAffinity": {}}}


def pod_of_aggregator(parent: Federation, owner: Owner, settings: Settings) -> dict[str, Any]:
    """On the lowest level."""
    while children := group_federations(owner, parent, deployed(parent)):
        parent = parse_federation(children[0])
    pod: dict[str, Any] = controller_set(owner, parent, settings, 1)["spec"]["template"]["spec"]
    return pod


def test_by_default_it_has_the_groups_options_but_no_gpu(federation: Build, owner: Owner, settings: Settings) -> None:
    parent = federation(learnerGroups=[{**GROUP, "aggregator": {"learners": 2}}], controller=CONTROLLER)
    pod = pod_of_aggregator(parent, owner, settings)
    assert pod["containers"][1]["resources"] == {"limits": {"memory": "1Gi"}}
    assert "resourceClaims" not in pod
    assert pod["imagePullSecrets"] == [{"name": "platform"}, {"name": "team"}]
    assert (pod["nodeSelector"], pod.get("affinity")) == ({"site": "a"}, None)
    unplaced = federation(learnerGroups=[{"name": "a", "aggregator": {"learners": 2}}], controller=CONTROLLER)
    assert pod_of_aggregator(unplaced, owner, settings)["affinity"] == CONTROLLER["affinity"]


def test_its_own_options_apply_on_every_level(federation: Build, owner: Owner, settings: Settings) -> None:
    own = {"resources": {"limits": {"memory": "2Gi"}}, "nodeSelector": {}, "tolerations": [{"operator": "Exists"}]}
    parent = federation(learnerGroups=[{**GROUP, "aggregator": {"learners": 2, "levels": [2], **own}}])
    pod = pod_of_aggregator(parent, owner, settings)
    assert pod["containers"][1]["resources"] == own["resources"]
    assert (pod.get("nodeSelector"), pod["tolerations"]) == (None, own["tolerations"])


def test_its_pod_may_change_and_its_size_may_not(federation: Build, owner: Owner) -> None:
    def with_aggregator(**fields: Any) -> Federation:
        return federation(learnerGroups=[{"name": "a", "aggregator": {"learners": 2, **fields}}])

    before, moved = with_aggregator(), with_aggregator(nodeSelector={"site": "b"})
    assert immutable_changes(before, moved) == check_resumed(fixed_values(before), moved, has_model=True) == []
    assert controller_config(moved, owner) == controller_config(before, owner), "older controllers can read it"
    assert json.loads(*controller_config(moved, owner).values())["spec"]["learnerGroups"][0]["aggregator"]
    assert immutable_changes(before, with_aggregator(learners=3))
    assert immutable_changes(before, with_aggregator(levels=[2]))


def test_a_security_context_replaces_single_fields(federation: Build, owner: Owner, settings: Settings) -> None:
    options = {"schedulerName": "volcano", "securityContext": {"runAsUser": 2000, "supplementalGroups": [3000]}}
    found = federation(learnerGroups=[{"name": "a", **options}])
    pod = learner_set(owner, found, found.spec.learner_groups[0], settings, 1)["spec"]["template"]["spec"]
    assert pod["schedulerName"] == "volcano"
    expected = {"runAsUser": 2000, "supplementalGroups": [3000], "fsGroup": 10001, "runAsNonRoot": True}
    assert expected.items() <= pod["securityContext"].items()
