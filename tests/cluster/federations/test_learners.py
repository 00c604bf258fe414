"""Learners that fail, and learners that are too many: the run and its status tell of both."""

import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

Run = Callable[[dict[str, Any]], str]
Example = Callable[..., dict[str, Any]]

BROKEN = """
class Broken(Tiny):
    def train(self, weights, task):
        raise ValueError("no column 'age' in /data/ward.csv")
"""
CAUSE = "ValueError: no column 'age' in /data/ward.csv"


def test_why_learners_failed_is_told_after_the_end(lab: Any, run: Run, example: Example, kubeconfig: Path) -> None:
    text = Path(__file__).with_name("tiny.py").read_text() + BROKEN
    code = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "broken"}, "data": {"broken.py": text}}
    lab.kubectl("apply", "-n", lab.namespace, "-f", "-", input=json.dumps(code))
    name = run(
        example(
            "digits",
            "failing",
            learner={"entrypoint": "broken:Broken", "sourceRef": {"name": "broken"}},
            learnerGroups=[{"name": "a", "replicas": 2, "resources": {"requests": {"cpu": "20m"}}}],
            protocol={"synchronous": {"roundDeadlineSeconds": 10}},
        )
    )
    lab.until("it has failed", lambda: lab.condition(name, "Failed")[0] == "True", 240)
    assert CAUSE in lab.condition(name, "Failed")[2]
    assert "Failed" in lab.kubectl("get", "mfed", name, "-n", lab.namespace)
    lab.until("its learners are gone", lambda: not [pod for pod in lab.pods(name) if "-a-" in pod], 90)
    assert CAUSE in metisfl(kubeconfig, "describe", name, "-n", lab.namespace)
    assert CAUSE in metisfl(kubeconfig, "logs", name, "--learner", "a-0", "-n", lab.namespace)


@pytest.mark.slow
def test_a_learner_that_crashes_in_every_training_is_not_waited_for(tiny: Any) -> None:
    tiny.code("f")
    groups = [{"name": "a"}, {"name": "b", "parameters": {"exit": "139"}}]
    tiny.start("f", {}, learnerGroups=groups, protocol={"synchronous": {"roundDeadlineSeconds": 10}})
    tiny.lab.until("it has failed", lambda: tiny.lab.condition("f", "Failed")[:2] == ("True", "QuorumNotReached"), 240)
    assert "exit code 139" in tiny.lab.condition("f", "Failed")[2]


def test_a_group_that_outgrows_its_data_trains_on(lab: Any, run: Run, example: Example, tiny_learner: Any) -> None:
    groups = [{"name": "a", "replicas": 2, "resources": {"requests": {"cpu": "20m"}}}]
    learner = tiny_learner(seconds=0.5)
    name = run(example("digits", "growing", learnerGroups=groups, learner=learner, termination={"maxRounds": 100_000}))
    lab.until("it trains", lambda: lab.status(name).get("currentRound", 0) >= 1, 240)
    before = lab.controller(name).configuration
    lab.edit(name, learnerGroups=[{**groups[0], "replicas": 3}])
    lab.until("it is told", lambda: lab.condition(name, "LearnersReady")[1] == "NoPartitionLeft", 60)
    document = lab.until(
        "the controller knows", lambda: (found := lab.controller(name)).configuration != before and found, 120
    )
    reached = document.committed_rounds
    lab.until("it trains on", lambda: lab.controller(name).committed_rounds >= reached + 5, 120)
    assert lab.condition(name, "Progressing")[0] == "True"


def metisfl(kubeconfig: Path, *arguments: str) -> str:
    done = subprocess.run(
        [sys.executable, "-m", "metisfl", *arguments],
        env={**os.environ, "KUBECONFIG": str(kubeconfig)},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    return done.stdout + done.stderr
