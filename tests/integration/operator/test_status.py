"""Every status that can arise is written: an API server that refuses one would leave the one before it in place."""

from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from metisfl.api import FederationState, MetricValue
from metisfl.spec.status import FederationStatus, MetricStatus
from metisfl_operator.api_server.kube import KubeClient
from metisfl_operator.reconcile.observe import read_status
from metisfl_operator.reconcile.reporting import write_status
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.reconcile.status import status_of
from metisfl_operator.resources.metadata import Owner
from tests.integration.operator.world import World
from tests.support.operator_situations import situations


def test_a_run_that_fails_without_metrics_is_told(world: World) -> None:
    """It had metrics before: with server-side apply, an API server makes null of a list that goes, and refuses it."""
    world.start()
    world.controller.says(
        FederationState.TRAINING, current_round=2, metrics=[MetricValue(name="loss", value=0.5, version=1, examples=9)]
    )
    world.later()
    world.reconcile()
    world.controller.says(FederationState.FAILED, reason="QuorumNotReached", message="round 1: nobody delivered")
    world.later()
    world.reconcile()
    assert world.condition("Failed") == ("True", "QuorumNotReached", "round 1: nobody delivered")
    assert world.status()["metrics"] == []


def test_the_api_server_takes_every_status(world: World, api_client: Any) -> None:
    """One after another on one object: what was there before has to go, and the order counts."""
    world.federate()
    kube, owner = KubeClient.over(api_client), Owner("demo", world.space.name, world.controller.uid)

    @settings(
        max_examples=60, deadline=None, database=None, phases=[Phase.generate], suppress_health_check=list(HealthCheck)
    )
    @given(st.data())
    def written(data: st.DataObject) -> None:
        previous = read_status(world.space.get("federations", "demo"))
        status = status_of(data.draw(situations(previous)))
        assert write_status(kube, owner, status) == ""
        assert read_status(world.space.get("federations", "demo")) == status

    written()


def test_what_is_refused_of_a_status_is_left_out_and_counted(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """As with a resource type of another release, whose schema is stricter."""
    refusals: list[None] = []
    world.start()
    world.reconciler.on_refused_status = lambda: refusals.append(None)
    too_long = MetricStatus.model_construct(name="loss", value="9" * 99)

    def of_another_release(situation: Situation) -> FederationStatus:
        return status_of(situation).model_copy(update={"metrics": [too_long]})

    monkeypatch.setattr("metisfl_operator.reconcile.reconciler.status_of", of_another_release)
    world.controller.says(FederationState.FAILED, reason="NoUpdates", message="nobody delivered", current_round=3)
    world.later()
    world.reconcile()
    assert world.condition("Failed") == ("True", "NoUpdates", "nobody delivered")
    assert world.status()["currentRound"] == 3
    assert "metrics" not in world.status()
    assert len(refusals) == 1
    world.later(30)
    world.reconcile()
    assert len(refusals) == 1, "asked again for the same only after a while"
    world.later(60)
    world.reconcile()
    assert len(refusals) == 2
