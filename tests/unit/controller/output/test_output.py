"""Deliveries on their own: what is carried where, and what becomes of failures."""

import asyncio
import json
import logging
import sqlite3
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from prometheus_client import CollectorRegistry

from metisfl.backoff import Backoff
from metisfl.logs import ContextLogger, logger
from metisfl.spec import parse_federation
from metisfl.spec.output import OutputSpec, OutputVersions
from metisfl_controller.metrics import ControllerMetrics
from metisfl_controller.output import delivery as module
from metisfl_controller.output.delivery import Delivery, open_destination, wanted
from metisfl_controller.output.destination import DestinationError, ExistsError, ForbiddenError
from metisfl_controller.output.lineage import delivered_by, lineage, spec_digest
from metisfl_controller.output.object_store import ObjectStore
from metisfl_controller.state.records import Outcome, StoredVersion
from tests.support.waiting import until

WAIT_SECONDS = 30
UID = "0123456789abcdef"
ENDED = Outcome("Complete", "MaxRoundsReached", "done", 9.0, 2)


def federation(**output: Any) -> Any:
    document = {
        "apiVersion": "metisfl.dev/v1alpha1",
        "kind": "Federation",
        "metadata": {"name": "demo"},
        "spec": {"learner": {"entrypoint": "m:C"}, "learnerGroups": [{"name": "a"}]},
    }
    if output:
        document["spec"]["output"] = output
    return parse_federation(document)


def version(number: int, stored: bool = True) -> StoredVersion:
    return StoredVersion(number, f"{number:064x}", 3, float(number), stored)


class CommittedState:
    """Committed versions as files of a folder. It also stands for the store, and for each part of the state."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.outcome: Outcome | None = None
        self.best = self.published_version = None
        self.version_metrics: dict[int, Any] = {}
        self.store_thread = self.checkpoints = self.results = self.evaluations = self.membership = self.warnings = self
        self.history = self
        self.named_models = lambda version: {}
        self.privacy = SimpleNamespace(epsilons=dict)
        self.code: list[Any] = []
        self.unknown_privacy = ""
        self._versions: list[StoredVersion] = []

    @property
    def result(self) -> StoredVersion | None:
        last = self.outcome and self.outcome.published_version
        return None if last is None else version(last)

    def models_of(self, stored: StoredVersion) -> dict[str, StoredVersion]:
        return {stored.name: stored}

    def commit(self, number: int) -> None:
        self._versions.append(version(number))
        self.path(self._versions[-1]).write_bytes(f"v{number}".encode())

    def versions(self) -> list[StoredVersion]:
        return list(self._versions)

    def stored(self) -> list[StoredVersion]:
        return [version for version in self._versions if version.stored]

    def rounds(self) -> list[Any]:
        return []

    sources = rounds

    def path(self, stored: StoredVersion) -> Path:
        return self.folder / stored.file

    published = path

    async def run(self, call: Callable[[Any], Any]) -> Any:
        return call(self)

    read = run


class Shelf:
    """A destination in memory; `broken` says whether it fails, `readable` whether anything may be read."""

    def __init__(self) -> None:
        self.readable = True
        self.objects: dict[str, bytes] = {}
        self.order: list[str] = []
        self.attempts = 0
        self.broken = False

    async def read(self, name: str) -> bytes | None:
        if self.broken:
            raise DestinationError("out of order")
        if not self.readable:
            raise ForbiddenError("403")
        return self.objects.get(name)

    async def create(self, name: str, content: bytes) -> None:
        if name in self.objects:
            raise ExistsError("412")
        await self.write(name, content)

    async def write(self, name: str, content: Path | bytes) -> None:
        self.attempts += 1
        if self.broken:
            raise DestinationError("out of order")
        self.objects[name] = await asyncio.to_thread(content.read_bytes) if isinstance(content, Path) else content
        self.order.append(name)


@pytest.fixture
def log() -> ContextLogger:
    logging.getLogger("test.output").setLevel(logging.CRITICAL)
    return logger("test.output")


@pytest.fixture
def committed(tmp_path: Path) -> CommittedState:
    return CommittedState(tmp_path)


@pytest.fixture
def deliver(committed: CommittedState, log: ContextLogger, monkeypatch: pytest.MonkeyPatch) -> Callable[..., Delivery]:
    monkeypatch.setattr(module, "BACKOFF", Backoff(0.01, 60.0))

    def made(shelf: Shelf, versions: str = "All") -> Delivery:
        found = federation(url="s3://bucket/x", versions=versions)
        return delivery_of(lambda: found, committed, lambda url, folder: shelf, log)

    return made


def delivery_of(
    current: Callable[[], Any], committed: CommittedState, open_: Callable[[str, str], Any], log: ContextLogger
) -> Delivery:
    metrics = ControllerMetrics(CollectorRegistry(), "demo", logger("test"))
    return Delivery(current, UID, committed, open_, metrics, log)  # type: ignore[arg-type]


class Edited:
    """A federation whose output is edited while it runs; each URL leads to a shelf of its own."""

    def __init__(self, committed: CommittedState, log: ContextLogger) -> None:
        self.shelves = {"s3://bucket/x": Shelf(), "s3://bucket/y": Shelf()}
        self.looks = 0
        self._federation = federation(url="s3://bucket/x", versions="All")
        self.delivery = delivery_of(self._look, committed, lambda url, folder: self.shelves[url], log)

    def edit(self, **output: Any) -> None:
        self._federation = federation(**output)
        self.delivery.notify()

    def told(self, url: str) -> set[int]:
        return delivered_by(self.shelves[url].objects.get("lineage.json"), UID)

    def _look(self) -> Any:
        self.looks += 1
        return self._federation


async def test_versions_arrive_in_order_each_before_the_file_that_tells_of_it(
    committed: CommittedState, deliver: Callable[..., Delivery], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "LINEAGE_SECONDS", 0.0)
    delivery = deliver(shelf := Shelf())
    committed.commit(0)
    committed.commit(1)
    delivery.start()
    await delivery.finish()
    await delivery.close()
    assert shelf.order == [
        "lineage.json",
        "v000000.safetensors",
        "lineage.json",
        "v000001.safetensors",
        "lineage.json",
    ]
    assert delivered_by(shelf.objects["lineage.json"], UID) == {0, 1}
    assert shelf.objects["v000001.safetensors"] == b"v1"


async def test_quick_versions_share_a_lineage_file(committed: CommittedState, deliver: Callable[..., Delivery]) -> None:
    delivery = deliver(shelf := Shelf())
    delivery.start()
    for number in range(5):
        committed.commit(number)
        await delivery.finish()
    assert [name for name in shelf.order if name == "lineage.json"] == ["lineage.json"]
    assert len(shelf.order) == 6
    committed.outcome = ENDED
    await delivery.finish()
    assert delivered_by(shelf.objects["lineage.json"], UID) == {0, 1, 2, 3, 4}
    await delivery.close()


async def test_what_has_arrived_is_told_in_time_though_nothing_follows(
    committed: CommittedState, deliver: Callable[..., Delivery], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "LINEAGE_SECONDS", 0.05)
    delivery = deliver(shelf := Shelf())
    committed.commit(0)
    delivery.start()
    await until(lambda: delivered_by(shelf.objects.get("lineage.json"), UID) == {0})
    written = len(shelf.order)
    assert written <= 3
    await asyncio.sleep(0.2)
    assert len(shelf.order) == written, "nothing new, nothing written"
    await delivery.close()


async def test_the_end_of_the_controller_tells_of_what_has_arrived(
    committed: CommittedState, deliver: Callable[..., Delivery]
) -> None:
    delivery = deliver(shelf := Shelf())
    committed.commit(0)
    delivery.start()
    await delivery.finish()
    assert delivered_by(shelf.objects["lineage.json"], UID) == set()
    await delivery.close()
    assert delivered_by(shelf.objects["lineage.json"], UID) == {0}


async def test_rounds_that_deliver_nothing_write_nothing(
    committed: CommittedState, deliver: Callable[..., Delivery]
) -> None:
    delivery = deliver(shelf := Shelf(), "Final")
    delivery.start()
    for number in range(3):
        committed.commit(number)
        await delivery.finish()
    assert shelf.order == ["lineage.json"]
    committed.outcome = ENDED
    await delivery.finish()
    await delivery.close()
    assert shelf.order[1:] == ["lineage.json", "v000002.safetensors", "lineage.json"]
    assert json.loads(shelf.objects["lineage.json"])["outcome"]["reason"] == "MaxRoundsReached"


async def test_what_fails_is_told_and_tried_again(committed: CommittedState, deliver: Callable[..., Delivery]) -> None:
    shelf = Shelf()
    shelf.broken, delivery = True, deliver(shelf)
    committed.commit(0)
    delivery.start()
    await until(lambda: delivery.document.message)
    await delivery.finish(0.05)  # comes back although nothing arrived
    assert delivery.document is not None
    assert (delivery.document.delivered, delivery.document.message) == (None, "out of order")
    shelf.broken = False
    await delivery.finish()
    assert delivery.document is not None
    assert (delivery.document.delivered, delivery.document.message, delivery.document.pending) == (0, "", 0)
    await delivery.close()


async def test_whoever_starts_again_carries_nothing_twice(
    committed: CommittedState, deliver: Callable[..., Delivery]
) -> None:
    shelf = Shelf()
    for number in range(2):
        committed.commit(number)
        delivery = deliver(shelf)
        delivery.start()
        await delivery.finish()
        await delivery.close()
    assert [name for name in shelf.order if name != "lineage.json"] == ["v000000.safetensors", "v000001.safetensors"]


async def test_a_lineage_file_that_may_not_be_read_is_created_and_never_replaced(
    committed: CommittedState, deliver: Callable[..., Delivery]
) -> None:
    shelf = Shelf()
    shelf.readable = False
    for number in range(2):
        committed.commit(number)
        delivery = deliver(shelf)
        delivery.start()
        if number:
            await until(lambda delivery=delivery: delivery.document.message)
        else:
            await delivery.finish()
        await delivery.close()
    assert shelf.order == ["lineage.json", "v000000.safetensors", "lineage.json"]
    assert delivery.document is not None
    assert delivery.document.message == "lineage.json exists but cannot be read: grant the credentials read access"

    delivery = deliver(shelf)
    delivery.start()
    await until(lambda: delivery.document.message)
    shelf.readable = True
    await delivery.finish()
    await delivery.close()
    assert delivered_by(shelf.objects["lineage.json"], UID) == {0, 1}


async def test_a_version_that_is_kept_no_longer_is_left_out(
    committed: CommittedState, deliver: Callable[..., Delivery]
) -> None:
    delivery = deliver(shelf := Shelf())
    committed.commit(0)
    committed.commit(1)
    committed.path(version(0)).unlink()
    delivery.start()
    await delivery.finish()
    await delivery.close()
    assert delivered_by(shelf.objects["lineage.json"], UID) == {1}


async def test_closing_lets_go_of_whoever_waits(deliver: Callable[..., Delivery]) -> None:
    shelf = Shelf()
    shelf.broken, delivery = True, deliver(shelf)
    delivery.start()
    waiting = asyncio.create_task(delivery.finish())
    await asyncio.sleep(0)
    await delivery.close()
    await asyncio.wait_for(waiting, WAIT_SECONDS)


async def test_without_an_output_nothing_is_waited_for(committed: CommittedState, log: ContextLogger) -> None:
    def never(url: str, folder: str) -> Any:
        raise AssertionError("nothing is asked for")

    delivery = delivery_of(federation, committed, never, log)
    delivery.start()
    await asyncio.wait_for(delivery.finish(), WAIT_SECONDS)
    assert delivery.document is None
    await delivery.close()


@pytest.fixture
async def edited(committed: CommittedState, log: ContextLogger) -> AsyncIterator[Edited]:
    """Version 0 has arrived, and the lineage file does not tell of it yet."""
    edited = Edited(committed, log)
    committed.commit(0)
    edited.delivery.start()
    await edited.delivery.finish()
    assert edited.told("s3://bucket/x") == set()
    yield edited
    await edited.delivery.close()


@pytest.mark.parametrize("broken", [False, True])
async def test_a_destination_that_is_asked_for_no_longer_is_told_of_once_and_left(
    edited: Edited, broken: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "LINEAGE_SECONDS", 0.0)
    shelf = edited.shelves["s3://bucket/x"]
    shelf.broken = broken
    attempts = shelf.attempts
    edited.edit()
    await until(lambda: shelf.attempts != attempts)
    await asyncio.sleep(0)
    assert edited.told("s3://bucket/x") == (set() if broken else {0})
    looks = edited.looks
    for _ in range(100):
        await asyncio.sleep(0)
    assert (edited.looks, shelf.attempts) == (looks, attempts + 1), "it rests"


async def test_another_url_is_served_once_the_old_one_is_told_of_what_lies_there(edited: Edited) -> None:
    edited.edit(url="s3://bucket/y", versions="All")
    await edited.delivery.finish()
    assert edited.told("s3://bucket/x") == {0}
    assert edited.shelves["s3://bucket/y"].order == ["lineage.json", "v000000.safetensors"]


async def test_an_old_destination_that_fails_does_not_stop_the_new_one(edited: Edited) -> None:
    edited.shelves["s3://bucket/x"].broken = True
    edited.edit(url="s3://bucket/y", versions="All")
    await edited.delivery.finish()
    assert edited.shelves["s3://bucket/y"].order == ["lineage.json", "v000000.safetensors"]


async def test_closing_outlives_a_history_that_cannot_be_read(
    edited: Edited, committed: CommittedState, monkeypatch: pytest.MonkeyPatch
) -> None:
    def broken() -> list[Any]:
        raise sqlite3.OperationalError("disk I/O error")

    monkeypatch.setattr(committed, "rounds", broken)
    await edited.delivery.close()
    assert edited.told("s3://bucket/x") == set()


def test_the_result_goes_first_and_alone_where_only_it_is_wanted() -> None:
    first, second, third = versions = [version(1), version(2), version(3)]
    assert wanted(versions, None, None, first) == []
    assert wanted(versions, ENDED, None, first) == [first]
    assert wanted(versions, ENDED, OutputVersions.FINAL, first) == [first, second]
    assert wanted(versions, None, OutputVersions.ALL, third) == versions
    assert wanted(versions, ENDED, OutputVersions.ALL, second) == [second, first, third]


def test_lineage_names_spec_versions_and_end() -> None:
    spec = federation().spec
    text = lineage("demo", UID, spec, [version(1), version(2)], [], {}, ENDED, [2], named_models=lambda version: {})
    document = json.loads(text)
    assert document["specSha256"] == spec_digest(spec)
    assert [entry.get("file") for entry in document["versions"]] == [None, "v000002.safetensors"]
    assert document["published"] == 2
    assert delivered_by(text, UID) == {2}


@pytest.mark.parametrize("text", [None, b"", b"[]", b"not JSON", b'{"uid": "other", "versions": [{"version": 1}]}'])
def test_a_file_that_is_not_ours_says_nothing(text: bytes | None) -> None:
    assert delivered_by(text, UID) == set()


async def test_a_folder_is_a_destination_too(tmp_path: Path) -> None:
    folder = open_destination(f"file://{tmp_path}/my%20models", "demo")
    there = tmp_path / "my models" / "demo"
    assert await folder.read("a") is None
    await folder.create("a", b"old words")
    await folder.write("a", b"words")
    with pytest.raises(ExistsError):
        await folder.create("a", b"new words")
    assert await folder.read("a") == b"words"
    (tmp_path / "model").write_bytes(b"model")
    (there / ".b.1234abcd").write_bytes(b"left over by a killed controller")
    await folder.write("b", tmp_path / "model")
    assert {path.name: path.read_bytes() for path in there.iterdir()} == {"a": b"words", "b": b"model"}


async def test_a_folder_that_takes_nothing_says_so(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"")
    folder = open_destination(f"file://{tmp_path}/file", "demo")
    with pytest.raises(DestinationError, match="Not a directory"):
        await folder.write("a", b"words")
    with pytest.raises(DestinationError, match="No such file"):
        await open_destination(f"file://{tmp_path}", "demo").write("a", tmp_path / "gone")
    assert list((tmp_path / "demo").iterdir()) == []


def test_a_file_url_names_no_other_machine() -> None:
    with pytest.raises(DestinationError, match="file:///path"):
        open_destination("file://models/hospital", "demo")


def test_a_url_that_makes_no_sense_is_told() -> None:
    with pytest.raises(DestinationError):
        ObjectStore("az://", "demo")


@pytest.mark.parametrize(
    ("url", "config", "prefix"),
    [
        ("s3://bucket/a/b", {"bucket": "bucket"}, "a/b"),
        ("gs://bucket/a", {"bucket": "bucket"}, "a"),
        ("az://container/a", {"container_name": "container"}, "a"),
        (
            "abfss://container@site.dfs.core.windows.net/a",
            {"container_name": "container", "account_name": "site"},
            "a",
        ),
    ],
)
def test_urls_of_the_documentation_lead_where_it_says(
    url: str, config: dict[str, str], prefix: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_NAME", "site")
    assert OutputSpec(url=url).url == url
    store: Any = ObjectStore(url, "demo")._large
    assert (config.items() <= dict(store.config).items(), store.prefix) == (True, prefix)
