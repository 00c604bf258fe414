"""The page of `metisfl ui` in a real browser, with an API server that answers as Kubernetes does."""

import json
import threading
from collections.abc import Iterator

import pytest

from metisfl.api import FederationState
from metisfl.api.changes import ChangesDocument, head, summaries
from metisfl_driver.cluster.access import Cluster
from metisfl_driver.cluster.connection.building import Connector
from metisfl_driver.cluster.connection.kubeconfig import Context, Server, User
from metisfl_driver.cluster.page_server import PageServer
from tests.browser.conftest import Browser
from tests.support.cluster_answers import OBJECT, PROXY, SERVING, answer, federation
from tests.support.local_samples import record
from tests.support.scripted_api_server import ApiServer, status

SUSPENDED = ("Suspended", "True", "Suspended", "spec.suspend is true")


@pytest.fixture
def cluster() -> Iterator[ApiServer]:
    server = ApiServer()
    thread = threading.Thread(target=server.http.serve_forever, args=(0.05,), daemon=True)
    thread.start()
    yield server
    server.http.shutdown()
    server.http.server_close()
    thread.join()


@pytest.fixture
def pages(cluster: ApiServer) -> Iterator[PageServer]:
    connector = Connector(lambda: Context("here", "lab", Server(server=cluster.url), User()))
    with PageServer(Cluster(connector, "here", "lab"), "digits", 0) as found:
        thread = threading.Thread(target=found.serve_forever, args=(0.05,), daemon=True)
        thread.start()
        yield found
        found.shutdown()
        thread.join()


def test_a_federation_is_followed_suspended_and_resumed(
    cluster: ApiServer, pages: PageServer, browser: Browser
) -> None:
    made, ends = record(3, FederationState.TRAINING), threading.Event()
    changes = ChangesDocument(
        actions=[], federation=head(made.document), learners=made.document.learners, rounds=summaries(made.rounds)
    )

    def events() -> Iterator[bytes]:
        yield f"id: 1.3.0\ndata: {changes.model_dump_json(by_alias=True, exclude_none=True)}\n\n".encode()
        ends.wait(60)

    cluster.answers[OBJECT] = answer(federation(SERVING))
    cluster.answers[f"{PROXY}/events"] = (200, {}, events())
    browser.complaints()
    browser.show(pages.address)
    browser.until(lambda: browser.text("#reached") == "3 of 20 rounds", "the rounds")
    browser.until(lambda: browser.text("#actions") == "Pause", "the button")
    browser.run("document.querySelector('#actions button').click()")
    browser.until(lambda: cluster.patched, "the change")
    cluster.answers[OBJECT] = answer(federation(SUSPENDED, suspend=True))
    ends.set()
    browser.until(lambda: browser.text("#state") == "Suspended", "the state")
    assert browser.text("#reached") == "3 of 20 rounds", "what is known stays"
    browser.until(lambda: browser.text("#actions") == "Resume", "the other button")
    browser.run("document.querySelector('#actions button').click()")
    browser.until(lambda: len(cluster.patched) == 2, "the change back")
    assert [json.loads(body)["spec"]["suspend"] for _, body in cluster.patched] == [True, False]
    assert browser.complaints() == []


def test_a_user_without_the_right_to_suspend_is_told_so(
    cluster: ApiServer, pages: PageServer, browser: Browser
) -> None:
    more = threading.Event()

    def events() -> Iterator[bytes]:
        for count in (3, 4):
            changes = ChangesDocument(federation=head(record(count, FederationState.TRAINING).document))
            yield f"id: 1.{count}.0\ndata: {changes.model_dump_json(by_alias=True, exclude_none=True)}\n\n".encode()
            more.wait(60)

    cluster.answers[OBJECT] = answer(federation(SERVING))
    cluster.answers[f"{PROXY}/events"] = (200, {}, events())
    cluster.refused[OBJECT] = status(403, "user 'guest' cannot patch federations")
    browser.show(pages.address)
    browser.until(lambda: browser.text("#actions") == "Pause", "the button")
    browser.run("document.querySelector('#actions button').click()")
    browser.until(lambda: "user 'guest' cannot patch federations" in browser.text("#notice"), "the reason")
    more.set()
    browser.until(lambda: browser.text("#reached") == "4 of 20 rounds", "the next event")
    assert "user 'guest' cannot patch federations" in browser.text("#notice"), "it stays"
    browser.complaints()
