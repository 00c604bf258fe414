"""Learners behind aggregators, in real pods."""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import pytest
from helm_python import Chart, Config

SMALL = {"requests": {"cpu": "20m", "memory": "64Mi"}, "limits": {"memory": "1Gi"}}


@pytest.mark.alone
@pytest.mark.slow
def test_digits_with_two_aggregators_reaches_its_accuracy(
    lab: Any, run: Callable[[dict[str, Any]], str], example: Callable[..., dict[str, Any]]
) -> None:
    """The controller sees two learners, and each group's controller the two behind an aggregator."""
    groups = [{"name": "region", "replicas": 2, "aggregator": {"learners": 2}}]
    target = {"maxRounds": 40, "targetMetric": {"name": "accuracy", "atLeast": "0.95"}}
    name = run(example("digits", "tree", learnerGroups=groups, termination=target))
    status = lab.until_complete(name, 300)
    assert {metric["name"]: float(metric["value"]) for metric in status["metrics"]}["accuracy"] >= 0.95
    below = [f"{name}-region-{number}" for number in range(2)]
    for group in below:
        lab.until_complete(group, 30)
        trained = [entry.contributors for entry in lab.rounds(group) if entry.participants]
        assert trained
        assert all(contributors == ["learners-0", "learners-1"] for contributors in trained)
    assert lab.rounds(name)[-1].contributors == ["region-0", "region-1"]
    lab.delete(name)
    lab.until("the groups are deleted with their parent", lambda: not any(map(lab.left, below)), 60)


@pytest.mark.slow
def test_an_aggregator_starts_under_a_quota_enrols_again_and_continues_after_the_end(tiny: Any) -> None:
    lab = tiny.lab
    quota = {"hard": {"limits.memory": "20Gi"}}
    lab.apply({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "team"}, "spec": quota})
    tiny.code("f")
    tiny.start("f", {"aggregator": {"learners": 1}, "resources": SMALL}, seconds=1, controller={"resources": SMALL})
    assert tiny.until_ended("f", 2) == 2
    lab.until("the group has its parent's round", lambda: lab.status("f-a-0")["currentRound"] == 2, 90)
    lab.edit("f", termination={"maxRounds": 10_000})
    tiny.until_round("f", 4)
    assert "round committed" in lab.metisfl("logs", "f-a-0")
    lab.delete("f-a-0")
    tiny.until_round("f", lab.controller("f").current_round + 3)
    evaluated = [entry for entry in lab.rounds("f") if entry.metrics]
    assert [entry.metrics[0].value for entry in evaluated] == [entry.number for entry in evaluated]


@pytest.mark.slow
def test_a_group_that_cannot_start_is_named_ends_with_its_parent_and_is_retried(tiny: Any) -> None:
    lab = tiny.lab
    tiny.code("f", BROKEN_POD="-1")
    tiny.start("f", {"aggregator": {"learners": 2}}, termination={"maxRounds": 2, "tooFewLearnersSeconds": 60})
    lab.until("the parent names the cause", lambda: "table.csv" in lab.condition("f", "Progressing")[2], 180)
    lab.until("the group ends", lambda: lab.condition("f-a-0", "Failed")[:2] == ("True", "ParentEnded"), 180)
    lab.until("its learners are gone", lambda: lab.pods("f-a-0") == ["f-a-0-controller-0"])
    assert "table.csv" in lab.condition("f", "Failed")[2]
    tiny.code("f")
    lab.edit("f", termination={"tooFewLearnersSeconds": None})
    lab.metisfl("retry", "f")
    assert tiny.until_ended("f", 2) == 2


@pytest.mark.slow
def test_the_site_charts_aggregator_runs_with_the_default_image(
    tiny: Any, images: Mapping[str, str], tmp_path: Path
) -> None:
    lab, bundle = tiny.lab, tmp_path / "bundle.yaml"
    tiny.code("f")
    tiny.start("f", {"external": True, "maxLearners": 1})
    lab.until("it waits for its site", lambda: lab.condition("f", "LearnersReady")[1] == "WaitingForSites")
    lab.metisfl("bundle", "f", "--endpoint", "f-controller:50051", "-o", str(bundle))
    values = {
        "bundle": {"content": bundle.read_text()},
        "image": {"name": images["learner"]},
        "aggregator": {"enabled": True},
        "allowPlainUpdates": True,
        "sourceConfigMap": "f",
    }
    with (
        Config(kubeconfig_path=lab.kubectl.kubeconfig, namespace=lab.namespace) as helm,
        Chart.load(Path(__file__).parents[3] / "charts" / "metisfl-site") as chart,
    ):
        helm.install(chart, "site", values, namespace=lab.namespace)
    assert tiny.until_ended("f", 2) == 2
    assert lab.controller("f").learners[0].train_examples == 20
