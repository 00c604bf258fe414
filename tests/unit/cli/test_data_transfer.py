"""The transfer of `metisfl data put`, with the pod's receiver in a thread and a folder as its volume."""

import errno
import os
import random
import socket
import sys
import threading
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path, PurePosixPath
from typing import Any

import pytest

from metisfl.host.progress import Progress
from metisfl_driver.cluster.access import ClusterError
from metisfl_driver.cluster.put import files, receiver
from metisfl_driver.cluster.put.files import SourceError, list_files
from metisfl_driver.cluster.put.transfer import CopiedFiles, Receiver, transfer

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the receiver only runs in pods")

Content = dict[str, bytes | None]
"""The files and folders below a folder, by their paths. A folder has the value None."""


def write(folder: Path, content: Content) -> None:
    for name, value in content.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        if value is None:
            (folder / name).mkdir(exist_ok=True)
        else:
            (folder / name).write_bytes(value)


def read(folder: Path) -> Content:
    return {str(path.relative_to(folder)): None if path.is_dir() else path.read_bytes() for path in folder.rglob("*")}


@pytest.fixture
def source(tmp_path: Path) -> Path:
    (tmp_path / "source").mkdir()
    return tmp_path / "source"


@pytest.fixture
def volume(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    # A sync would wait for the files of all other tests.
    monkeypatch.setattr(receiver, "_sync", lambda _: None)
    (tmp_path / "volume").mkdir()
    return tmp_path / "volume"


@contextmanager
def connected(volume: Path) -> Iterator[socket.socket]:
    ours, theirs = socket.socketpair()
    thread = threading.Thread(target=receiver.serve, args=(theirs, receiver.Volume(volume)))
    thread.start()
    try:
        yield ours
    finally:
        ours.close()
        thread.join()
        theirs.close()


def put(
    source: Path, volume: Path, to: str = "", overwrite: bool = False, progress: Progress | None = None
) -> CopiedFiles:
    listing = list_files(source, PurePosixPath(to))
    with connected(volume) as connection:
        return transfer(Receiver(connection), listing, progress or (lambda *_: None), overwrite=overwrite)


def test_a_folder_arrives_with_odd_names_empty_parts_and_links(source: Path, volume: Path) -> None:
    names = ["a b.csv", "-x", "$(HOME)", "line\nbreak", 'quote"\\', "größe.png", os.fsdecode(b"\xff"), ".hidden"]
    write(source, {f"odd/{name}": os.fsencode(name) for name in names} | {"nothing": b"", "class/empty": None})
    (source / "link").symlink_to(source / "odd" / "-x")
    put(source, volume, to="deep/er")
    assert read(volume / "deep" / "er") == read(source)
    assert not (volume / "deep" / "er" / "link").is_symlink()
    assert [path.name for path in volume.iterdir()] == ["deep"]


def test_small_files_share_requests(source: Path, volume: Path) -> None:
    write(source, {f"{number % 3}/{number}.png": b"%4d" % number for number in range(501)})
    reports: list[tuple[str, int, int]] = []
    put(source, volume, progress=lambda *report: reports.append(report))
    assert read(volume) == read(source)
    assert reports == [("sending", 2000, 2004), ("sending", 2004, 2004), ("writing to disk", 0, 0)]


def test_a_large_file_needs_little_memory(source: Path, volume: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(files, "BATCH_BYTES", 1 << 16)
    write(source, {"large": random.Random(0).randbytes((8 << 20) + 1)})
    tracemalloc.start()
    try:
        put(source / "large", volume, to="large")
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert read(volume) == read(source)
    assert peak < 2 << 20


def test_other_content_is_only_replaced_on_request(source: Path, volume: Path) -> None:
    before: Content = {"t": None, "t/same": b"1", "t/edited": b"2", "t/longer": b"3", "t/theirs": b"4"}
    write(volume, before)
    write(source, {"t/same": b"1", "t/edited": b"5", "t/longer": b"33", "t/new": b"6"})
    with pytest.raises(ClusterError, match=r"2 files with other content: t/edited, t/longer; .* --overwrite"):
        put(source, volume)
    assert read(volume) == before

    outcome = put(source, volume, overwrite=True)
    assert read(volume) == before | read(source)
    assert (len(outcome.sent), outcome.replaced, outcome.unchanged) == (3, 2, 1)
    assert put(source, volume).sent == []


@pytest.mark.parametrize(
    ("there", "sent", "message"),
    [
        ({"x/kept": b"1"}, {"x": b"2"}, "x is a folder"),
        ({"x": b"1"}, {"x/new": b"2"}, "Not a directory"),
        ({"x": b"1"}, {"x": None}, "x is a file"),
    ],
)
def test_files_and_folders_never_replace_each_other(
    source: Path, volume: Path, there: Content, sent: Content, message: str
) -> None:
    write(volume, there)
    write(source, {"a": b"3", **sent})
    before = read(volume)
    with pytest.raises(ClusterError, match=message):
        put(source, volume, overwrite=True)
    assert read(volume) == before


def test_an_interrupted_transfer_changes_nothing(source: Path, volume: Path) -> None:
    write(volume, {"table": b"old"})
    write(source, {"table": b"new", "other": b"1"})

    def interrupt(step: str, *_: int) -> None:
        if step == "sending":
            assert read(volume / receiver.STAGING) == read(source)
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        put(source, volume, overwrite=True, progress=interrupt)
    assert read(volume) == {"table": b"old"}


def test_the_files_of_a_killed_pod_are_removed(source: Path, volume: Path) -> None:
    write(volume / receiver.STAGING, {"table": b"ha", "other": b"1"})
    write(source, {"table": b"whole"})
    put(source, volume)
    assert read(volume) == {"table": b"whole"}


def full(*_: Any) -> None:
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def damaged(self: receiver.Volume, pieces: Any, content: bytes, write: Any = receiver.Volume.write) -> None:
    write(self, pieces, content.upper())


@pytest.mark.parametrize(
    ("method", "fault", "message"),
    [
        ("free_bytes", lambda _: 4, "the files need 5 B, but the volume has 4 B free; raise the claim's"),
        ("commit", full, "No space left on device; raise the claim's"),
        ("write", damaged, "table arrived with a wrong checksum"),
    ],
)
def test_a_full_or_faulty_volume_gets_no_file(
    source: Path, volume: Path, monkeypatch: pytest.MonkeyPatch, method: str, fault: Any, message: str
) -> None:
    monkeypatch.setattr(receiver.Volume, method, fault)
    write(source, {"table": b"whole"})
    with pytest.raises(ClusterError, match=message):
        put(source, volume)
    assert read(volume) == {}


def test_a_file_that_grows_meanwhile_is_not_cut(source: Path, volume: Path) -> None:
    write(source, {"table": b"one"})
    listing = list_files(source, PurePosixPath())
    write(source, {"table": b"one, two"})
    with connected(volume) as connection, pytest.raises(SourceError, match="table has changed"):
        transfer(Receiver(connection), listing, lambda *_: None, overwrite=False)
    assert read(volume) == {}


@pytest.mark.parametrize(
    ("prepare", "to", "message"),
    [
        (lambda folder: None, "", "contains no files"),
        (lambda folder: (folder / "a").touch(), "a/../../b", "is not inside the volume"),
        (lambda folder: (folder / "a").touch(), "/data", "is not inside the volume"),
        (lambda folder: (folder / receiver.STAGING).mkdir(), "", "is reserved"),
        (lambda folder: (folder / "loop").symlink_to(folder), "", "is a link to a folder that contains it"),
        (lambda folder: os.mkfifo(folder / "pipe"), "", "neither a regular file nor a folder"),
    ],
)
def test_what_cannot_be_copied_is_refused(source: Path, prepare: Callable[[Path], Any], to: str, message: str) -> None:
    prepare(source)
    with pytest.raises(SourceError, match=message):
        list_files(source, PurePosixPath(to))
