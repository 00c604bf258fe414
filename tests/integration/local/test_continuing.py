"""`metisfl run --resume` after the end of a run."""

import json
import time
from typing import Any

import numpy as np
import pytest
from safetensors.numpy import load_file

from tests.integration.local.aggregated import federation
from tests.integration.local.continued import DETERMINISTIC, result
from tests.support.local_runs import Starter


@pytest.mark.parametrize(
    "group",
    [{"replicas": 2}, pytest.param({"aggregator": {"learners": 2}}, marks=pytest.mark.slow)],
    ids=["flat", "behind an aggregator"],
)
def test_more_rounds_give_the_model_of_one_longer_run(start_real: Starter, group: dict[str, Any]) -> None:
    start_real.file.write_text(federation({"name": "a", **group}, rounds=2))
    longer = ("--set", "termination.maxRounds=4")
    assert result(start_real)["rounds"] == 2
    code, _, err = start_real("--resume", *DETERMINISTIC).finish()
    assert code == 2
    assert "raise termination.maxRounds" in " ".join(err.split())
    continued, whole = result(start_real, "--resume", *longer), result(start_real, *longer, output="whole")
    assert (continued["complete"], continued["rounds"], continued["metrics"]) == (True, 4, whole["metrics"])
    np.testing.assert_equal(load_file(continued["model"]), load_file(whole["model"]))


@pytest.mark.slow
def test_a_failed_run_continues_from_its_last_version(start_real: Starter) -> None:
    start_real.file.write_text(federation({"name": "a"}, rounds=3))
    # If the learner exited, the run could stop for that reason before the controller has ended the federation.
    with (start_real.folder / "line_learner.py").open("a") as code:
        code.write("\nLineLearner.continues_after_failures = True\n")
    limits = ("--set", "protocol.synchronous.roundDeadlineSeconds=2")
    failed = result(start_real, *limits, "--set", "learner.parameters.fails_in_round=2")
    assert (failed["complete"], failed["rounds"]) == (False, 1)
    assert json.loads((start_real.folder / "out" / "summary.json").read_text())["final"]
    continued = result(start_real, "--resume")
    assert (continued["complete"], continued["rounds"]) == (True, 3)


@pytest.mark.slow
def test_time_between_two_starts_only_counts_for_max_duration(start_real: Starter) -> None:
    start_real.file.write_text(federation({"name": "a"}, rounds=1))
    result(start_real)
    time.sleep(6)  # the time that must not count
    more = ("--resume", "--set", "termination.maxRounds=2")
    expired = result(start_real, *more, "--set", "termination.maxDurationSeconds=6")
    assert (expired["reason"], expired["rounds"]) == ("MaxDurationReached", 1)
    assert [warning["reason"] for warning in expired["warnings"]] == ["InactiveTimeCounted"]
    active = result(start_real, *more, "--set", "termination.maxActiveSeconds=60")
    assert (active["reason"], active["rounds"], active["warnings"]) == ("MaxRoundsReached", 2, [])
