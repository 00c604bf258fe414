"""The documentation as a site: `make docs` builds it without a warning, and it works in a browser."""

import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from selenium.webdriver import Chrome
from selenium.webdriver.chrome.options import Options
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.support.ui import WebDriverWait

ROOT = Path(__file__).resolve().parents[2]
CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
DRIVER = shutil.which("chromedriver")

pytestmark = pytest.mark.skipif(
    CHROMIUM is None or DRIVER is None,
    reason="no chromium and chromedriver on PATH (Debian: chromium, chromium-driver)",
)


class Quiet(SimpleHTTPRequestHandler):
    def log_message(self, *_: Any) -> None:
        """Nothing to log."""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Its address."""
    folder = tmp_path_factory.mktemp("site")
    # With --quiet, MkDocs would not count warnings, so --strict would accept broken links.
    command = [sys.executable, "-m", "mkdocs", "build", "--strict", "--site-dir", str(folder)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Quiet, directory=str(folder))) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.fixture(scope="module")
def chromium() -> Iterator[Chrome]:
    options = Options()
    for argument in ("--headless=new", "--no-sandbox", "--disable-gpu", "--disable-background-networking"):
        options.add_argument(argument)
    options.binary_location = str(CHROMIUM)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    driver = Chrome(options=options, service=Service(DRIVER))
    yield driver
    driver.quit()


@pytest.mark.timeout(300)
def test_every_page_loads_without_errors_from_this_site_alone_and_fits_a_phone(chromium: Chrome, site: str) -> None:
    phone = {"width": 390, "height": 844, "deviceScaleFactor": 1, "mobile": True}
    chromium.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", phone)
    chromium.get(site)
    pages = chromium.execute_script("return [...document.querySelectorAll('nav a.md-nav__link')].map(a => a.href)")
    pages = sorted({page.partition("#")[0] for page in pages})
    assert f"{site}start/install/" in pages
    # Each page would build the search index in a worker, which takes most of the time.
    idle = {"source": "window.Worker = class extends EventTarget { postMessage() {} }"}
    script = chromium.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", idle)
    for page in pages:
        chromium.get(page)
        assert [entry for entry in chromium.get_log("browser") if entry["level"] == "SEVERE"] == [], page
        loaded = chromium.execute_script("return performance.getEntriesByType('resource').map(entry => entry.name)")
        assert [address for address in loaded if not address.startswith((site, "data:"))] == [], page
        assert chromium.execute_script("return document.documentElement.scrollWidth") == phone["width"], page
    chromium.execute_cdp_cmd("Page.removeScriptToEvaluateOnNewDocument", script)
    chromium.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})


def test_it_can_be_dark(chromium: Chrome, site: str) -> None:
    chromium.get(f"{site}start/install/")
    chromium.execute_script("document.querySelector('input[data-md-color-scheme=slate]').click()")
    assert chromium.execute_script("return document.body.dataset.mdColorScheme") == "slate"


def test_it_can_be_searched(chromium: Chrome, site: str) -> None:
    chromium.get(f"{site}?q=quorum")
    found = "return document.querySelector('.md-search-result__list').textContent.includes('Protocols')"
    WebDriverWait(chromium, 20).until(lambda driver: driver.execute_script(found), "no page about quorums is found")


def test_code_has_colours_and_a_copy_button(chromium: Chrome, site: str) -> None:
    chromium.get(f"{site}start/tutorial/")
    colours = "return [...document.querySelectorAll('.highlight code span')].map(each => getComputedStyle(each).color)"
    assert len(set(chromium.execute_script(colours))) > 3
    button = "return document.querySelector('.highlight [data-clipboard-target]')"
    WebDriverWait(chromium, 20).until(lambda driver: driver.execute_script(button), "there is no copy button")


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("privacy/", "privacy/overview/"),
        ("privacy/budget/#a-sites-own-budget", "privacy/site-policy/#a-sites-own-budget"),
        ("training/codecs/", "training/slow-lines/"),
        ("learners/#loss-and-metrics", "learners/pytorch/#loss-and-metrics"),
    ],
)
def test_old_addresses_redirect(chromium: Chrome, site: str, old: str, new: str) -> None:
    chromium.get(site + old)
    WebDriverWait(chromium, 20).until(lambda driver: driver.current_url == site + new, f"{old} does not lead to {new}")
