"""Which edits continue a complete federation."""

from typing import Any

import pytest

from metisfl.federation.continuation import continues, how_to_continue
from metisfl.spec.termination import TerminationSpec

TARGET = {"targetMetric": {"name": "accuracy", "atLeast": "0.9"}}


@pytest.mark.parametrize(
    ("reason", "before", "after", "expected"),
    [
        ("MaxRoundsReached", {"maxRounds": 4}, {"maxRounds": 5}, True),
        ("MaxRoundsReached", {"maxRounds": 4}, {"maxRounds": 4, "maxActiveSeconds": 9}, False),
        ("MaxDurationReached", {"maxDurationSeconds": 9}, {"maxActiveSeconds": 9}, True),
        ("MaxDurationReached", {"maxDurationSeconds": 9}, {"maxDurationSeconds": 9, "maxRounds": 99}, False),
        ("MaxActiveTimeReached", {"maxActiveSeconds": 9}, {"maxActiveSeconds": 10}, True),
        ("MaxActiveTimeReached", {"maxActiveSeconds": 9}, {"maxActiveSeconds": 8}, False),
        ("TargetMetricReached", TARGET, {**TARGET, "maxRounds": 99}, False),
        ("TargetMetricReached", TARGET, {}, True),
        ("TargetMetricReached", TARGET, {"maxRounds": 4}, False),
        ("PrivacyBudgetSpent", {}, {"maxRounds": 11}, False),
        ("Stopped", {}, {}, False),
        ("Stopped", {}, {"maxRounds": 11}, True),
    ],
)
def test_the_criterion_that_ended_it_must_change(
    reason: str, before: dict[str, Any], after: dict[str, Any], expected: bool
) -> None:
    assert continues(reason, 4, *map(TerminationSpec.model_validate, (before, after))) is expected


def test_the_advice_names_every_obstacle() -> None:
    spec = TerminationSpec(max_rounds=4)
    assert how_to_continue("MaxRoundsReached", 4, spec) == "raise termination.maxRounds"
    assert how_to_continue("MaxActiveTimeReached", 3, spec) == "raise or remove termination.maxActiveSeconds"
    assert (
        how_to_continue("Plateau", 4, spec) == "change or remove termination.plateau, and raise termination.maxRounds"
    )
