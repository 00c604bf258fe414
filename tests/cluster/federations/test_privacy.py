"""Secure aggregation in real pods."""

from collections.abc import Callable
from typing import Any

import pytest


def test_masked_updates_give_the_mean_while_pods_are_killed(
    lab: Any, run: Callable[[dict[str, Any]], str], example: Callable[..., dict[str, Any]], tiny_learner: Any
) -> None:
    last = 25
    masks = {"secureAggregation": {"type": "Masks", "minContributors": 3}}
    learner = tiny_learner(seconds=1)
    name = run(example("digits", "masked", privacy=masks, learner=learner, termination={"maxRounds": last}))

    def reached(number: int) -> bool:
        return bool(lab.status(name).get("currentRound", 0) >= number)

    lab.until("the first rounds", lambda: reached(2))
    lab.kill(f"{name}-silo-a-1")
    killed_in = lab.controller(name).current_round
    lab.until("more rounds", lambda: lab.controller(name).current_round >= killed_in + 2)
    lab.kill(f"{name}-controller-0")
    status = lab.until_complete(name, 240)
    metrics = {metric["name"]: float(metric["value"]) for metric in status["metrics"]}
    assert metrics["w"] == pytest.approx(last, abs=1e-3), "each round adds one"
    assert [entry.number for entry in lab.rounds(name)] == list(range(1, last + 1))
    assert all(len(entry.contributors) >= 3 for entry in lab.rounds(name))
