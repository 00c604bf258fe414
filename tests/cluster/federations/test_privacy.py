"""Secure aggregation in real pods."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest


@pytest.mark.alone
def test_masked_updates_reach_the_accuracy_while_pods_are_killed(
    lab: Any, run: Callable[[dict[str, Any]], str], example: Callable[..., dict[str, Any]]
) -> None:
    last = 25
    masks = {"secureAggregation": {"type": "Masks", "minContributors": 3}}
    training = {"epochs": 20, "batchSize": 16, "learningRate": "0.1"}
    name = run(example("digits", "masked", privacy=masks, training=training, termination={"maxRounds": last}))

    def reached(number: int) -> bool:
        return bool(lab.status(name).get("currentRound", 0) >= number)

    lab.until("the first rounds", lambda: reached(2))
    lab.kill(f"{name}-silo-a-1")
    lab.until("more rounds", lambda: reached(6))
    lab.kill(f"{name}-controller-0")
    status = lab.until_complete(name, 240)
    metrics = {metric["name"]: float(metric["value"]) for metric in status["metrics"]}
    assert metrics["accuracy"] >= 0.95
    assert [entry.number for entry in lab.rounds(name)] == list(range(1, last + 1))
    assert all(len(entry.contributors) >= 3 for entry in lab.rounds(name))
