"""Inboxes behind web servers, and on S3 with a key that may only get and put objects."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from metisfl_site.offers import OfferError
from metisfl_site.offers.format.inbox import Inbox, checksum
from tests.unit.offers.staged import SITE

pytestmark = pytest.mark.extended


class Store(BaseHTTPRequestHandler):
    def answer(self, status, body=b""):
        self.send_response(status)
        for header in (("Content-Length", len(body)), ("ETag", '"1"'), ("Last-Modified", self.date_time_string())):
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        found = self.server.objects.get(self.path) if self.server.may_get else None
        self.answer(403 if found is None else 200, found or b"")

    def do_PUT(self):
        content = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers["If-None-Match"] == "*" and self.path in self.server.objects:
            return self.answer(412)
        self.server.objects[self.path] = content
        return self.answer(200)

    def log_message(self, *_):
        pass


@pytest.fixture
def store(monkeypatch):
    with ThreadingHTTPServer(("127.0.0.1", 0), Store) as server:
        server.objects, server.may_get, server.url = {}, True, f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        for name in [name for name in os.environ if name.lower().endswith("_proxy") or name.startswith("AWS_")]:
            monkeypatch.delenv(name)
        for name, value in {"ENDPOINT_URL": server.url, "ACCESS_KEY_ID": "a", "SECRET_ACCESS_KEY": "b"}.items():
            monkeypatch.setenv(f"AWS_{name}", value)
        yield server
        server.shutdown()


def test_offers_need_no_right_to_list_the_bucket(store):
    inbox = Inbox("s3://files/consortium", "a")
    inbox.put("one.00000001", b"1")
    inbox.put("one.00000002", b"2")
    expected = {"one.00000001": checksum(b"1"), "one.00000002": checksum(b"2")}
    assert Inbox(f"{store.url}/files/consortium", "a").index() == expected
    store.may_get, before = False, dict(store.objects)
    with pytest.raises(OfferError, match="s3:GetObject"):
        inbox.put("two.00000003", b"3")
    assert store.objects == before


def test_an_address_is_requested_as_it_is_written(store):
    store.objects["/lab%2Foffers/a/index?token=x%2By"] = f"one {'0' * 64}\n".encode()
    assert list(Inbox(f"{store.url}/lab%2Foffers/?token=x%2By", "a").index()) == ["one"]


def test_an_inbox_that_has_moved_does_not_look_empty(staged):
    stage = staged()
    stage.receive("one")
    (stage.root / "inbox" / SITE).rename(stage.root / "elsewhere")
    assert f"{SITE}/index is not found" in stage.command("list")


def test_commands_take_turns_in_a_folder(tmp_path):
    inbox, studies = Inbox(str(tmp_path), "a"), [f"study-{number}.00000001" for number in range(8)]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda study: inbox.put(study, study.encode()), studies))
    assert all(inbox.has(study, study.encode()) for study in studies)


def test_an_offer_is_stored_once_beside_the_index_that_sites_look_for(tmp_path):
    Inbox(str(tmp_path), "a").put("one.00000001", b"1")
    files = {file.name: file.read_text() for file in (tmp_path / "a").iterdir()}
    assert files == {"index": "", "studies": f"one.00000001 {checksum(b'1')}\n", "one.00000001.offer": "1"}


def test_a_stored_inbox_keeps_its_offers_and_does_not_list_a_replaced_one(tmp_path):
    (site := tmp_path / "a").mkdir()
    # Release 0.3.0 has offered `one` and `two`, and 0.10.0 has offered `three`.
    (site / "index").write_text(f"one {checksum(b'1')}\ntwo {checksum(b'2')}\nthree {checksum(b'3')}\n")
    (site / "studies").write_text(f"three.00000003 {checksum(b'3')}\n")
    inbox = Inbox(str(tmp_path), "a")
    assert list(inbox.index()) == ["one", "two", "three.00000003"]
    inbox.put("three.00000003", b"withdrawn")
    inbox.put("two.00000002", b"renewed")
    expected = {"one": b"1", "three.00000003": b"withdrawn", "two.00000002": b"renewed"}
    assert inbox.index() == {study: checksum(content) for study, content in expected.items()}


@pytest.mark.parametrize("options", [[], ["--withdraw"]])
def test_the_coordinator_reads_that_another_command_has_overwritten_an_entry(staged, monkeypatch, options):
    stage, put = staged(), Inbox.put
    stage.receive("one")
    before = (file := stage.root / "inbox" / SITE / "studies").read_bytes()
    monkeypatch.setattr(Inbox, "put", lambda *arguments: put(*arguments) or file.write_bytes(before))
    printed = stage.metisfl("offer", stage.root / "one", *stage.where(), *options, status=1)
    assert f"for {SITE}; run this one again" in printed
