"""The live page in a real browser, during a real run. Tests use one run in turn; the last one stops it."""

import hashlib
import json
import re
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from selenium.webdriver.common.keys import Keys

from tests.browser.conftest import Browser
from tests.browser.relay import Relay
from tests.support.kernels import compile_once
from tests.support.local_runs import Run, Starter
from tests.support.waiting import eventually

MARKUP = "<img src=x onerror=alert(1)>"
FEDERATION = f"""
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {{name: live}}
spec:
  learner: {{entrypoint: "odd_learner:OddLearner"}}
  termination: {{maxRounds: 5000}}
  controller: {{keepVersions: 5}}
  learnerGroups:
    - {{name: site, replicas: 2}}
    - {{name: odd, parameters: {{error: "{MARKUP}"}}}}
"""


@dataclass
class Live:
    run: Run
    relay: Relay
    token: str

    @property
    def address(self) -> str:
        return f"http://127.0.0.1:{self.relay.port}/"


@pytest.fixture(scope="module")
def live(tmp_path_factory: pytest.TempPathFactory, browser: Browser) -> Iterator[Live]:
    """A run that lasts, behind a relay."""
    compile_once()
    folder = tmp_path_factory.mktemp("live")
    shutil.copy(Path(__file__).parent / "odd_learner.py", folder)
    starter = Starter(folder, FEDERATION, "")
    run = starter()
    address = urlsplit(
        run.until(lambda: re.search(r"^web page: .*\n", run.printed(), re.M), "the address")[0].split()[-1]
    )
    assert address.port is not None
    relay = Relay(address.port)
    yield Live(run, relay, address.fragment.removeprefix("token="))
    browser.driver.get("about:blank")
    relay.close()
    starter.end()


@pytest.fixture
def page(browser: Browser, live: Live) -> Browser:
    """The browser with the page, once it shows rounds."""
    browser.complaints()
    browser.requested()
    browser.show(f"{live.address}#token={live.token}")
    browser.until(lambda: rounds(browser) > 0, "rounds", seconds=90)
    return browser


def rounds(browser: Browser) -> int:
    """How many the page says are done."""
    found = re.match(r"(\d+) of 5000 rounds", browser.text("#reached"))
    return int(found[1]) if found else 0


def press(browser: Browser, text: str) -> None:
    browser.run("[...document.querySelectorAll('button')].find(b => b.textContent === arguments[0]).click()", text)


def test_updates_arrive_and_nobody_else_is_asked(page: Browser, live: Live) -> None:
    before = rounds(page)
    page.until(lambda: rounds(page) >= before + 3, "three more rounds")
    assert "site-0" in page.text("#learners")
    assert page.run("return document.querySelectorAll('#timeline path').length") >= 1
    assert page.run("return document.querySelectorAll('#curves .curve').length") == 2
    assert {urlsplit(address).netloc for address in page.requested() if address.startswith("http")} == {
        urlsplit(live.address).netloc
    }
    assert page.complaints() == []


def test_the_token_leaves_the_address_and_survives_a_reload(page: Browser, live: Live) -> None:
    assert page.driver.current_url == live.address
    page.driver.refresh()
    page.until(lambda: rounds(page) > 0, "rounds after a reload")


def test_text_with_markup_stays_text(page: Browser) -> None:
    page.until(lambda: MARKUP in page.text("#learners"), "the error of odd-0")
    page.run("document.querySelector('#settings details').open = true")
    assert MARKUP in page.text("#settings pre")
    assert page.run("return document.querySelectorAll('img').length") == 0
    assert page.complaints() == []


def test_a_wrong_token_is_refused_and_the_right_one_accepted(browser: Browser, live: Live) -> None:
    browser.show(f"{live.address}#token=a-wrong-token-of-some-length")
    browser.until(lambda: browser.text("#access"), "the question for a token")
    assert browser.text("#access-reason") == "This token was not accepted."
    assert browser.text("#page") == ""
    browser.driver.switch_to.active_element.send_keys(live.token, Keys.ENTER)
    browser.until(lambda: rounds(browser) > 0, "the page")
    assert browser.text("#access") == ""
    browser.complaints()


@pytest.mark.parametrize("stray", ["\u201d", "…"])
def test_a_character_after_the_token_does_no_harm(browser: Browser, live: Live, stray: str) -> None:
    browser.show(f"{live.address}#token={live.token}{stray}")
    browser.until(lambda: rounds(browser) > 0, "the page")


def test_the_form_takes_the_whole_address(browser: Browser, live: Live) -> None:
    browser.show(f"{live.address}#token=wrong…")
    browser.until(lambda: browser.text("#access-reason") == "This token was not accepted.", "the refusal")
    browser.driver.switch_to.active_element.send_keys(f"{live.address}#token={live.token}", Keys.ENTER)
    browser.until(lambda: rounds(browser) > 0, "the page")
    browser.complaints()


def test_more_tabs_than_connections_follow_and_pause_the_run(page: Browser, live: Live) -> None:
    driver, first = page.driver, page.driver.current_window_handle
    try:
        for _ in range(6):
            driver.switch_to.new_window("tab")
            driver.get(f"{live.address}#token={live.token}")
            page.until(lambda: rounds(page) > 0, "a further page")
        driver.switch_to.window(first)
        press(page, "Pause")
        page.until(lambda: page.text("#state") == "Paused", "the pause")
    finally:
        for tab in set(driver.window_handles) - {first}:
            driver.switch_to.window(tab)
            driver.close()
        driver.switch_to.window(first)
    paused = rounds(page)
    press(page, "Resume")
    page.until(lambda: rounds(page) > paused, "another round, which the last tab reads for itself")
    page.complaints()


def test_a_run_pauses_and_resumes_by_keyboard(page: Browser) -> None:
    page.driver.find_element("tag name", "body").send_keys(Keys.TAB)
    assert page.run("return document.activeElement.textContent") == "Pause"
    page.driver.switch_to.active_element.send_keys(Keys.ENTER)
    page.until(lambda: page.text("#state") == "Paused", "the pause")
    paused = rounds(page)
    assert page.run("return document.activeElement.textContent") == "Resume", "the button keeps the focus"
    assert rounds(page) == paused
    page.driver.switch_to.active_element.send_keys(Keys.ENTER)
    page.until(lambda: rounds(page) > paused, "another round")
    assert page.text("#state") == "Training"


def test_a_lost_connection_recovers(page: Browser, live: Live) -> None:
    live.relay.cut()
    page.until(lambda: "the controller does not answer" in page.text("#notice"), "the notice")
    before = rounds(page)
    live.relay.mend()
    page.until(lambda: rounds(page) > before, "further rounds")
    assert page.text("#notice") == ""
    page.complaints()


def test_versions_can_be_downloaded(page: Browser, tmp_path: Path) -> None:
    page.driver.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(tmp_path)})
    row = page.run(
        "const row = document.querySelector('#models tbody tr'); row.querySelector('button').click();"
        " return [...row.cells].map(cell => cell.innerText)"
    )
    file = eventually(lambda: next(tmp_path.glob("*.safetensors"), None), "the download")
    assert hashlib.sha256(file.read_bytes()).hexdigest() in row
    assert file.name == f"live-v{int(row[0]):06}.safetensors"


def test_stopping_asks_first_and_leaves_the_newest_version(page: Browser, live: Live) -> None:
    press(page, "Stop…")
    assert "The result is the best version" in page.text("dialog")
    page.driver.switch_to.active_element.send_keys(Keys.ENTER)
    assert page.text("dialog") == "", "the button that is chosen at first keeps the run going"
    before = rounds(page)
    page.until(lambda: rounds(page) > before, "another round")
    press(page, "Stop…")
    press(page, "Stop")
    page.until(lambda: page.text("#state") == "Complete", "the end")
    code, out, _ = live.run.finish()
    assert code == 0
    assert "a user stopped the run at version" in out
    summary = json.loads((live.run.output / "summary.json").read_text())
    assert summary["document"]["reason"] == "Stopped"
    page.show(live.run.output / "report.html")
    assert page.text("#reached") == f"{summary['document']['committedRounds']} of 5000 rounds"
    assert page.run("return document.querySelectorAll('#timeline path').length") >= 1
