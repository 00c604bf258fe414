"""Whose run the controller writes to, and the variables of MLflow's client, with servers on loopback."""

from __future__ import annotations

import ssl
import threading
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer

import httpx
import pytest

from metisfl.spec import Federation
from metisfl.spec.tracking import MlflowSpec
from metisfl.tls import authority, pem
from metisfl.tls.names import LearnerIdentity
from metisfl_controller.tracking import mlflow_access
from metisfl_controller.tracking.mlflow import Mlflow
from metisfl_controller.tracking.tracker import Point, TrackingError, write_missing
from tests.support.in_process import federation
from tests.tracking.fake_mlflow import FakeMlflow

SERVER, CLIENT, INSECURE = (
    f"MLFLOW_TRACKING_{each}" for each in ("SERVER_CERT_PATH", "CLIENT_CERT_PATH", "INSECURE_TLS")
)


async def track(environment, url="http://127.0.0.1", uid="ours"):
    tracker = Mlflow(MlflowSpec(url=url), "test", uid, environment)
    try:
        known = await tracker.open(Federation.model_validate(federation(1, 1)).spec, None)
        await write_missing(tracker, [Point(uid, 1, 0.5, 1.0)], known)
    finally:
        await tracker.close()


class Unfiltered(FakeMlflow):
    """Ignores the filter of a search, as GitLab does, and returns one run on each page."""

    stuck = False

    def _answer(self, path, asked):
        if path != "runs/search":
            return super()._answer(path, asked)
        at = 0 if self.stuck else int(asked.get("page_token", 0))
        token = str(at + 1) if at + 1 < len(self.runs) else None
        return httpx.Response(200, json={"runs": self.runs[at : at + 1], "next_page_token": token})


async def test_a_server_that_ignores_the_filter_gets_one_run_for_each_federation(monkeypatch):
    server = Unfiltered()
    monkeypatch.setattr(mlflow_access, "ProxyTransport", lambda *_: server)
    for uid in ("theirs", "ours", "ours", "theirs"):
        await track({}, uid=uid)
    assert [[each["key"] for each in run["data"]["metrics"]] for run in server.runs] == [["theirs"], ["ours"]]
    server.stuck = True
    with pytest.raises(TrackingError, match="the same page"):
        await track({})


@pytest.fixture
def https(tmp_path):
    """A server that requires a client certificate, and refuses every request. Yields its URL and the headers it got."""
    now, day, seen = datetime.now(UTC), timedelta(days=1), []
    root = authority.make_root("uid", day, now)
    (tmp_path / "root.pem").write_bytes(pem.certificates_pem([root.certificate]))
    key = authority.new_key()
    for name, certificate in {
        "server": authority.issue_server(root, "uid", key.public_key(), day, now, ["localhost"]),
        "client": authority.issue_client(root, LearnerIdentity("uid", "site", 0), key.public_key(), day, now),
    }.items():
        (tmp_path / f"{name}.pem").write_bytes(pem.certificates_pem([certificate]) + pem.key_pem(key))

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            seen.append(self.headers)
            self.send_error(503)

    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=tmp_path / "root.pem")
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_cert_chain(tmp_path / "server.pem")
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"https://localhost:{server.server_port}", seen
        server.shutdown()


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({SERVER: "root.pem", CLIENT: "client.pem"}, "answered 503"),
        ({INSECURE: "True", CLIENT: "client.pem"}, "answered 503"),
        ({INSECURE: "false", CLIENT: "client.pem"}, "CERTIFICATE_VERIFY_FAILED"),
        ({SERVER: "root.pem"}, "cannot be reached"),
        ({SERVER: "absent.pem"}, SERVER),
        ({CLIENT: "root.pem"}, CLIENT),
        ({SERVER: "root.pem", INSECURE: "1"}, "contradict"),
        ({INSECURE: "maybe"}, f"{INSECURE} must be true or false"),
        ({"MLFLOW_TRACKING_AUTH": "kubernetes"}, "MLFLOW_TRACKING_AUTH is not supported"),
        ({"MLFLOW_TRACKING_AWS_SIGV4": "true"}, "MLFLOW_TRACKING_AWS_SIGV4 is not supported"),
        ({"MLFLOW_WORKSPACE": "two\nlines"}, "MLFLOW_WORKSPACE must be one line"),
        ({"MLFLOW_TRACKING_TOKEN": "sésame"}, "MLFLOW_TRACKING_TOKEN must be one line"),
    ],
)
async def test_each_variable_is_honoured_or_refused_by_name(https, tmp_path, monkeypatch, variables, message):
    url, seen = https
    monkeypatch.chdir(tmp_path)
    with pytest.raises(TrackingError, match=message):
        await track({"MLFLOW_WORKSPACE": "oncology\n", "MLFLOW_TRACKING_TOKEN": "secret"} | variables, url)
    sent = [(each["X-MLFLOW-WORKSPACE"], each["Authorization"]) for each in seen]
    assert sent == ([("oncology", "Bearer secret")] if "503" in message else [])
