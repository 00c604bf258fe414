"""Errors of disks become one sentence; all others pass."""

import errno
import os
import resource
import signal
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from metisfl.host.disks import DiskError, check_room, disk_errors


@pytest.mark.parametrize(
    ("code", "why"),
    [
        (errno.ENOSPC, "the disk is full"),
        (errno.EDQUOT, "the disk is full"),
        (errno.EROFS, "the disk is read-only"),
        (errno.EIO, "the disk fails (Input/output error)"),
    ],
)
def test_errors_of_the_operating_system(tmp_path: Path, code: int, why: str) -> None:
    with pytest.raises(DiskError) as error, disk_errors(tmp_path):
        raise OSError(code, os.strerror(code))
    assert str(error.value) == f"{tmp_path} cannot be written: {why}"


def test_a_file_elsewhere_is_named(tmp_path: Path) -> None:
    with pytest.raises(DiskError, match=r"^/elsewhere/x cannot be written: the disk is full"), disk_errors(tmp_path):
        raise OSError(errno.ENOSPC, "", "/elsewhere/x")
    with pytest.raises(DiskError, match=rf"^{tmp_path} cannot be written"), disk_errors(tmp_path):
        raise OSError(errno.ENOSPC, "", str(tmp_path / "x.tmp"))


def test_a_full_database(tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "x.sqlite")) as database:
        database.execute("PRAGMA max_page_count = 2")
        database.execute("CREATE TABLE x (y)")
        with pytest.raises(DiskError, match="the disk is full"), disk_errors(tmp_path):
            database.execute("INSERT INTO x VALUES (zeroblob(100000))")


def test_a_damaged_database(tmp_path: Path) -> None:
    (tmp_path / "x.sqlite").write_bytes(b"no database" * 1000)
    with (
        closing(sqlite3.connect(tmp_path / "x.sqlite")) as database,
        pytest.raises(DiskError, match=r"the disk fails \(file is not a database\)"),
        disk_errors(tmp_path),
    ):
        database.execute("SELECT * FROM x")


@pytest.mark.parametrize("error", [ConnectionResetError(), FileNotFoundError(2, "no"), sqlite3.IntegrityError("no")])
def test_what_is_not_the_disks_passes(tmp_path: Path, error: Exception) -> None:
    with pytest.raises(type(error)) as raised, disk_errors(tmp_path):
        raise error
    assert raised.value is error


@contextmanager
def no_room_in_files() -> Iterator[None]:
    """Files may not grow beyond 1000 bytes. Not a fixture, because the limit would apply to pytest's own output."""
    before, ignored = resource.getrlimit(resource.RLIMIT_FSIZE), signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (1000, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
        signal.signal(signal.SIGXFSZ, ignored)


def test_check_room_fails_if_nothing_can_be_written(tmp_path: Path) -> None:
    with pytest.raises(DiskError, match="cannot be written: the disk fails"), no_room_in_files():
        check_room(tmp_path)
    assert list(tmp_path.iterdir()) == []


def test_a_disk_with_room_for_some(tmp_path: Path) -> None:
    check_room(tmp_path, 1000)
    assert list(tmp_path.iterdir()) == []
    with pytest.raises(DiskError, match="the disk is full"):
        check_room(tmp_path, 1 << 60)
