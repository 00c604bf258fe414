"""The Secret with the model key."""

from tests.integration.operator.world import World


def test_no_pod_starts_until_the_secret_has_the_key(world: World) -> None:
    world.federate(privacy={"secureAggregation": {"type": "Ckks"}})
    world.reconcile()
    _, reason, message = world.condition("Progressing")
    assert reason == "ModelKeyMissing"
    assert f"kubectl create secret generic demo-model-key -n {world.space.name} --from-file=key=" in message
    assert set(world.replicas().values()) == {0}

    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "demo-model-key"}}
    world.space.create("secrets", secret | {"stringData": {"model.key": "text"}})
    world.later()
    world.reconcile()
    assert "has no entry 'key'" in world.condition("Progressing")[2]

    world.space.patch("secrets", "demo-model-key", {"stringData": {"key": "text"}})
    world.later()
    world.reconcile()
    assert world.replicas() == {"demo-a": 2, "demo-b": 1, "demo-controller": 1}
