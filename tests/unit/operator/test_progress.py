"""Asking a controller, over real HTTP, that may answer anything."""

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import httpx
import pytest

from metisfl.api import FederationDocument, FederationState
from metisfl.api.access import TOKEN_HEADER
from metisfl.api.transport import ControllerApiError
from metisfl_operator.controller_api import HttpControllerApi

DOCUMENT = FederationDocument(name="demo", uid="u", incarnation=1, state=FederationState.TRAINING, max_rounds=3)


@contextmanager
def serving(status: int, body: bytes) -> Iterator[HttpControllerApi]:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(status if self.path == "/v1/federation" else 404)
            self.end_headers()
            self.wfile.write(body)

        def do_PUT(self) -> None:
            message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            right = self.path == "/v1/instances" and self.headers[TOKEN_HEADER] == "secret" and message == {"a-0": "u"}
            self.send_response(status if right else 404)
            self.end_headers()

        def log_message(self, *_: Any) -> None:
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    try:
        with httpx.Client(timeout=30, trust_env=False) as client:
            yield HttpControllerApi(client, server.server_port)
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def test_the_status_document_is_parsed() -> None:
    with serving(200, DOCUMENT.model_dump_json(by_alias=True).encode()) as progress:
        assert progress.read("127.0.0.1", None) == DOCUMENT


@pytest.mark.parametrize(
    ("status", "body", "words"),
    [
        (503, b"starting", "503"),
        (200, b"<html>", "not the expected document"),
        (200, b"{}", "not the expected document"),
        (200, b"\xff\xfe", "not the expected document"),
    ],
    ids=["busy", "html", "empty", "bytes"],
)
def test_an_unexpected_response_is_an_error_that_names_the_cause(status: int, body: bytes, words: str) -> None:
    with serving(status, body) as progress, pytest.raises(ControllerApiError, match=words):
        progress.read("127.0.0.1", None)


def test_a_refused_connection_is_an_error_that_names_the_address(unused_tcp_port_factory: Callable[[], int]) -> None:
    with (
        httpx.Client(timeout=30, trust_env=False) as client,
        pytest.raises(ControllerApiError, match=r"http://127\.0\.0\.1"),
    ):
        HttpControllerApi(client, unused_tcp_port_factory()).read("127.0.0.1", None)


def test_pods_are_announced_with_the_token() -> None:
    with serving(204, b"") as progress:
        progress.announce("127.0.0.1", "secret", {"a-0": "u"})
        with pytest.raises(ControllerApiError, match="404"):
            progress.announce("127.0.0.1", "other", {"a-0": "u"})
