"""The page with many learners."""

from datetime import timedelta
from pathlib import Path

import pytest

from metisfl.api import ActivityDocument
from metisfl_driver.local.results.report import write_report
from tests.browser.conftest import Browser
from tests.support.local_samples import START, learner, record

ROUNDS = 20
ACTIVITIES = ("Downloading", "Evaluating", "Training", "Uploading", "Idle")

REDRAW = """
const buttons = document.querySelectorAll("#timeline .switch button");
const timed = (draw) => {
  const start = performance.now();
  draw();
  document.body.getBoundingClientRect();
  return performance.now() - start;
};
const create = (name) => document.createElementNS("http://www.w3.org/2000/svg", name);
const redraws = [], references = [];
for (let n = 0; n < 10; n++) {
  redraws.push(timed(() => buttons[n % 2].click()));
  const drawing = document.body.appendChild(create("svg"));
  references.push(timed(() => {
    for (let x = 0; x < 5000; x++) drawing.appendChild(create("rect")).setAttribute("x", x);
  }));
  timed(() => drawing.remove());
}
return Math.min(...redraws) / Math.min(...references);
"""
"""The time of a redraw, relative to drawing a quarter of the activities of 200 learners as separate elements."""


@pytest.fixture
def page(browser: Browser, tmp_path: Path, request: pytest.FixtureRequest) -> Browser:
    """A report with so many learners, each with five activities in each round."""
    made = record(ROUNDS)
    learners = [learner(f"silo-{number % 5}-{number}") for number in range(request.param)]
    learners[7] = learner("silo-2-7", "Lost", "its disk is full")
    activities = [
        ActivityDocument(
            number=1,
            learner=each.id,
            activity=activity,
            started_at=START + timedelta(seconds=2 * n + 0.4 * step + 0.001 * place),
        )
        for n in range(ROUNDS)
        for step, activity in enumerate(ACTIVITIES)
        for place, each in enumerate(learners)
    ]
    document = made.document.model_copy(update={"learners": learners, "desired_learners": len(learners)})
    write_report(made.model_copy(update={"document": document, "activities": activities}), tmp_path / "report.html")
    browser.show(tmp_path / "report.html")
    return browser


@pytest.mark.parametrize("page", [200], indirect=True)
def test_200_learners_have_a_row_each_and_stay_smooth(page: Browser) -> None:
    assert page.run("return document.querySelectorAll('[aria-label=Learners] tbody tr').length") == 200
    assert "200 learners" in page.run("return document.querySelector('#timeline .drawing').ariaLabel")
    assert page.run(REDRAW) < 1


@pytest.mark.parametrize("page", [201, 1000], indirect=True)
def test_more_learners_are_shown_by_group(page: Browser) -> None:
    assert "5 groups" in page.run("return document.querySelector('#timeline .drawing').ariaLabel")
    groups = page.text("[aria-label='Learner groups']").splitlines()
    assert len(groups) == 6
    assert page.text("[aria-label=Learners]").splitlines()[1].startswith("silo-2-7\tits disk is full")
    assert page.run(REDRAW) < 1
