"""Which federations treat trainable and other tensors alike."""

from typing import Any

import pytest

from metisfl.federation.terms import is_plain_mean
from metisfl.spec import FederationSpec


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, True),
        ({"privacy": {"secureAggregation": {}}}, True),
        ({"aggregation": {"rule": "FedStride"}, "transport": {"compression": {"type": "Zstd"}}}, True),
        ({"aggregation": {"rule": "FedNova"}}, False),
        ({"aggregation": {"serverOptimizer": {"type": "Adam"}}}, False),
        ({"aggregation": {"clipNorm": "1"}}, False),
        ({"transport": {"codec": "Int8"}}, False),
        ({"protocol": {"type": "Asynchronous"}}, False),
        ({"parent": {"federation": "top", "group": "north"}}, False),
        ({"learnerGroups": [{"name": "north", "aggregator": {"learners": 2}}]}, False),
    ],
)
def test_plain_mean(changes: dict[str, Any], expected: bool) -> None:
    spec = {
        "learner": {"entrypoint": "site:Site"},
        "termination": {"maxRounds": 2},
        "learnerGroups": [{"name": "site", "replicas": 3}],
    }
    assert is_plain_mean(FederationSpec.model_validate(spec | changes)) is expected
