"""`spec.initialModel.url` against the usual behaviour of HTTP servers and proxies, on loopback."""

import gzip
import hashlib
import os
import random
import threading
import time
import traceback
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from metisfl.logs import logger
from metisfl.spec.initial_model import InitialModelSpec
from metisfl_controller.transfers import resumed_download
from metisfl_controller.transfers.given_model import EarlierFederation, GivenModelError, open_given_model

CONTENT = random.Random(0).randbytes(10_000)
GZIP = {"body": gzip.compress(CONTENT), "headers": {"Content-Encoding": "gzip"}}
BREAK = {"cut": 1000}


class Handler(BaseHTTPRequestHandler):
    """Gives the server's `answers` in order, and then the content. It is also an HTTP and SOCKS5 proxy for itself."""

    def handle(self):
        if self.rfile.peek(1)[:1] == b"\x05":
            self.rfile.read(3)
            self.wfile.write(b"\x05\x00")
            self.wfile.write(b"\x05\x00" + self.rfile.read(10)[2:])
            self.server.proxied = True
        super().handle()

    def do_GET(self):
        self.server.proxied |= self.path.startswith("http://")
        self.answer(**next(self.server.answers, {}))

    def answer(self, status=200, body=CONTENT, headers=(), cut=None, ranges=True):
        start, headers = int(self.headers.get("Range", "bytes=0-")[6:-1]), dict(headers)
        self.server.starts.append(start)
        if status == 200 and start and ranges:
            headers["Content-Range"] = f"bytes {start}-{len(body) - 1}/{len(body)}"
            status, body = 206, body[start:]
        self.send_response_only(status)
        for name, value in {"Content-Length": len(body), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body[:cut])


@pytest.fixture
def server(monkeypatch):
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.address, server.answers = f"127.0.0.1:{server.server_port}", iter(())
        server.starts, server.delays, server.proxied = [], [], False

        async def sleep(seconds):
            server.delays.append(seconds)

        monkeypatch.setattr(resumed_download, "sleep", sleep)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


@pytest.fixture
def fetch(server, tmp_path):
    url = f"http://{server.address}/model?name=UTF-8''m&Signature=made-up"
    spec = InitialModelSpec.model_validate({"from": "Url", "url": url, "sha256": hashlib.sha256(CONTENT).hexdigest()})

    async def fetch(*answers):
        server.answers = iter(answers)
        (file,) = await open_given_model(spec, None, tmp_path, logger("test"), warn=print)
        with file:
            file.seek(0)
            return file.read()

    return fetch


@pytest.mark.parametrize(
    ("answers", "starts"),
    [
        ([BREAK] * 9, list(range(0, 10_000, 1000))),
        ([BREAK, {"ranges": False}], [0, 1000]),
        ([BREAK, {"status": 302, "headers": {"Location": "/other"}}], [0, 1000, 1000]),
        ([BREAK, {"status": 416}], [0, 1000, 0]),
        ([BREAK, {"status": 206, "headers": {"Content-Range": "bytes 0-9999/10000"}}], [0, 1000, 0]),
        ([GZIP | BREAK, GZIP], [0, 1000]),
        ([GZIP | BREAK], [0, 1000, 0]),
        ([{"headers": {"Content-Encoding": "aws-chunked"}}], [0]),
    ],
)
async def test_a_download_continues_if_it_can_and_otherwise_starts_again(server, fetch, answers, starts):
    assert await fetch(*answers) == CONTENT
    assert server.starts == starts


@pytest.mark.parametrize("status", [408, 429, 503])
async def test_a_temporary_refusal_is_retried_when_the_server_asks(server, fetch, status):
    values = ("7", "soon", formatdate(time.time() + 500, usegmt=True))
    assert await fetch(*({"status": status, "headers": {"Retry-After": value}} for value in values)) == CONTENT
    assert server.delays == [7, 2, pytest.approx(500, abs=100)]


@pytest.mark.parametrize(
    ("answer", "requests", "problem"),
    [
        ({"status": 403}, 1, "status 403"),
        ({"status": 503}, 6, "status 503"),
        ({"status": 429, "headers": {"Retry-After": "86400"}}, 1, "try again in 86400 s"),
        (BREAK | {"ranges": False}, 7, "closed connection"),
        (GZIP | {"body": CONTENT}, 1, "gzip encoding is damaged"),
    ],
)
async def test_a_failed_download_names_the_cause_but_no_signature(server, fetch, caplog, answer, requests, problem):
    caplog.set_level("INFO", "test")
    with pytest.raises(GivenModelError, match=rf"/model\?… cannot be downloaded: .*{problem}") as raised:
        await fetch(*[answer] * 20)
    assert len(server.starts) == requests
    logged = [record.getMessage() for record in caplog.records if record.name == "test"]
    assert "made-up" not in "".join([*logged, *traceback.format_exception(raised.value)])


@pytest.mark.parametrize(
    ("variables", "proxied"),
    [
        ({"http_proxy": "http://{}"}, True),
        ({"HTTP_PROXY": "{}", "NO_PROXY": "fd00::/8"}, True),
        ({"ALL_PROXY": "socks5://{}"}, True),
        ({"all_proxy": "socks4://{}", "no_proxy": "127.0.0.0/8"}, False),
        ({"https_proxy": "http://{}"}, False),
    ],
)
async def test_proxy_variables_apply(server, fetch, monkeypatch, variables, proxied):
    for name, value in variables.items():
        monkeypatch.setenv(name, value.format(server.address))
    assert await fetch() == CONTENT
    assert server.proxied == proxied


async def test_an_unsupported_proxy_is_refused(server, fetch, monkeypatch):
    monkeypatch.setenv("all_proxy", f"socks4://{server.address}")
    with pytest.raises(GivenModelError, match="all_proxy must be a URL with http, https or socks5"):
        await fetch()


async def test_an_earlier_federation_is_reached_without_a_proxy(server, monkeypatch, tmp_path):
    monkeypatch.setenv("http_proxy", server.address)
    spec = InitialModelSpec.model_validate({"from": "Federation", "federation": "earlier"})
    earlier = EarlierFederation(f"http://{server.address}", None)
    (file,) = await open_given_model(spec, earlier, tmp_path, logger("test"), warn=print)
    with file:
        assert not server.proxied
