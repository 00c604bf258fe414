"""`metisfl ui`: the web page of a federation in a cluster, against an API server that answers as Kubernetes does."""

import json
import threading
from collections.abc import Callable, Iterator
from typing import Any

import httpx
import pytest
from click.testing import Result

from metisfl_driver.cluster.access import connect
from metisfl_driver.cluster.page_server import PageServer
from tests.support.cluster_answers import OBJECT, PROXY, SERVING, answer, federation
from tests.support.scripted_api_server import ApiServer

SUSPENDED = ("Suspended", "True", "Suspended", "spec.suspend is true")
ENDED = ("Complete", "True", "MaxRoundsReached", "10 rounds are committed")


@pytest.fixture
def pages(server: ApiServer, metisfl: Callable[..., Result]) -> Iterator[PageServer]:
    """Served with the kubeconfig that leads to `server`."""
    with PageServer(connect(None, None), "digits", 0) as found:
        thread = threading.Thread(target=found.serve_forever, args=(0.05,), daemon=True)
        thread.start()
        yield found
        found.shutdown()
        thread.join()


@pytest.fixture
def client(pages: PageServer) -> Iterator[httpx.Client]:
    """As the page asks, with the token in the address."""
    address = httpx.URL(pages.address)
    token = address.fragment.removeprefix("token=")
    with httpx.Client(base_url=address.copy_with(fragment=None), headers={"X-Metisfl-Token": token}) as found:
        yield found


def changes(client: httpx.Client, count: int, **headers: str) -> list[dict[str, Any]]:
    """The data of the first events."""
    found: list[dict[str, Any]] = []
    with client.stream("GET", "/v1/events", headers=headers) as response:
        assert response.status_code == 200
        for line in response.iter_lines():
            if line.startswith("data: "):
                found.append(json.loads(line.removeprefix("data: ")))
            if len(found) == count:
                break
    return found


def test_the_controllers_events_arrive_with_what_can_be_done_here(server: ApiServer, client: httpx.Client) -> None:
    server.answers[OBJECT] = answer(federation(SERVING))
    parts = [
        b'id: 1.0.0\ndata: {"actions": [], "models": []}\n\n: still here\n\nid: 1.1.0\nda',
        b'ta: {"models": [1]}\n\n',
    ]
    server.answers[f"{PROXY}/events"] = (200, {}, iter(parts))
    first, second = changes(client, 2, **{"Last-Event-ID": "1.0.0"})
    assert first == {"actions": ["pause"], "absent": "", "models": []}
    assert second["models"] == [1]
    assert server.headers[server.asked.index(f"{PROXY}/events")]["Last-Event-ID"] == "1.0.0"


def test_without_a_controller_the_page_says_why(server: ApiServer, client: httpx.Client) -> None:
    server.answers[OBJECT] = answer(federation(SUSPENDED, suspend=True))
    (first,) = changes(client, 1)
    assert first["absent"] == "Suspended: spec.suspend is true"
    assert first["actions"] == ["resume"]
    assert first["settings"]["name"] == "digits"
    server.answers[OBJECT] = answer(federation(ENDED))
    assert changes(client, 1)[0]["actions"] == []


def test_the_page_of_older_pods_names_the_step(server: ApiServer, client: httpx.Client) -> None:
    server.answers[OBJECT] = answer(federation(SERVING, ("Progressing", "False", "UpgradeNeeded", "annotate it")))
    assert changes(client, 1)[0]["absent"] == "annotate it"


def test_pausing_suspends_the_federation_with_the_users_rights(server: ApiServer, client: httpx.Client) -> None:
    server.answers[OBJECT] = answer(federation(SERVING))
    assert client.post("/v1/pause").status_code == 200
    assert [(path, json.loads(body)) for path, body in server.patched] == [(OBJECT, {"spec": {"suspend": True}})]
    del server.answers[OBJECT]
    refused = client.post("/v1/resume")
    assert refused.status_code == 502
    assert "MetisFL is not installed" in refused.json()["detail"]


def test_models_can_be_downloaded(server: ApiServer, client: httpx.Client) -> None:
    server.answers[OBJECT] = answer(federation(SERVING))
    server.answers[f"{PROXY}/models/3"] = (200, {"Content-Disposition": 'attachment; filename="m"'}, b"tensors")
    found = client.get("/v1/models/3")
    assert (found.content, found.headers["Content-Disposition"]) == (b"tensors", 'attachment; filename="m"')


def test_only_the_page_itself_is_open(client: httpx.Client) -> None:
    bare = httpx.get(client.base_url)
    assert bare.text.startswith("<!doctype html>")
    assert "default-src 'none'" in bare.headers["Content-Security-Policy"]
    for path in ("v1/events", "v1/models/3"):
        assert httpx.get(client.base_url.join(path)).status_code == 401
    assert httpx.post(client.base_url.join("v1/pause")).status_code == 401
    for name, value in (("Origin", "http://elsewhere.example"), ("Host", "elsewhere.example")):
        assert client.post("/v1/pause", headers={name: value}).status_code == 403
    assert client.get("/v1/audit").status_code == 404


def test_a_federation_that_is_not_there_is_said_at_once(metisfl: Callable[..., Result]) -> None:
    result = metisfl("ui", "digits")
    assert result.exit_code == 1
    assert "MetisFL is not installed" in result.output
