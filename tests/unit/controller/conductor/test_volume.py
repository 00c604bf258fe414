"""What a run needs on the controller's volume, compared with a list of the files that it writes."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from metisfl.federation.terms import transport_of
from metisfl.spec import FederationSpec, parse_federation
from metisfl.wire.layout import Layout
from metisfl.wire.unsent import ALL_SENT, FrozenTensors, UnsentTensors
from metisfl_controller.aggregation.memory import ModelMemory
from metisfl_controller.conductor.volume import demands, peak_bytes, remedy
from tests.support.in_process import federation

GIB = 1 << 30
LAYOUT = Layout.of({"w": np.broadcast_to(np.float32(0), (GIB // 4,))})
BEST = {"best": {"metric": "loss", "goal": "Minimise"}}


def spec_of(rounds: int = 10, **fields: Any) -> FederationSpec:
    return parse_federation(federation(3, rounds, **fields)).spec


def models(
    spec: FederationSpec, unsent: UnsentTensors = ALL_SENT, budget: int = 99 * GIB, **stored: int
) -> list[float]:
    """Return the certain and the possible need, in models."""
    both = demands(spec, LAYOUT, unsent, transport_of(spec), ModelMemory(budget, Path()), **stored)
    return [round(peak_bytes(demand) / GIB, 2) for demand in both]


@pytest.mark.parametrize(
    ("fields", "certain", "possible"),
    [
        ({}, 3, 3),
        ({"rounds": 1}, 2, 2),
        ({"controller": {"keepVersions": 1}}, 2, 2),
        ({"controller": {"keepVersions": 1000}}, 11, 11),
        ({"controller": {"keepVersions": 1000}, "termination": {"maxDurationSeconds": 60}}, 2, 11),
        ({"evaluation": BEST}, 3, 4),
        ({"aggregation": {"serverOptimizer": {"type": "Adam"}}}, 3 + 2 * 2, 3 + 2 * 2),
        ({"aggregation": {"rule": "Scaffold"}}, 3 + 2, 3 + 2),
        ({"aggregation": {"rule": "FedRec"}}, 3 + 1, 3 + 3 * 2),
        ({"aggregation": {"keepUpdates": 2}}, 3, 3 + 3 * 3),
    ],
)
def test_the_files_of_a_new_run(fields: dict[str, Any], certain: int, possible: int) -> None:
    assert models(spec_of(**{"evaluation": {}, **fields})) == [certain, possible]


def test_a_masked_sum_is_stored_beside_the_versions() -> None:
    certain, possible = models(spec_of(privacy={"secureAggregation": {"type": "Masks"}}))
    assert 3.5 <= certain <= possible == 4


def test_frozen_tensors_are_stored_once() -> None:
    assert models(spec_of(), UnsentTensors(FrozenTensors(LAYOUT, "", 5 * GIB))) == [8, 8]


def test_models_beyond_the_memory_budget_are_files_too() -> None:
    certain, possible = models(spec_of(), budget=GIB)
    assert 3 < certain < possible


def test_a_continued_run_does_not_need_the_versions_that_it_has_removed() -> None:
    spec = spec_of(controller={"keepVersions": 100})
    assert models(spec, newest_version=8, stored_versions=3) == [5, 5]


@pytest.mark.parametrize(
    ("storage", "in_cluster", "expected"),
    [
        ({}, True, "set spec.controller.storage.size to 14Gi"),
        ({"existingClaim": "kept"}, True, "enlarge the claim kept to 14Gi"),
        ({"size": "100Gi"}, True, "free another 11.0 GiB on that disk, or use a larger one"),
        (
            {},
            False,
            "free another 11.0 GiB and room for local learners' state and the result on that disk, or use a larger one",
        ),
    ],
)
def test_the_remedy(storage: dict[str, str], in_cluster: bool, expected: str) -> None:
    assert remedy(spec_of(controller={"storage": storage}), 12 * GIB, GIB, in_cluster=in_cluster) == expected
