"""A real browser, and what it was asked for."""

import json
import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from selenium.webdriver import Chrome
from selenium.webdriver.chrome.options import Options
from selenium.webdriver.chrome.service import Service

from tests.support.waiting import eventually

CHROMIUM = shutil.which("chromium") or shutil.which("google-chrome")
DRIVER = shutil.which("chromedriver")


_TEXT = "const e = document.querySelector(arguments[0]); return e?.checkVisibility() ? e.innerText : ''"


class Browser:
    """Chromium with the log of everything it asks for."""

    def __init__(self) -> None:
        options = Options()
        for argument in ("--headless=new", "--no-sandbox", "--disable-gpu", "--disable-background-networking"):
            options.add_argument(argument)
        options.binary_location = str(CHROMIUM)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
        self.driver = Chrome(options=options, service=Service(DRIVER))

    def show(self, page: Path | str, width: int = 1200, scheme: str = "light") -> None:
        """Open a page on a screen of this width."""
        metrics = {"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": width < 500}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})
        # Otherwise another fragment of the same address would not load it.
        self.driver.get("about:blank")
        self.driver.get(page.as_uri() if isinstance(page, Path) else page)

    def run(self, script: str, *arguments: Any) -> Any:
        """What a script in the page returns."""
        return self.driver.execute_script(script, *arguments)

    def text(self, selector: str) -> str:
        """The visible text of an element; empty if there is none."""
        return str(self.run(_TEXT, selector))

    def until(self, condition: Callable[[], Any], what: str, seconds: float = 20.0) -> Any:
        """The first true value of `condition`."""
        return eventually(condition, what, seconds, state=lambda: f"the page says: {self.text('body')[:2000]}")

    def requested(self) -> list[str]:
        """Every address asked for since the last call."""
        messages = [json.loads(entry["message"])["message"] for entry in self.driver.get_log("performance")]
        return [m["params"]["request"]["url"] for m in messages if m["method"] == "Network.requestWillBeSent"]

    def complaints(self) -> list[str]:
        """What the browser's console holds since the last call."""
        return [entry["message"] for entry in self.driver.get_log("browser")]


@pytest.fixture(scope="session")
def browser() -> Iterator[Browser]:
    if CHROMIUM is None or DRIVER is None:
        missing = "no chromium and chromedriver on PATH (Debian: chromium, chromium-driver)"
        pytest.fail(missing) if os.environ.get("METISFL_REQUIRE_BROWSER") else pytest.skip(missing)
    found = Browser()
    yield found
    found.driver.quit()
