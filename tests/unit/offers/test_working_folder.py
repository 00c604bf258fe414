"""What a study saves outlasts restarts and cleaning, and its code is always the approved one."""

import pytest

from metisfl_site.offers import working_folder
from metisfl_site.offers.format.code import unpack
from tests.unit.offers.staged import SITE


def content(folder):
    return {file.relative_to(folder).as_posix(): file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def test_a_start_replaces_the_code_and_keeps_the_rest(tmp_path):
    working_folder.prepare(tmp_path, {"train.py": b"1", "src/old.py": b"1"})
    for name in ("train.py", "src/last.pt"):
        (tmp_path / "work" / name).write_bytes(b"saved")
    working_folder.prepare(tmp_path, {"train.py": b"2"})
    assert content(tmp_path) == {"code/train.py": b"2", "work/train.py": b"2", "work/src/last.pt": b"saved"}


def test_checkpoints_of_an_earlier_release_are_kept(tmp_path):
    unpack({"train.py": b"1", "last.pt": b"saved"}, tmp_path / "code")
    working_folder.prepare(tmp_path, {"train.py": b"1"})
    assert content(tmp_path) == {"code/train.py": b"1", "work/train.py": b"1", "work/last.pt": b"saved"}


def test_no_link_of_the_study_is_followed(tmp_path):
    unpack({"a.py": b"outside"}, outside := tmp_path / "outside")
    (work := tmp_path / "work").mkdir()
    (work / "src").symlink_to(outside)
    (work / "a.py").symlink_to(outside / "a.py")
    working_folder.prepare(tmp_path, files := {"a.py": b"1", "src/a.py": b"1"})
    assert (content(work), content(outside)) == (files, {"a.py": b"outside"})


@pytest.mark.parametrize("folder", ["work", "code"], ids=["this release", "earlier release"])
def test_cleaning_removes_saved_files_only_with_the_models(staged, folder):
    stage = staged()
    stage.accept(study := stage.receive("one"))
    stage.complete.add(study.id)
    stage.settle()
    place = stage.place(SITE, "one")
    unpack({**study.offer.files, "final.pt": b"saved"}, place / folder)
    (place / "state.ledger.jsonl").touch()
    stage.command("clean")
    assert set(content(place)) == {f"{folder}/final.pt", "kept-code.json", "state.ledger.jsonl"}
    assert f"{folder}/final.pt" in stage.command("clean", "--models")
    assert set(content(place)) == {"state.ledger.jsonl"}
