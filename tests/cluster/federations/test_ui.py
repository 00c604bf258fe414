"""`metisfl ui` with a real API server, which has to pass on events as they come."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from metisfl.api.access import token_headers

SECONDS = 120
"""For a pod to come or go."""


class Page:
    """What the page's script asks for."""

    def __init__(self, address: str) -> None:
        parts = urlsplit(address)
        self._host = parts.netloc
        self._headers = token_headers(parts.fragment.removeprefix("token="))

    def ask(self, method: str, path: str) -> HTTPResponse:
        connection = HTTPConnection(self._host, timeout=SECONDS)
        connection.request(method, path, headers=self._headers)
        return connection.getresponse()

    def changes(self) -> Iterator[dict[str, Any]]:
        """The data of events, as they come."""
        for line in self.ask("GET", "/v1/events"):
            if line.startswith(b"data: "):
                yield json.loads(line.removeprefix(b"data: "))


@pytest.fixture
def page(
    lab: Any, kubeconfig: Path, run: Callable[[dict[str, Any]], str], example: Any, tiny_learner: Any
) -> Iterator[tuple[Page, str]]:
    """The page of a federation that would train for long."""
    name = run(example("digits", "watched", learner=tiny_learner(seconds=1), termination={"maxRounds": 5000}))
    command = [sys.executable, "-m", "metisfl", "ui", name, "-n", lab.namespace]
    environment = {**os.environ, "KUBECONFIG": str(kubeconfig)}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        try:
            yield Page(process.stdout.readline().split()[-1]), name
        finally:
            process.terminate()


def reach(changes: Iterator[dict[str, Any]], rounds: int) -> int:
    """Follow until so many rounds are committed; returns their number."""
    for each in changes:
        committed: int = each.get("federation", {}).get("committedRounds", 0)
        if committed >= rounds:
            return committed
    pytest.fail("the events ended")


def test_a_federation_is_followed_suspended_and_resumed(lab: Any, page: tuple[Page, str]) -> None:
    shown, name = page
    changes = shown.changes()
    reached = reach(changes, reach(changes, 1) + 2)
    assert shown.ask("POST", "/v1/pause").status == 200
    assert lab.federation(name)["spec"]["suspend"] is True
    assert next(each for each in changes if each.get("absent", "").startswith("Suspended"))["actions"] == ["resume"]
    assert shown.ask("POST", "/v1/resume").status == 200
    assert lab.federation(name)["spec"]["suspend"] is False
    reach(changes, reached + 1)
