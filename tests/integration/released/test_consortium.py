"""The services of sites and coordinators work with those of the oldest peer, also while they upgrade."""

import json
import shutil
from contextlib import closing, nullcontext

import numpy as np
import pytest
from safetensors.numpy import load_file

from metisfl.wire.releases import OLDEST_PEER
from tests.support import commands
from tests.support.standing_coordinator import NEEDS_LINUX, ServedConsortium
from tests.support.waiting import HANG_SECONDS

pytestmark = pytest.mark.skipif(**NEEDS_LINUX)

MASKS = {"privacy": {"secureAggregation": {"type": "Masks"}}}
"""The third site's first update is 12, so the masks must widen their range."""

LEARNER = '''
import os
import time
from pathlib import Path

import numpy as np

from metisfl_learner import Evaluation, Learner, TrainingResult


class Mean(Learner):
    """Goes half of the way to the mean of the site's values. It waits while the file HOLD has the round's number."""

    train_examples = test_examples = 20

    def initial_weights(self):
        return {"mean": np.zeros(1, np.float32)}

    def train(self, weights, task):
        while Path(os.environ["HOLD"]).read_text() == str(task.round):
            time.sleep(0.05)
        mean = (weights["mean"] + np.loadtxt(self.context.parameters["data"]).mean()) / 2
        return TrainingResult({"mean": mean.astype(np.float32)}, examples=20)

    def evaluate(self, weights):
        return Evaluation(20, {"mean": float(weights["mean"][0])})
'''


class MixedConsortium(ServedConsortium):
    """The parties in `earlier` run a release's code, until `upgrade` is called for them."""

    def __init__(self, root, sites, release, earlier):
        self.release, self.earlier = release, set(earlier)
        super().__init__(root, sites)
        (self.project / "learner.py").write_text(LEARNER)
        self.hold_round(None)

    def environment(self, name):
        of_release = {"PYTHONPATH": self.release.environment["PYTHONPATH"]} if name in self.earlier else {}
        return super().environment(name) | of_release

    def metisfl(self, *arguments, user="coordinator", status=0):
        if user not in self.earlier:
            return super().metisfl(*arguments, user=user, status=status)
        with self.release.forking():
            done = commands.run(arguments, self.project, environment=self.environment(user))
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout

    def start(self, log, *arguments, user="coordinator", prefix=()):
        with self.release.forking() if user in self.earlier else nullcontext():
            return super().start(log, *arguments, user=user, prefix=prefix)

    def hold_round(self, number):
        self.hold.with_suffix(".new").write_text(str(number))
        self.hold.with_suffix(".new").replace(self.hold)

    def trained_rounds(self, site, study):
        return [entry["round"] for entry in self.ledger(site, study, "training")]

    def until_all_train(self, study, number):
        self.until(lambda: all(number in self.trained_rounds(site, study) for site in self.names), f"round {number}")

    def serve_all(self):
        self.serve_coordinator()
        for site in self.names:
            self.serve(site)

    def upgrade(self, party):
        """Restart a service with today's code, as systemd does."""
        service = self.service if party == "coordinator" else self.serving[party]
        service.terminate()
        assert service.wait(HANG_SECONDS) == 0, self.logs()
        self.earlier.remove(party)
        if party == "coordinator":
            self.serve_coordinator()
        else:
            self.serve(party)

    def start_approved(self, study, **spec):
        started = self.start_study(study, **spec)
        for site in self.names:
            self.approve(site, study, self.digest(site, started))

    def check_result(self, study, rounds):
        """Return the summary of a study that must end with the right model at all parties."""
        self.until_event("ended", study, None)
        run = self.folder.study(study).run
        values = np.concatenate([np.loadtxt(self.root / f"{site}.txt") for site in self.names])
        np.testing.assert_allclose(load_file(run.model)["mean"], values.mean() * (1 - 0.5**rounds), atol=1e-3)
        self.assert_all_have_the_model(study, run.model)
        summary = json.loads(run.summary.read_text())
        assert [len(each["contributors"]) for each in summary["rounds"]] == [len(self.names)] * rounds
        return summary


@pytest.mark.parametrize("earlier", ["north", "coordinator"])
def test_both_releases_read_each_other_s_descriptions_and_offers(earlier, release_of, tmp_path):
    with closing(MixedConsortium(tmp_path, ["north"], release_of(OLDEST_PEER), [earlier])) as group:
        group.site("north", "describe")
        shutil.copy(next(tmp_path.glob("*/north.description.yaml")), group.folder.sites)
        group.serve_all()
        group.start_approved("one")
        assert group.check_result("one", 3)["warnings"] == []
        assert "north: no conflict found" in group.metisfl("check", "one.yaml", "--sites", group.folder.sites)


def test_one_party_after_another_upgrades_in_the_middle_of_a_masked_study(release_of, tmp_path):
    """Nobody approves the study again, and the keys also serve for the next one."""
    upgrades = {2: "north", 3: "coordinator", 4: "south", 5: "west"}
    sites = ["north", "south", "west"]
    with closing(MixedConsortium(tmp_path, sites, release_of(OLDEST_PEER), upgrades.values())) as group:
        group.hold_round(2)
        group.serve_all()
        group.start_approved("one", **MASKS, termination={"maxRounds": 5})
        for number, party in upgrades.items():
            group.until_all_train("one", number)
            group.upgrade(party)
            group.hold_round(number + 1)
        group.check_result("one", 5)
        for site in sites:
            assert group.ledger(site, "one", "masking")
            # A round that the earlier release has committed is not trained again.
            assert group.trained_rounds(site, "one").count(1) == 1

        group.start_approved("two", **MASKS)
        group.check_result("two", 3)
