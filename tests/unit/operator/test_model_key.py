"""Which pods get the Secret with the model key."""

import json
from collections.abc import Callable
from typing import Any

import pytest

from metisfl.spec import Federation
from metisfl_operator.reconcile.desired import desired
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.resources.metadata import Owner
from metisfl_operator.settings import Settings
from tests.support.deployed import deployed

GROUPS = [{"name": "a", "replicas": 3}, {"name": "judge", "role": "Evaluator"}]


@pytest.mark.parametrize(
    ("spec", "secret"),
    [
        ({"privacy": {"secureAggregation": {"type": "Ckks"}}}, "demo-model-key"),
        ({"topology": {"type": "Swarm"}, "security": {"modelKeySecretRef": {"name": "ours"}}}, "ours"),
        ({"privacy": {"secureAggregation": {"type": "Masks"}}}, None),
    ],
)
def test_only_learners_and_evaluators_mount_the_key(
    federation: Callable[..., Federation], owner: Owner, settings: Settings, spec: dict[str, Any], secret: str | None
) -> None:
    made = federation(learnerGroups=GROUPS, **spec)
    manifests = desired(made, owner, settings, deployed(made), Lifecycle.RUNNING).manifests
    pods = {m["metadata"]["name"]: m["spec"]["template"]["spec"] for m in manifests if m["kind"] == "StatefulSet"}
    with_key = {name: pod for name, pod in pods.items() if "model-key" in json.dumps(pod)}
    assert with_key.keys() == ({"demo-a", "demo-judge"} if secret else set())
    for pod in with_key.values():
        (container,) = pod["containers"]
        (volume,) = (each for each in pod["volumes"] if each.get("secret", {}).get("secretName") == secret)
        (mount,) = (each for each in container["volumeMounts"] if each["name"] == volume["name"])
        (item,) = volume["secret"]["items"]
        assert {"name": "METISFL_MODEL_KEY_FILE", "value": f"{mount['mountPath']}/{item['path']}"} in container["env"]
