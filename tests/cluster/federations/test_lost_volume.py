"""The controller's volume is deleted under real pods."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest


def lose_volume(lab: Any, name: str) -> None:
    objects = (f"pvc/{name}-controller", f"pod/{name}-controller-0")
    lab.kubectl("delete", *objects, "-n", lab.namespace, "--wait=false")
    lab.until("the loss is reported", lambda: lab.condition(name, "ControllerAvailable")[1] == "StateLost", 240)
    lab.until("the pods are stopped", lambda: not lab.pods(name), 240)


def test_a_complete_federation_keeps_its_result_and_is_restored(
    tiny: Any, images: Mapping[str, str], tmp_path: Path
) -> None:
    lab, archive = tiny.lab, str(tmp_path / "f.tar")
    tiny.code("f")
    tiny.start("f", {})
    before = lab.until_complete("f", 300)
    lab.metisfl("export", "f", "-o", archive)
    lose_volume(lab, "f")
    assert lab.status("f")["globalModel"] == before["globalModel"]
    assert "version 2 of the model is lost" in lab.metisfl("model", "get", "f", "-o", str(tmp_path / "model"))

    assert "f: continues from it" in lab.metisfl("restore", archive, "--image", images["controller"])
    lab.until("the controller runs", lambda: lab.condition("f", "ControllerAvailable")[0] == "True", 240)
    after = lab.until_complete("f")
    assert (after["globalModel"], after["startTime"]) == (before["globalModel"], before["startTime"])


@pytest.mark.slow
@pytest.mark.timeout(1200, func_only=True)
def test_an_aggregator_and_its_parent_train_again_after_a_retry(tiny: Any) -> None:
    lab = tiny.lab
    tiny.code("f")
    termination = {"maxRounds": 10_000, "tooFewLearnersSeconds": 3600}
    tiny.start("f", {"aggregator": {"learners": 1}}, seconds=1, termination=termination)
    tiny.until_round("f", 3)
    for name in ("f-a-0", "f"):
        lose_volume(lab, name)
        assert "continues" in lab.metisfl("retry", name)
        lab.until("the retry is seen", lambda name=name: lab.condition(name, "ControllerAvailable")[1] != "StateLost")
        tiny.until_round("f", lab.status("f").get("currentRound", 0) + 2)
