"""The archive codec: what is written is read, other programs read it too, and whatever is wrong leaves nothing."""

import hashlib
import io
import itertools
import json
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from metisfl import __version__
from metisfl.archive import ArchiveError, Member, archive_bytes, unpack, verify, write
from metisfl.archive.reading import UNFINISHED
from tests.support.archives import CONTENTS, MANIFEST, archive, history, member


def main_condition(*statements: str) -> bytes:
    """An archive whose sums agree, with a history that was changed by some statements."""
    contents = {**CONTENTS, "history.sqlite": history(*statements)}
    changed = MANIFEST.model_copy(update={"members": [member(*entry) for entry in contents.items()]})
    return b"".join(write(changed, [io.BytesIO(content) for content in contents.values()]))


def tar(*members: tuple[tarfile.TarInfo | str, bytes]) -> bytes:
    """As the standard library writes it."""
    target = io.BytesIO()
    with tarfile.open(fileobj=target, mode="w", format=tarfile.GNU_FORMAT) as file:
        for info, content in members:
            entry = tarfile.TarInfo(info) if isinstance(info, str) else info
            entry.size = len(content)
            file.addfile(entry, io.BytesIO(content))
    # The standard library fills the file up to twenty blocks, tar's record of old.
    text = target.getvalue()
    size = sum(512 + -(-len(content) // 512) * 512 for _, content in members) + 1024
    return text[:size]


def document(**changes: Any) -> bytes:
    return json.dumps({**json.loads(MANIFEST.model_dump_json()), **changes}).encode()


def renamed(name: str) -> bytes:
    """An archive whose last member, in manifest and header, has this name."""
    *others, last = json.loads(MANIFEST.model_dump_json())["members"]
    text = document(members=[*others, {**last, "name": name}])
    names = [*list(CONTENTS)[:-1], name]
    return tar(("metisfl-archive.json", text), *zip(names, CONTENTS.values(), strict=True))


def linked() -> bytes:
    link = tarfile.TarInfo("history.sqlite")
    link.type, link.linkname = tarfile.SYMTYPE, "/etc/passwd"
    return tar(("metisfl-archive.json", document()), (link, b""))


def flipped(position: int) -> bytes:
    whole = bytearray(archive())
    whole[position] ^= 1
    return bytes(whole)


def test_what_is_written_is_unpacked(tmp_path: Path) -> None:
    whole = archive()
    assert len(whole) == archive_bytes(MANIFEST)
    found = unpack(io.BytesIO(whole), tmp_path)
    assert found == MANIFEST
    (tmp_path / "archive").write_bytes(whole)
    assert verify(tmp_path / "archive") == (MANIFEST, hashlib.sha256(whole).hexdigest())
    (tmp_path / "archive").unlink()
    files = {str(path.relative_to(tmp_path)): path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}
    assert files == CONTENTS
    assert sorted(path.name for path in tmp_path.iterdir()) == ["history.sqlite", "models"]


def test_other_programs_read_it() -> None:
    with tarfile.open(fileobj=io.BytesIO(archive()), mode="r:") as file:
        found = {info.name: file.extractfile(info).read() for info in file.getmembers()}  # type: ignore[union-attr]
    assert json.loads(found.pop("metisfl-archive.json"))["plan"] == {
        "count": 4,
        "offsets": {"a": 0, "b": 2},
        "sizes": {"a": 2, "b": 1},
    }
    assert found == CONTENTS


def test_a_model_may_be_larger_than_tar_was_made_for() -> None:
    large = Member(name="models/v000008.safetensors", bytes=20 << 30, sha256="0" * 64)
    manifest = MANIFEST.model_copy(update={"members": [MANIFEST.members[0], large]})
    assert archive_bytes(manifest) > 20 << 30
    pieces = write(manifest, [io.BytesIO(CONTENTS["history.sqlite"]), io.BytesIO()])
    # Header, content and padding of the two before it.
    *_, header = itertools.islice(pieces, 7)
    assert tarfile.TarInfo.frombuf(header, "ascii", "strict").size == 20 << 30


def test_a_byte_that_changed_is_noticed_wherever_it_is(tmp_path: Path) -> None:
    for position in range(0, len(archive()), 53):
        refused(flipped(position), tmp_path)


def test_an_archive_that_was_cut_is_noticed_wherever_it_ends(tmp_path: Path) -> None:
    whole = archive()
    for size in [*range(0, len(whole), 97), len(whole) - 1]:
        assert "is incomplete" in refused(whole[:size], tmp_path)


@pytest.mark.parametrize(
    ("content", "told"),
    [
        pytest.param(lambda: b"\x50\x4b\x03\x04" + bytes(5000), "or not an archive", id="zip"),
        pytest.param(lambda: tar(("notes.txt", b"x" * 900)), "found 'notes.txt'", id="another tar"),
        pytest.param(
            lambda: tar(("metisfl-archive.json", document(format=6))),
            f"its format is 6, and this release, {__version__}, reads formats up to 5: use MetisFL 0.1, which wrote it",
            id="newer format",
        ),
        pytest.param(lambda: tar(("metisfl-archive.json", b"{}")), "format: Field required", id="no format"),
        pytest.param(lambda: tar(("metisfl-archive.json", document(extra=1))), "extra: ", id="extra"),
        pytest.param(lambda: tar(("metisfl-archive.json", document(members=[]))), "history.sqlite once", id="empty"),
        pytest.param(lambda: renamed("../outside"), "members.2.name", id="parent"),
        pytest.param(lambda: renamed("/etc/outside"), "members.2.name", id="absolute"),
        pytest.param(lambda: renamed("models/../../outside"), "members.2.name", id="in between"),
        pytest.param(lambda: renamed("models/v000007.safetensors\n"), "members.2.name", id="newline"),
        pytest.param(lambda: renamed("models/v000006.safetensors"), "history.sqlite once", id="twice"),
        pytest.param(linked, "found 'history.sqlite'", id="link"),
        pytest.param(
            lambda: tar(("metisfl-archive.json", document(plan={"count": 4, "offsets": {"a": 0}, "sizes": {}}))),
            "plan: Value error, offsets and sizes must be of the same groups",
            id="plan",
        ),
        pytest.param(lambda: archive() + b"more", "contains more", id="more"),
    ],
)
def test_what_is_no_archive_is_told(tmp_path: Path, content: Callable[[], bytes], told: str) -> None:
    assert told in refused(content(), tmp_path)


@pytest.mark.parametrize(
    ("statement", "told"),
    [
        ("UPDATE versions SET file = '/etc/passwd' WHERE version = 6", "lists file '/etc/passwd' for version 6"),
        (
            "UPDATE versions SET file = '../v000006.safetensors' WHERE version = 6",
            "lists file '../v000006.safetensors'",
        ),
        ("UPDATE versions SET file = 'v000007.safetensors' WHERE version = 6", "lists file 'v000007.safetensors'"),
        ("INSERT INTO rule_states VALUES (7, '../../x', '')", "lists file '../../x' for version 7"),
        (
            "INSERT INTO rule_states VALUES (7, 'v000007-rule.safetensors', '')",
            "history.sqlite lists models/v000007-rule.safetensors, which the archive does not contain",
        ),
        ("UPDATE versions SET stored = 1", "history.sqlite lists models/v000005.safetensors, which"),
        ("DELETE FROM versions WHERE version = 6", "v000006.safetensors, which history.sqlite does not list"),
        ("UPDATE versions SET sha256 = 'ab' WHERE version = 6", "v000006.safetensors in history.sqlite differs from"),
        ("CREATE TRIGGER t AFTER INSERT ON versions BEGIN DELETE FROM rule_states; END", "contains trigger 't'"),
        ("CREATE VIEW audit AS SELECT 1", "contains view 'audit'"),
        ("CREATE VIRTUAL TABLE search USING fts5(text)", "contains virtual table 'search'"),
        ("DROP TABLE rule_states", "cannot be read: no such table: rule_states"),
        ("DELETE FROM versions", "history.sqlite does not list version 7, the newest in the manifest"),
        ("PRAGMA user_version = 2", "history.sqlite has format 2, but the manifest says 1"),
    ],
)
def test_a_history_of_other_files_than_the_archives_is_refused(tmp_path: Path, statement: str, told: str) -> None:
    assert told in refused(main_condition(statement), tmp_path)


def test_a_version_that_is_no_number_is_refused(tmp_path: Path) -> None:
    told = refused(
        main_condition(
            "DROP TABLE versions",
            "CREATE TABLE versions (version, file, sha256, stored)",
            "INSERT INTO versions VALUES ('../../x', '../../x', '', 1)",
        ),
        tmp_path,
    )
    assert "lists file '../../x' for version '../../x'" in told


def test_a_state_that_is_there_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "models").mkdir()
    with pytest.raises(ArchiveError, match="already contains the state of a federation"):
        unpack(io.BytesIO(archive()), tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["models"]


def test_what_an_attempt_before_left_is_in_nobodys_way(tmp_path: Path) -> None:
    (tmp_path / UNFINISHED / "models").mkdir(parents=True)
    (tmp_path / UNFINISHED / "history.sqlite").write_bytes(b"half")
    unpack(io.BytesIO(archive()), tmp_path)
    assert (tmp_path / "history.sqlite").read_bytes() == CONTENTS["history.sqlite"]


def test_a_file_that_shrank_while_it_was_written_is_told() -> None:
    short = [io.BytesIO(content[:-1]) for content in CONTENTS.values()]
    with pytest.raises(ArchiveError, match=r"history\.sqlite is 1 bytes too short"):
        list(write(MANIFEST, short))


def refused(content: bytes, directory: Path) -> str:
    """Why; `verify` and `unpack` say the same, and neither leaves anything."""
    folder = directory / "state"
    folder.mkdir(exist_ok=True)
    with pytest.raises(ArchiveError) as unpacking:
        unpack(io.BytesIO(content), folder)
    assert list(folder.iterdir()) == []
    (directory / "archive").write_bytes(content)
    with pytest.raises(ArchiveError) as verifying:
        verify(directory / "archive")
    assert str(verifying.value) == str(unpacking.value)
    return str(verifying.value)
