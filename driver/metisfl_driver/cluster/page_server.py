"""Serves the web page of a federation in a cluster on this machine, with the permissions of the user."""

import json
import re
import secrets
from collections.abc import Iterable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import urlsplit

from metisfl.api.access import TOKEN_HEADER, page_address, why_foreign
from metisfl.api.changes import EVENT_HEADERS
from metisfl.host.downloads import SHA256_HEADER
from metisfl_driver.cluster.access import Cluster, ClusterError
from metisfl_driver.cluster.controller import open_model
from metisfl_driver.cluster.live_view import LiveView
from metisfl_reports.page import headers, live_page

_MODEL = re.compile(r"/v1/models/([0-9]{1,15})")
_ACTIONS = {"/v1/pause": True, "/v1/resume": False}
"""The value of `spec.suspend` that each path sets."""


class PageServer(ThreadingHTTPServer):
    """Listens on 127.0.0.1 at `port`, or at a free one if that is 0. Raises OSError if the port is taken."""

    daemon_threads = True

    def __init__(self, cluster: Cluster, name: str, port: int) -> None:
        super().__init__(("127.0.0.1", port), _Handler)
        self.cluster = cluster
        self.name = name
        self.view = LiveView(cluster, name)
        self.token = secrets.token_urlsafe(32)

    @property
    def address(self) -> str:
        """Address of the page, with the token that its requests need."""
        return page_address(f"127.0.0.1:{self.server_address[1]}", self.token)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignores errors of connections that a closed page has broken."""


class _Handler(BaseHTTPRequestHandler):
    server: PageServer

    def do_GET(self) -> None:
        path = urlsplit(self.path).path
        if path == "/":
            self._answer(200, {"Content-Type": "text/html; charset=utf-8", **headers()}, [live_page().encode()])
        elif self._admitted():
            if path == "/v1/events":
                stream = self.server.view.events(self.headers.get("Last-Event-ID", ""))
                self._answer(200, {"Content-Type": "text/event-stream", **EVENT_HEADERS}, map(str.encode, stream))
            elif match := _MODEL.fullmatch(path):
                self._send_model(int(match[1]))
            else:
                self._refuse(404, "there is nothing here")

    def do_POST(self) -> None:
        """Pause or resume the federation, by setting `spec.suspend`."""
        suspended = _ACTIONS.get(urlsplit(self.path).path)
        if not self._admitted():
            return
        if suspended is None:
            self._refuse(404, "there is nothing here")
            return
        try:
            self.server.view.suspend(suspended)
        except ClusterError as error:
            self._refuse(502, str(error))
        else:
            self._answer(200, {"Content-Type": "application/json"}, [b"{}"])

    def _send_model(self, version: int) -> None:
        try:
            stream = open_model(self.server.cluster, self.server.name, version)
        except ClusterError as error:
            self._refuse(502, str(error))
            return
        with stream, suppress(ClusterError):
            forwarded_headers = ("Content-Type", "Content-Length", "Content-Disposition", SHA256_HEADER)
            fields = {name: stream.headers[name] for name in forwarded_headers if name in stream.headers}
            self._answer(200, fields, stream.chunks())

    def _admitted(self) -> bool:
        """Whether the request has the token and comes from the page. If not, an error has been sent."""
        fields = {name.lower(): value for name, value in self.headers.items()}
        if refusal := why_foreign(fields):
            self._refuse(403, refusal)
            return False
        token = self.headers.get(TOKEN_HEADER, "")
        if not secrets.compare_digest(token.encode(), self.server.token.encode()):
            self._refuse(401, "a token is needed: it is in the address that `metisfl ui` has printed")
            return False
        return True

    def _refuse(self, status: int, detail: str) -> None:
        self._answer(status, {"Content-Type": "application/json"}, [json.dumps({"detail": detail}).encode()])

    def _answer(self, status: int, fields: dict[str, str], parts: Iterable[bytes]) -> None:
        """Send a response. The connection is closed after the last part, which marks its end."""
        self.send_response(status)
        for name, value in ({"Cache-Control": "no-store"} | fields).items():
            self.send_header(name, value)
        self.end_headers()
        for part in parts:
            self.wfile.write(part)

    def log_message(self, format: str, *args: Any) -> None:
        """Requests are not logged."""
