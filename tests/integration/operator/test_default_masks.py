"""The operator decides once whether a study with external sites gets masks."""

import json

import pytest

import metisfl
from metisfl_operator.reconcile import default_masks
from metisfl_operator.reconcile.reconciler import InvalidFederationError
from metisfl_operator.watching.object_cache import ObjectCache
from tests.integration.operator.claims import again
from tests.integration.operator.orphans import orphan
from tests.integration.operator.world import FEDERATION, World
from tests.support.no_masks import NO_MASKS


def groups(sites: int, own: int = 1) -> list[dict]:
    return [{"name": "a", "replicas": own}, {"name": "sites", "external": True, "maxLearners": sites}]


def controllers_privacy(world: World) -> dict | None:
    configuration = world.space.get("configmaps", "demo-controller")
    return json.loads(configuration["data"]["federation.json"])["spec"].get("privacy")


def refusal(world: World) -> str:
    with pytest.raises(InvalidFederationError):
        world.reconcile()
    _, reason, message = world.condition("Progressing")
    assert reason == "InvalidSpec"
    return message


def test_masks_outlast_edits_and_a_deleted_config_map(world: World) -> None:
    world.federate(learnerGroups=groups(3))
    world.reconcile()
    assert controllers_privacy(world) == {"secureAggregation": {"minContributors": 4}}
    assert world.status()["defaultMasks"] == {"minContributors": 4}

    world.edit(learnerGroups=groups(3, own=2))
    assert "at most 1 may train" in refusal(world)
    world.edit(learnerGroups=groups(3), **NO_MASKS)
    assert "privacy is fixed" in refusal(world)

    world.edit(learnerGroups=groups(5, own=0), privacy=None)
    world.space.delete("configmaps", "demo-controller")
    world.reconcile()
    assert controllers_privacy(world) == {"secureAggregation": {"minContributors": 4}}


def test_two_sites_get_no_pods_until_the_spec_chooses(world: World) -> None:
    world.federate(learnerGroups=groups(2))
    assert "privacy: {secureAggregation: {type: None}}" in refusal(world)
    assert world.replicas() == {}

    world.edit(**NO_MASKS)
    world.reconcile()
    assert controllers_privacy(world) is None


@pytest.mark.parametrize(("sites", "had_default"), [(2, False), (3, False), (3, True)])
def test_a_federation_keeps_what_it_began_with_also_after_a_restore(world, monkeypatch, sites, had_default):
    with monkeypatch.context() as earlier_operator:
        if not had_default:
            earlier_operator.setattr(default_masks, "for_new_study", lambda federation: federation)
        world.federate(learnerGroups=groups(sites))
        world.reconcile()
    before = controllers_privacy(world)
    assert bool(before) is had_default
    again(world)
    assert controllers_privacy(world) == before

    # The operator's cache has none of the restored objects yet.
    world.reconciler.kube = cache = ObjectCache(world.reconciler.kube, (f"{world.space.name}-other",))
    cache.refresh()
    orphan(world)
    world.federate(learnerGroups=groups(sites))
    cache.namespaces = (world.space.name,)
    again(world)
    assert controllers_privacy(world) == before
    assert "NameConflict" not in [reason for _, reason, _ in world.space.events()]


def test_submit_refuses_what_the_operator_would(world, control_plane, tmp_path, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(control_plane.kubeconfig))

    def submit(learner_groups):
        document = FEDERATION | {"spec": FEDERATION["spec"] | {"learnerGroups": learner_groups}}
        (tmp_path / "federation.yaml").write_text(json.dumps(document))
        metisfl.submit(tmp_path, namespace=world.space.name)

    with pytest.raises(metisfl.RunError, match="masks need 3 external learners"):
        submit(groups(2))
    assert world.space.names("federations") == []

    submit(groups(3))
    world.reconcile()
    with pytest.raises(metisfl.RunError, match="at most 1 may train"):
        submit(groups(3, own=2))
