"""From a federation to those behind its aggregators."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

from metisfl.federation.groups import groups_of
from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import Federation, parse_federation


def federation(*groups: dict[str, Any], **spec: Any) -> Federation:
    return parse_federation(
        {
            "apiVersion": "metisfl.dev/v1alpha1",
            "kind": "Federation",
            "metadata": {"name": "whole"},
            "spec": {
                "learner": {"entrypoint": "m:C", "parameters": {"a": "1", "b": "1"}},
                "learnerGroups": list(groups),
                **spec,
            },
        }
    )


def below(found: Federation) -> dict[str, Federation]:
    return groups_of(found, PartitionPlan.of(found.spec))


def shares(found: Federation) -> set[tuple[float, float]]:
    """Which part of the data each learner has, 0 … 1, on all levels."""
    plan, inner = PartitionPlan.of(found.spec), below(found)
    parts = [part for each in inner.values() for part in shares(each)]
    for group in found.spec.training_groups:
        for ordinal in range(0 if group.aggregator else group.pods):
            index = plan.index(group.name, ordinal)
            parts.append((index / plan.count, (index + 1) / plan.count))
    assert len(set(parts)) == len(parts)
    return set(parts)


def test_the_learners_of_an_aggregator_divide_its_share() -> None:
    found = federation({"name": "here", "replicas": 2}, {"name": "north", "aggregator": {"learners": 2}})
    assert sorted(shares(found)) == [(0, 1 / 3), (1 / 3, 2 / 3), (2 / 3, 5 / 6), (5 / 6, 1)]


def test_all_levels_together_have_all_the_data_once() -> None:
    found = federation({"name": "north", "replicas": 2, "aggregator": {"learners": 4, "levels": [2, 2]}})
    parts = sorted(shares(found))
    assert len(parts) == 2 * 2 * 2 * 4
    assert (parts[0][0], parts[-1][1]) == (0, 1)
    assert all(one[1] == other[0] for one, other in pairwise(parts))
    assert list(below(below(found)["north-1"])) == ["groups-0", "groups-1"]


def test_a_group_is_trained_as_its_parent_says() -> None:
    group = {"name": "north", "replicas": 2, "parameters": {"b": "2"}, "aggregator": {"learners": 5}}
    found = below(
        federation(
            {**group, "resources": {"limits": {"memory": "1Gi"}}},
            training={"proximalMu": "0.1", "epochs": 3},
            protocol={"synchronous": {"quorumPercent": 60, "roundDeadlineSeconds": 30}},
            aggregation={"clipNorm": "2", "serverOptimizer": {"type": "Adam"}},
            security={"tls": {"mode": "Disabled"}},
            termination={"maxRounds": 3},
            suspend=True,
        )
    )
    assert list(found) == ["north-0", "north-1"]
    spec = found["north-1"].spec
    assert found["north-1"].metadata.name == "whole-north-1"
    assert spec.learner.parameters == {"a": "1", "b": "2"}
    assert [(each.name, each.replicas, each.resources) for each in spec.learner_groups] == [
        ("learners", 5, {"limits": {"memory": "1Gi"}})
    ]
    assert spec.parent is not None
    assert (spec.parent.federation, spec.parent.group, spec.parent.ordinal) == ("whole", "north", 1)
    assert spec.protocol.synchronous_or_default.quorum_percent == 60
    assert spec.training.proximal_mu == "0.1"
    assert spec.aggregation.clip_norm == "2"
    assert spec.aggregation.server_optimizer.type == "None", "the model's last step is the root's"
    assert not spec.security.tls.enabled
    assert spec.suspend


def test_updates_are_masked_within_groups_only() -> None:
    group = {"name": "north", "aggregator": {"learners": 3, "levels": [2]}}
    found = federation(group, privacy={"secureAggregation": {"minContributors": 3}})
    (north,) = below(found).values()
    lowest = below(north)["groups-0"]
    assert [each.spec.secure_aggregation is not None for each in (found, north, lowest)] == [False, False, True]
