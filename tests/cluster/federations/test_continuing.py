"""More rounds, another try, other code, and time in suspension, with real pods."""

import json
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from safetensors.numpy import load_file

pytestmark = pytest.mark.slow


def test_no_round_mixes_two_editions_of_the_code(tiny: Any) -> None:
    lab = tiny.lab
    tiny.code("f")
    output = {"url": "file:///var/lib/metisfl/delivered", "versions": "All"}
    tiny.start("f", {"replicas": 2}, seconds=1, termination={"maxRounds": 10_000}, output=output)
    tiny.until_round("f", 2)
    tiny.code("f", STEP=2)
    lab.kill("f-a-1")
    lab.until("a warning of the new code", lambda: "CodeChanged" in lab.condition("f", "Warnings")[2], 240)
    tiny.until_round("f", lab.status("f")["currentRound"] + 3)
    steps = [entry.train_metrics["step"] for entry in lab.rounds("f")]
    assert steps == sorted(steps)
    assert set(steps) == {1, 2}
    read = (
        "exec",
        "f-controller-0",
        "-n",
        lab.namespace,
        "--",
        "sh",
        "-c",
        "cat /var/lib/metisfl/delivered/*/lineage.json",
    )
    sources = json.loads(lab.kubectl(*read))["sources"]
    assert [source["firstRound"] for source in sources] == [1, steps.index(2) + 1]
    assert lab.kubectl("get", "configmap", f"f-source-{sources[1]['sha256'][:10]}", "-n", lab.namespace)


def test_a_failed_init_container_is_named_and_the_run_is_retried(tiny: Any, images: Mapping[str, str]) -> None:
    lab = tiny.lab
    fetch = {"name": "fetch", "image": images["learner"], "command": ["sh", "-c", "echo no such bucket; exit 1"]}
    tiny.code("f")
    tiny.start("f", {"initContainers": [fetch]}, termination={"maxRounds": 2, "tooFewLearnersSeconds": 30})
    lab.until("the cause is named", lambda: lab.condition("f", "Progressing")[1] == "InitContainerFailed")
    assert "no such bucket" in lab.metisfl("logs", "f", "--learner", "a-0")
    lab.until("it fails and its learner is gone", lambda: lab.pods("f") == ["f-controller-0"])
    assert "init container fetch: exit code 1: no such bucket" in lab.condition("f", "Failed")[2]
    assert "metisfl retry f" in lab.metisfl("describe", "f")
    options = {"schedulerName": "default-scheduler", "securityContext": {"runAsUser": 20002}}
    fetch["command"] = ["sh", "-c", "test $(id -u) = 20002"]
    lab.edit(
        "f",
        learnerGroups=[{"name": "a", "initContainers": [fetch], **options}],
        termination={"tooFewLearnersSeconds": None},
    )
    assert "continues" in lab.metisfl("retry", "f")
    assert lab.metisfl("watch", "f").splitlines()[-1].startswith("Complete: MaxRoundsReached")


def test_after_the_ttl_the_controller_starts_again_for_those_who_need_it(tiny: Any, tmp_path: Path) -> None:
    lab, file = tiny.lab, tmp_path / "model.safetensors"
    for name in ("first", "second"):
        tiny.code(name)
    tiny.start("first", {}, ttlSecondsAfterFinished=1)
    lab.until("it expires", lambda: lab.condition("first", "ControllerAvailable")[1] == "Expired", 240)
    lab.until("its pods are gone", lambda: not lab.pods("first"))
    assert "waiting for the controller" in lab.metisfl("model", "get", "first", "-o", str(file))
    assert load_file(file)["w"].tolist() == [2]
    lab.kubectl("annotate", "mfed", "first", "metisfl.dev/controller-requested-at-", "-n", lab.namespace)
    lab.until("it expires again", lambda: not lab.pods("first"))
    tiny.start("second", {}, initialModel={"from": "Federation", "federation": "first"})
    assert tiny.until_ended("second", 2) == 4


def test_time_in_suspension_ends_a_run_with_a_warning_unless_only_active_time_counts(tiny: Any) -> None:
    lab = tiny.lab
    tiny.code("f")
    tiny.start("f", {}, seconds=1, termination={"maxRounds": 10_000, "maxDurationSeconds": 60})
    tiny.until_round("f", 2)
    assert "warning: termination.maxDurationSeconds" in lab.metisfl("suspend", "f")
    time.sleep(60)  # the time that must not count
    lab.metisfl("resume", "f")
    before = lab.until_complete("f")["currentRound"]
    assert "InactiveTimeCounted" in lab.condition("f", "Warnings")[2]
    lab.edit("f", termination={"maxDurationSeconds": None, "maxActiveSeconds": 60})
    lab.until("the active time is over", lambda: lab.condition("f", "Complete")[1] == "MaxActiveTimeReached", 240)
    assert lab.status("f")["currentRound"] > before + 5
    assert lab.condition("f", "Warnings")[0] == ""
