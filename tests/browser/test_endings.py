"""One open page, while its run loses a learner, is interrupted, fails, and completes. Tests use the run in turn."""

import json
import os
import re
import shutil
import signal
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.browser.conftest import Browser
from tests.support.kernels import compile_once
from tests.support.local_runs import Run, Starter, processes_of, report_data

FEDERATION = """
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: endings}
spec:
  learner: {entrypoint: "odd_learner:OddLearner"}
  termination: {maxRounds: 5000}
  learnerGroups: [{name: site, replicas: 2}]
"""
_DRAWING = "return document.querySelector('#timeline .drawing').innerHTML"
_NEXT_TICK = """
const done = arguments[0];
new MutationObserver(() => done()).observe(document.querySelector('#timeline .drawing'), { childList: true });
"""


@dataclass
class Watched:
    page: Browser
    starter: Starter
    without_rounds: float = 0.0
    """The seconds between the end of one start and the beginning of the next, in all."""

    @property
    def run(self) -> Run:
        return self.starter.runs[-1]

    def rounds(self) -> int:
        found = re.match(r"\d+", self.page.text("#reached"))
        return int(found[0]) if found else 0

    def until_state(self, state: str) -> None:
        self.page.until(lambda: self.page.text("#state") == state, f"the state {state}", seconds=90)

    def until_further_rounds(self) -> None:
        before = self.rounds()
        self.page.until(lambda: self.rounds() >= before + 2, "further rounds", seconds=90)

    def kill(self, learner: str) -> None:
        os.kill(processes_of(self.run.output)[learner], signal.SIGKILL)

    def resume(self, *options: str) -> None:
        """Continue the run, which must keep the address of its page."""
        ended_at = time.time()
        assert _address(self.starter("--resume", *options)) == _address(self.starter.runs[0])
        self.without_rounds += time.time() - ended_at

    def assert_time_stands(self) -> None:
        def after_a_tick() -> tuple[str, str]:
            self.page.driver.execute_async_script(_NEXT_TICK)
            return self.page.text("#elapsed"), self.page.run(_DRAWING)

        self.page.until(
            lambda: any("ERR_CONNECTION_REFUSED" in each for each in self.page.complaints()), "a new attempt"
        )
        assert after_a_tick() == after_a_tick()
        assert self.page.text("#left") + self.page.text("#actions") == ""


def _address(run: Run) -> str:
    return str(run.until(lambda: re.search(r"^web page: (.*)\n", run.printed(), re.M), "the address")[1])


@pytest.fixture(scope="module")
def watched(tmp_path_factory: pytest.TempPathFactory, browser: Browser) -> Iterator[Watched]:
    compile_once()
    folder = tmp_path_factory.mktemp("endings")
    shutil.copy(Path(__file__).parent / "odd_learner.py", folder)
    found = Watched(browser, Starter(folder, FEDERATION, ""))
    browser.show(_address(found.starter()))
    found.until_further_rounds()
    yield found
    found.starter.end()
    browser.driver.get("about:blank")
    browser.complaints()


def test_a_killed_learner_leaves_a_notice_and_a_gap(watched: Watched) -> None:
    page = watched.page
    assert page.text("#losses") == ""
    watched.kill("site-1")
    page.until(lambda: page.text("#losses").startswith("site-1 was lost for"), "the notice", seconds=90)
    watched.until_further_rounds()
    assert page.text("#losses").startswith("site-1 was lost for")
    page.run("document.querySelector('#timeline .switch').lastChild.click()")
    assert page.run("return document.querySelector('#timeline path.Problem').getBBox().width") > 10


def test_an_interrupted_run_stands_still_and_then_goes_on(watched: Watched) -> None:
    page = watched.page
    watched.run.process.send_signal(signal.SIGINT)
    watched.until_state("Interrupted")
    assert watched.run.finish()[0] == 130
    watched.assert_time_stands()
    assert page.text("#next") == f"Continue with metisfl resume {watched.run.output}"
    assert page.text("#notice") == ""
    assert "site-0" not in page.text("#losses")

    watched.resume()
    watched.until_further_rounds()
    assert (page.text("#next"), page.text("#actions").split()) == ("", ["Pause", "Stop…"])


def test_a_run_that_is_killed_is_not_shown_as_training(watched: Watched) -> None:
    watched.run.process.kill()
    watched.run.finish()
    watched.until_state("Not connected")
    watched.assert_time_stands()
    watched.page.until(lambda: not processes_of(watched.run.output), "the end of its processes")
    watched.resume()
    watched.until_further_rounds()
    assert watched.page.text("#notice") == ""


def test_a_failed_run_says_why_and_where_its_report_is(watched: Watched) -> None:
    page, output = watched.page, watched.run.output
    (watched.starter.folder / "broken").touch()
    watched.kill("site-1")
    watched.until_state("Failed")
    assert watched.run.finish()[0] == 1
    watched.assert_time_stands()
    assert page.text("#status").startswith("site-1 ended: ")
    assert list(filter(None, page.text("#next").splitlines())) == [
        f"The log is {output}/logs/site-1.log",
        f"The report is {output}/report.html",
        f"After fixing this, continue with metisfl resume {output}",
    ]
    assert "site-0" not in page.text("#losses")
    report = report_data(output / "report.html")
    assert (report.run.has_failed, report.run.log) == (True, "logs/site-1.log")
    assert watched.rounds() == len(report.rounds) == report.federation.committed_rounds


def test_a_complete_run_says_where_its_models_are(watched: Watched) -> None:
    page = watched.page
    (watched.starter.folder / "broken").unlink()
    watched.resume()
    watched.until_further_rounds()
    page.run("document.querySelector('[data-action=stop]').click(); document.querySelector('[value=stop]').click()")
    page.until(lambda: "report.html" in page.text("#next"), "the end", seconds=90)
    assert watched.run.finish()[0] == 0
    assert page.text("#state") == "Complete"
    assert "Download" not in page.text("#models")
    assert "model.safetensors" in page.text("#models table")
    assert f"The files are in {watched.run.output}." in page.text("#models")


def test_the_report_counts_all_starts_and_not_the_time_between_them(watched: Watched) -> None:
    page, output = watched.page, watched.run.output
    page.show(output / "report.html")
    header, *rows = [line.split("\t") for line in page.text("[aria-label=Learners] table").splitlines()]
    assert [row[header.index("restarts")] for row in rows] == ["0", "2"]
    summary = json.loads((output / "summary.json").read_text())
    count = len(summary["rounds"])
    assert watched.rounds() == count
    assert [row[header.index("rounds")] for row in rows] == [f"{count} of {count}"] * 2

    report = report_data(output / "report.html")
    whole = (report.federation.completion_time - report.federation.start_time).total_seconds()
    minutes, seconds = re.fullmatch(r"(?:(\d+) min ?)?(?:([\d.]+) s)?", page.text("#elapsed")).groups("0")
    assert 0.4 * count - 1 <= 60 * int(minutes) + float(seconds) <= whole - watched.without_rounds + 1
