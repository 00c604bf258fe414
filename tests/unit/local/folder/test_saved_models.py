"""A large result shares its bytes with other files of the run, unless an edit could then destroy a stored version."""

import hashlib
import os
import stat
from datetime import UTC, datetime
from pathlib import Path

import pytest

from metisfl.api import ModelDocument
from metisfl.host import links
from metisfl.wire.model_choice import ModelId
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.folder.saved_models import link_received_models, save_from_folder

CONTENT = b"the tensors of version 7"
SEVENTH = ModelId(7)
DIGEST = hashlib.sha256(CONTENT).hexdigest()
STORED = [ModelDocument(version=7, sha256=DIGEST, bytes=len(CONTENT), created_at=datetime.now(UTC))]


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> RunFolder:
    """The folder of a user who is not root, with a version that counts as large."""
    monkeypatch.setattr(links, "LINKED_BYTES", len(CONTENT))
    monkeypatch.setattr(os, "access", lambda path, _: bool(Path(path).stat().st_mode & stat.S_IWUSR))
    folder = RunFolder(tmp_path)
    folder.versions.mkdir()
    version_in(folder).write_bytes(CONTENT)
    return folder


def version_in(folder: RunFolder) -> Path:
    return folder.versions / "v000007.safetensors"


def test_the_result_is_a_read_only_link_that_outlives_its_version(folder: RunFolder) -> None:
    for _ in range(2):  # A run that is resumed after its end saves the same version again.
        assert save_from_folder(folder, folder.model, SEVENTH, {}, STORED)
    assert folder.model.samefile(version_in(folder))
    assert not folder.model.stat().st_mode & 0o222
    assert sorted(folder.root.iterdir()) == [folder.model, folder.versions]
    version_in(folder).unlink()
    assert folder.model.read_bytes() == CONTENT


def test_root_can_overwrite_the_result_without_harm(folder: RunFolder, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "access", lambda *_: True)
    assert save_from_folder(folder, folder.model, SEVENTH, {}, STORED)
    assert folder.model.read_bytes() == CONTENT
    folder.model.write_bytes(b"edited")
    assert version_in(folder).read_bytes() == CONTENT


def test_a_file_system_without_links_gets_copies(folder: RunFolder, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise PermissionError

    monkeypatch.setattr(Path, "hardlink_to", refuse)
    assert save_from_folder(folder, folder.model, SEVENTH, {}, STORED)
    assert save_from_folder(folder, folder.best, SEVENTH, {folder.model: SEVENTH})
    assert folder.model.read_bytes() == folder.best.read_bytes() == CONTENT


@pytest.mark.parametrize("content", [CONTENT.upper(), CONTENT[:-1], None], ids=["damaged", "partial", "missing"])
def test_another_file_than_the_published_one_is_not_used(folder: RunFolder, content: bytes | None) -> None:
    version_in(folder).unlink()
    if content is not None:
        version_in(folder).write_bytes(content)
    assert not save_from_folder(folder, folder.model, SEVENTH, {}, STORED)
    assert list(folder.root.iterdir()) == [folder.versions]


@pytest.mark.parametrize("content", [CONTENT, b"small"])
def test_only_large_files_of_one_version_are_linked(folder: RunFolder, content: bytes) -> None:
    folder.model.write_bytes(content)
    saved = {folder.model: SEVENTH}
    assert save_from_folder(folder, folder.best, SEVENTH, saved)
    assert folder.best.read_bytes() == content
    assert folder.best.samefile(folder.model) == (content == CONTENT)
    assert not save_from_folder(folder, folder.final, ModelId(8), saved)


def test_the_models_of_learners_become_links_only_to_files_with_their_content(folder: RunFolder) -> None:
    folder.model.write_bytes(CONTENT + b"!")
    folder.final.write_bytes(CONTENT.upper())
    contents = {
        "a/published/model": CONTENT + b"!",
        "a/published/final": CONTENT.upper(),
        "b/published/model": CONTENT + b"!",
        "changed/published/model": CONTENT + b"?",
        "shorter/published/model": CONTENT,
    }
    files = {name: folder.learner_state(f"{name}.safetensors") for name in contents}
    for name, file in files.items():
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(contents[name])
    folder.learner_state("a/published/best.safetensors").hardlink_to(files["a/published/model"])

    link_received_models(folder, {folder.model: SEVENTH, folder.final: ModelId(8)})
    assert {name: file.read_bytes() for name, file in files.items()} == contents
    assert [file.stat().st_nlink for file in files.values()] == [4, 2, 4, 1, 1]
    assert folder.model.samefile(files["b/published/model"])
    assert folder.final.samefile(files["a/published/final"])
