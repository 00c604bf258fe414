"""A learner's state in real pods, before and after its group gets storage."""

from typing import Any

import pytest


@pytest.mark.slow
def test_state_without_storage_is_reported_and_storage_can_be_added(tiny: Any) -> None:
    def warnings() -> dict[str, Any]:
        return {each.reason: each for each in lab.controller("f").warnings if each.reason.startswith("LearnerState")}

    lab = tiny.lab
    tiny.code("f")
    tiny.start("f", {}, seconds=1, transport={"codec": "TopK"}, termination={"maxRounds": 10_000})
    tiny.until_round("f", 3)
    assert list(warnings()) == ["LearnerStateAtRisk"]

    lab.edit("f", learnerGroups=[{"name": "a", "storage": {}}])
    lab.until("the status reports the loss", lambda: "LearnerStateLost" in lab.condition("f", "Warnings")[2])
    tiny.until_round("f", lab.controller("f").current_round + 2)
    reported = warnings()
    assert list(reported) == ["LearnerStateLost"]

    lab.kubectl("delete", "pod", "f-a-0", "-n", lab.namespace)
    tiny.until_round("f", lab.controller("f").current_round + 3)
    assert warnings() == reported


def test_state_that_cannot_be_computed_again_stops_a_group_until_it_has_storage(tiny: Any) -> None:
    lab = tiny.lab
    tiny.code("f", HAS_STATE=True)
    tiny.start("f", {})
    lab.until("the fault is reported", lambda: "StorageMissing" in str(lab.status("f").get("conditions")))
    assert lab.rounds("f") == []
    lab.edit("f", learnerGroups=[{"name": "a", "storage": {}}], retryRequestedAt="now")
    assert tiny.until_ended("f", 2) == 2
