"""A site's folder of 0.3.0 or later keeps its offers, decisions and limits, and its studies continue.

The tests only use commands, and the files that the manual names.
"""

import json
import re
import signal

import numpy as np
import pytest
from safetensors.numpy import load_file

from tests.integration.released.archives import ARCHIVES, MAX_TRAININGS, ROUNDS, STATES, STORED_ROUNDS
from tests.integration.released.machine import SITE, Machine
from tests.integration.released.release import assert_contains, unpacked
from tests.integration.released.rotating import each_of
from tests.integration.released.step_learner import STEP
from tests.support.waiting import HANG_SECONDS, eventually

BEGUN = 2 * STORED_ROUNDS + 1
"""The trainings of `finished` and `halfway`."""

UNSERVED = STATES | {"halfway": "approved"}
"""Release 0.3.0 said `running`, although its service had been killed."""


@pytest.fixture(params=ARCHIVES)
def version(request):
    return request.param


@pytest.fixture
def machine(version, tmp_path):
    return Machine(unpacked(ARCHIVES[version], tmp_path, "offers"))


@pytest.fixture
def said(machine):
    return json.loads((machine.folder / "said.json").read_text())


def used(machine):
    left = machine.at_once("ledger", f"{SITE}/studies/halfway/state", "--left")
    return int(re.search(rf"trainings +(\d+) of {MAX_TRAININGS} used", left)[1])


def test_each_study_has_its_state_its_ledger_and_its_share_of_the_record(machine, said, version):
    assert machine.states() == UNSERVED
    for study, entries in said["entries"].items():
        assert_contains(machine.entries(f"{SITE}/studies/{study}/state"), entries)
    assert used(machine) == BEGUN
    report = machine.site("report")
    who = "not recorded" if version == "0.3.0" else "account root"
    for study, decision in (("finished", "approved"), ("postponed", "approved"), ("unwanted", "declined")):
        assert report.count(f"{study} ({said['digests'][study]}) {decision}, who: {who}") == 1


def test_decisions_can_be_changed_with_the_digests_that_the_steward_was_given(machine, said):
    assert f"metisfl site approve unread {said['digests']['unread']}" in machine.site("show", "unread")
    assert "the same as approved for" in machine.site("show", "unwanted")
    for study in ("unread", "unwanted"):
        machine.site("approve", study, said["digests"][study])
    machine.site("resume", "postponed")
    assert machine.states() == UNSERVED | dict.fromkeys(["unread", "unwanted", "postponed"], "approved")


@pytest.mark.parametrize("version", each_of(ARCHIVES))
def test_a_study_continues_without_a_new_approval(machine, said):
    """The coordinator offers the study again, because its controller has another port."""
    with machine.coordinating("halfway.yaml", "halfway", SITE, "--resume") as run:
        assert machine.offer("halfway") == said["digests"]["halfway"]
        machine.site("list")  # This fetches the new address before a learner starts.
        with machine.running("site", "serve", "--dir", SITE, end=signal.SIGTERM):
            assert run.wait(HANG_SECONDS) == 0
            eventually(lambda: machine.states() == STATES | {"halfway": "ended"}, "the study has ended", pause=0.2)
    model = load_file(machine.folder / SITE / "studies" / "halfway" / "model.safetensors")
    np.testing.assert_allclose(model["w"], ROUNDS * STEP, atol=1e-6)
    before, now = said["entries"]["halfway"], machine.entries(f"{SITE}/studies/halfway/state")
    assert_contains(now[: len(before)], before)
    assert used(machine) == BEGUN + ROUNDS - STORED_ROUNDS


@pytest.mark.parametrize("version", ["0.10.0"])
def test_an_upgraded_site_needs_no_consent_to_plain_updates_for_a_study_that_it_has_joined(machine):
    """That release did not ask for this consent."""
    del machine.environment["METISFL_ALLOW_PLAIN_UPDATES"]
    with machine.coordinating("halfway.yaml", "halfway", SITE, "--resume") as run:
        machine.metisfl("join", f"halfway/bundles/{SITE}.yaml", f"--state-dir={SITE}/studies/halfway/state")
        assert run.wait(HANG_SECONDS) == 0
    np.testing.assert_allclose(load_file(machine.folder / "halfway/model.safetensors")["w"], ROUNDS * STEP, atol=1e-6)
