"""With real controllers and learners: a study is prepared without asking a site, and states stay true."""

import json
import re
import shutil
from contextlib import closing

import numpy as np
import pytest
import yaml

from tests.support.consortium import Consortium
from tests.support.waiting import HANG_SECONDS

pytestmark = [pytest.mark.timeout(900), pytest.mark.slow]

STAGES = ["I", "II", "III"]
STUDY = {
    "learner": {"dataset": "values"},
    "table": {"columns": [{"name": "age"}, {"name": "stage", "type": "Category", "values": STAGES}, {"name": "ill"}]},
    "analyses": [{"name": "odds", "type": "Glm", "family": "Binomial", "outcome": "ill", "terms": ["age", "stage"]}],
    "privacy": {"secureAggregation": {"minContributors": 3}},
}


def test_an_author_prepares_a_study_that_three_stewards_approve_with_two_commands(tmp_path):
    with closing(Consortium(tmp_path, ["site-a", "site-b", "site-c"], {"analyses": ["Glm"]})) as group:
        chance = np.random.default_rng(0)
        for name in group.names:
            rows = (f"{chance.integers(30, 90)},{chance.choice(STAGES)},{chance.integers(2)}\n" for _ in range(150))
            (tmp_path / f"{name}.txt").write_text("age,stage,ill\n" + "".join(rows))
            group.site(name, "describe")
            shutil.copy(tmp_path / name / f"{name}.description.yaml", tmp_path / "cards")
        (group.project / "one.yaml").write_text(yaml.safe_dump(group.federation("one", **STUDY)))
        assert group.metisfl("check", "one.yaml", "--sites", tmp_path / "cards").count("no conflict found") == 3

        assert group.start("mock", "run", "one.yaml", "--mock", "--output", tmp_path / "mock").wait(HANG_SECONDS) == 0
        assert len(json.loads((tmp_path / "mock" / "results.json").read_text())["mock-odds"]["terms"]) == 4
        for file in ("mock.log", "mock/summary.json", "mock/report.html", "mock/MOCK.txt"):
            assert "mock run on invented rows" in (tmp_path / file).read_text()

        run = group.run("one", **STUDY)
        group.offer("one")
        for name in group.names:
            shown = group.site(name, "show", "one")
            assert "Problems with the data: none" in shown
            group.site(name, "approve", "one", re.search(r"metisfl site approve one (\w+)", shown)[1])
            group.serve(name)
        assert run.wait(HANG_SECONDS) == 0, group.logs()
        group.until_state("site-a", "one", "ended")
        assert "× answer to a query of an analysis" in group.site("site-a", "report")
        group.site("site-a", "clean")
        assert "sent sums" in group.metisfl("ledger", group.place("site-a", "one") / "state", user="site-a")


def test_both_sides_know_of_a_lost_controller_a_stopped_service_and_a_site_that_left_meanwhile(tmp_path):
    with closing(Consortium(tmp_path, ["site-a"])) as group:

        def until_heard(state):
            group.until(lambda: f"site-a-0: {state}" in (tmp_path / "one.log").read_text().lower(), state)

        group.hold.touch()
        group.serve("site-a")
        run = group.run("one")
        group.approve_everywhere("one", group.offer("one"))
        group.until(lambda: len(group.ledger("site-a", "one", "training")) == 2, "round 2 has begun")
        group.serving["site-a"].terminate()
        until_heard("paused")
        group.serving["site-a"].wait(HANG_SECONDS)
        run.terminate()
        run.wait(HANG_SECONDS)
        group.serve("site-a")
        group.until_state("site-a", "one", "unreachable")
        group.site("site-a", "leave", "one")
        assert "the coordinator has not been told" in group.site("site-a", "list")
        group.run("one", "--resume")
        group.until_state("site-a", "one", "left")
        until_heard("left")
