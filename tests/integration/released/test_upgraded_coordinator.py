"""A consortium that an earlier release has set up is upgraded in the middle of a study."""

import json
import os
from contextlib import closing

import pytest
from safetensors.numpy import load_file

from tests.integration.released.release import METISFL, output_of
from tests.support.standing_coordinator import NEEDS_LINUX, ServedConsortium
from tests.support.waiting import HANG_SECONDS

SITES = ["upgraded", "earlier"]
MEAN = (8 + 16) / 2 * (1 - 1 / 8)
"""The model after three rounds, each of which goes half of the way to the sites' mean."""


class ReleasedConsortium(ServedConsortium):
    """The coordinator and each site run a release's code, until `upgrade` is called for them."""

    def __init__(self, root, release):
        self.search_path = release.environment["PYTHONPATH"]
        self.upgraded = set()
        super().__init__(root, SITES)
        self.prefix = {user: ["env", f"PYTHONPATH={self.search_path}"] for user in ("coordinator", *SITES)}

    def metisfl(self, *arguments, user="coordinator", status=0):
        if user in self.upgraded:
            return super().metisfl(*arguments, user=user, status=status)
        environment = os.environ | self.environment(user) | {"PYTHONPATH": self.search_path}
        return output_of([*METISFL, *map(str, arguments)], self.project, environment)

    def upgrade(self, user, service):
        """Stop a service as systemd does. The user's later commands run today's code."""
        service.terminate()
        assert service.wait(HANG_SECONDS) == 0, self.logs()
        self.upgraded.add(user)
        del self.prefix[user]

    def approve_at_all_sites(self, study, started):
        for site in SITES:
            self.approve(site, study, self.digest(site, started))


@pytest.mark.skipif(**NEEDS_LINUX)
@pytest.mark.parametrize("version", ["0.10.0"])
def test_its_study_continues_without_a_new_approval_and_the_keys_serve_for_the_next(version, release_of, tmp_path):
    with closing(ReleasedConsortium(tmp_path, release_of(version))) as group:
        group.hold.touch()
        group.serve_coordinator()
        started = group.start_study("one")
        for site in SITES:
            group.serve(site)
        group.approve_at_all_sites("one", started)
        for site in SITES:
            group.until(lambda site=site: len(group.ledger(site, "one", "training")) == 2, f"{site} is in round 2")

        group.upgrade("coordinator", group.service)
        group.serve_coordinator()
        group.upgrade("upgraded", group.serving["upgraded"])
        group.serve("upgraded")
        group.hold.unlink()
        group.until_event("ended", "one", None)
        group.approve_at_all_sites("two", group.start_study("two"))
        group.until_event("ended", "two", None)

        for study in ("one", "two"):
            run = group.folder.study(study).run
            assert load_file(run.model)["mean"][0] == pytest.approx(MEAN)
            assert len(json.loads(run.summary.read_text())["rounds"]) == 3
            group.assert_all_have_the_model(study, run.model)
        # The round that the earlier release had committed was not trained again.
        assert [entry["round"] for entry in group.ledger("earlier", "one", "training")].count(1) == 1
