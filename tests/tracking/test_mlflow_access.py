"""Whose run the controller writes to, and the variables of MLflow's client, with servers on loopback."""

import os
import ssl
import subprocess
import sys
import threading
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from unittest import mock

import pytest

from metisfl.spec import Federation
from metisfl.spec.tracking import MlflowSpec
from metisfl.tls import authority, pem
from metisfl.tls.names import LearnerIdentity
from metisfl_controller.tracking.tracker import Point, TrackingError, write_missing
from metisfl_controller.tracking.trackers import tracker_of
from tests.support.in_process import federation
from tests.support.waiting import HANG_SECONDS
from tests.tracking.fake_mlflow import FakeMlflow, response

SERVER, CLIENT, INSECURE = (
    f"MLFLOW_TRACKING_{each}" for each in ("SERVER_CERT_PATH", "CLIENT_CERT_PATH", "INSECURE_TLS")
)


def track(variables, url="http://127.0.0.1", uid="ours"):
    with mock.patch.dict(os.environ, variables):
        tracker = tracker_of(MlflowSpec(url=url), "test", uid, Path())
        known = tracker.open(Federation.model_validate(federation(1, 1)).spec, None)
        write_missing(tracker, [Point(uid, 1, 0.5, 1.0)], known)


class Unfiltered(FakeMlflow):
    """Ignores the filter of a search, as GitLab does, and returns one run on each page."""

    def _answer(self, path, asked):
        if path != "runs/search":
            return super()._answer(path, asked)
        at = int(asked.get("page_token", 0))
        token = str(at + 1) if at + 1 < len(self.runs) else None
        return response(200, {"runs": self.runs[at : at + 1], "next_page_token": token})


def test_a_server_that_ignores_the_filter_gets_one_run_for_each_federation(monkeypatch):
    server = Unfiltered()
    monkeypatch.setattr("requests.Session.get_adapter", lambda *_, **__: server)
    for uid in ("theirs", "ours", "ours", "theirs"):
        track({}, uid=uid)
    assert [[each["key"] for each in run["data"]["metrics"]] for run in server.runs] == [["theirs"], ["ours"]]


@pytest.fixture
def https(tmp_path, monkeypatch):
    """A server that requires a client certificate, and refuses every request. Yields its URL and the headers it got."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("REQUESTS_CA_BUNDLE", raising=False)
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
        ({SERVER: "root.pem", CLIENT: "client.pem"}, "code 503"),
        ({"SSL_CERT_FILE": "root.pem", CLIENT: "client.pem"}, "code 503"),
        ({CLIENT: "client.pem"}, "cannot be reached: .*CERTIFICATE_VERIFY_FAILED"),
        ({SERVER: "absent.pem"}, "absent.pem"),
        ({SERVER: "root.pem", INSECURE: "1"}, INSECURE),
        ({INSECURE: "maybe"}, INSECURE),
        ({"MLFLOW_TRACKING_AWS_SIGV4": "true"}, "requests_auth_aws_sigv4"),
        ({"MLFLOW_TRACKING_TOKEN": "secret\nsecret"}, "MLFLOW_TRACKING_TOKEN must be one line"),
    ],
)
def test_a_request_is_sent_once_with_the_variables_or_fails_in_one_line(https, variables, message):
    url, seen = https
    with pytest.raises(TrackingError, match=message) as raised:
        track({"MLFLOW_TRACKING_TOKEN": "secret\n"} | variables, url)
    assert [each["Authorization"] for each in seen] == (["Bearer secret"] if "503" in message else [])
    assert "secret" not in str(raised.value)
    assert "\n" not in str(raised.value)


def test_the_login_of_mlflows_credentials_file_is_used(https, tmp_path):
    url, seen = https
    (tmp_path / ".mlflow").mkdir()
    (tmp_path / ".mlflow/credentials").write_text("[mlflow]\nmlflow_tracking_username=a\nmlflow_tracking_password=b")
    with pytest.raises(TrackingError, match="code 503"):
        track({SERVER: "root.pem", CLIENT: "client.pem"}, url)
    assert [each["Authorization"] for each in seen] == ["Basic YTpi"]


def test_a_controller_imports_no_tracker_unless_the_spec_names_one():
    code = "import sys, metisfl_controller.service; assert not {'mlflow', 'tensorboard'} & sys.modules.keys()"
    subprocess.run([sys.executable, "-c", code], check=True, timeout=HANG_SECONDS)
