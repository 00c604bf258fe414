"""Which folders a run may write to."""

import errno
import fcntl
import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import yaml

from metisfl.host.disks import DiskError
from metisfl.spec import Federation, load_federation, parse_federation
from metisfl_driver.local.folder.marker import MARKER
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError, new_folder
from tests.support.archives import CONTENTS, MANIFEST, archive, archive_with_rule_state
from tests.support.local_samples import YAML


def federation(name: str = "digits") -> Federation:
    document = yaml.safe_load(YAML)
    document["metadata"]["name"] = name
    return parse_federation(document)


def test_a_new_folder_holds_the_federation_as_it_is_run(tmp_path: Path) -> None:
    folder = RunFolder(tmp_path / "deep" / "out")
    uid = prepare_run(folder, federation(), resume=False)
    written = load_federation(folder.federation)
    assert written.metadata.uid == uid
    assert written.spec == federation().spec
    assert folder.logs.is_dir()


@pytest.mark.parametrize("exists", [False, True])
def test_only_its_owner_can_enter_the_folder_of_a_new_run(tmp_path: Path, exists: bool) -> None:
    folder = RunFolder(tmp_path / "out")
    if exists:
        folder.root.mkdir()
        folder.root.chmod(0o755)
    prepare_run(folder, federation(), resume=False)
    assert [path.stat().st_mode & 0o777 for path in (folder.root, folder.logs)] == [0o700, 0o700]

    folder.root.chmod(0o750)
    prepare_run(folder, federation(), resume=True)
    assert folder.root.stat().st_mode & 0o777 == 0o750


def test_a_second_start_leaves_a_run_in_progress_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("metisfl_driver.local.folder.checks.ENDING_SECONDS", 0)
    folder = RunFolder(tmp_path)
    uid = prepare_run(folder, federation(), resume=False)
    folder.endpoints.write_text("{}")
    with (tmp_path / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(RunFolderError, match="is still in progress"):
            prepare_run(folder, federation(), resume=True)
    assert folder.endpoints.exists()
    assert prepare_run(folder, federation(), resume=True) == uid


def test_two_runs_have_different_uids(tmp_path: Path) -> None:
    uids = {prepare_run(RunFolder(tmp_path / name), federation(), resume=False) for name in "ab"}
    assert len(uids) == 2


def test_what_the_user_keeps_there_is_not_touched(tmp_path: Path) -> None:
    (tmp_path / "thesis.txt").write_text("years of work")
    with pytest.raises(RunFolderError, match="is not empty; choose an empty or new folder with --output"):
        prepare_run(RunFolder(tmp_path), federation(), resume=False)
    assert [entry.name for entry in tmp_path.iterdir()] == ["thesis.txt"]


def test_a_file_is_no_folder(tmp_path: Path) -> None:
    (tmp_path / "out").write_text("")
    with pytest.raises(RunFolderError, match="is not a folder"):
        prepare_run(RunFolder(tmp_path / "out"), federation(), resume=False)


def test_an_unfinished_run_goes_on_with_its_uid(tmp_path: Path) -> None:
    folder = RunFolder(tmp_path / "out")
    uid = prepare_run(folder, federation(), resume=False)
    with pytest.raises(RunFolderError, match="continue it with --resume"):
        prepare_run(folder, federation(), resume=False)
    assert prepare_run(folder, federation(), resume=True) == uid


def test_a_run_that_failed_half_way_may_be_resumed(tmp_path: Path) -> None:
    folder = RunFolder(tmp_path / "out")
    uid = prepare_run(folder, federation(), resume=False)
    folder.summary.write_text('{"final": false}')
    assert prepare_run(folder, federation(), resume=True) == uid


@pytest.mark.parametrize("rounds", [[], [{"number": 1}]])
def test_a_run_that_a_learner_has_ended_before_its_first_round_counts_as_continued(tmp_path: Path, rounds) -> None:
    folder = RunFolder(tmp_path / "out")
    prepare_run(folder, federation(), resume=False)
    folder.versions.mkdir()
    (folder.versions / "v000000.safetensors").touch()
    folder.summary.write_text(json.dumps({"final": False, "rounds": rounds}))
    prepare_run(folder, federation(), resume=True)
    assert folder.continued.exists() is (not rounds)


@pytest.mark.parametrize("resume", [True, False])
def test_a_run_that_has_ended_stays_as_it_is(tmp_path: Path, resume: bool) -> None:
    folder = RunFolder(tmp_path / "out")
    prepare_run(folder, federation(), resume=False)
    folder.summary.write_text('{"final": true}')
    with pytest.raises(RunFolderError, match="has ended"):
        prepare_run(folder, federation(), resume)


def test_there_must_be_something_to_resume(tmp_path: Path) -> None:
    with pytest.raises(RunFolderError, match="contains no run to resume"):
        prepare_run(RunFolder(tmp_path), federation(), resume=True)


def test_another_federations_run_is_not_resumed(tmp_path: Path) -> None:
    folder = RunFolder(tmp_path / "out")
    prepare_run(folder, federation("letters"), resume=False)
    with pytest.raises(RunFolderError, match="a run of federation 'letters', not of 'digits'"):
        prepare_run(folder, federation(), resume=True)


def test_a_folder_with_a_federation_file_is_no_run(tmp_path: Path) -> None:
    """Such as the one that `metisfl run federation.yaml --output .` names; exported ones have a UID too."""
    file = tmp_path / "federation.yaml"
    file.write_text(YAML.replace("name: digits", "name: digits\n  uid: 1234"))
    (tmp_path / "logs").mkdir()
    before = file.read_bytes()
    for resume, said in ((False, "is not empty"), (True, "contains no run to resume")):
        with pytest.raises(RunFolderError, match=said):
            prepare_run(RunFolder(tmp_path, given=file), federation(), resume)
    assert file.read_bytes() == before


def as_first_released(folder: RunFolder) -> None:
    (folder.root / MARKER).unlink()


def test_a_run_of_the_first_release_goes_on(tmp_path: Path) -> None:
    folder = RunFolder(tmp_path / "out")
    uid = prepare_run(folder, federation(), resume=False)
    as_first_released(folder)
    with pytest.raises(RunFolderError, match="continue it with --resume"):
        prepare_run(folder, federation(), resume=False)
    assert prepare_run(folder, federation(), resume=True) == uid
    assert (folder.root / MARKER).exists()


@pytest.mark.parametrize("prepare", [lambda folder: None, as_first_released])
def test_a_run_never_writes_to_the_file_that_was_given(tmp_path: Path, prepare: Callable[[RunFolder], None]) -> None:
    folder = RunFolder(tmp_path / "out")
    uid = prepare_run(folder, federation(), resume=False)
    prepare(folder)
    given = folder.federation
    given.write_text(f"# mine\n{given.read_text()}")
    before = given.read_bytes()
    resumed = RunFolder(tmp_path / "out", given=given)
    changed = federation().model_copy(update={"spec": federation().spec.model_copy(update={"suspend": True})})
    assert prepare_run(resumed, changed, resume=True) == uid
    assert given.read_bytes() == before
    assert load_federation(resumed.federation).spec.suspend


def test_runs_that_start_together_get_a_folder_each(tmp_path: Path) -> None:
    with ThreadPoolExecutor(8) as pool:
        folders = list(pool.map(lambda _: new_folder(tmp_path / "runs", "digits-20240101-120000"), range(16)))
    assert len(set(folders)) == 16
    assert all(folder.is_dir() for folder in folders)


def test_of_runs_that_start_together_one_gets_the_folder_that_all_name(tmp_path: Path) -> None:
    def begin(_: int) -> str:
        try:
            return prepare_run(RunFolder(tmp_path / "out"), federation(), resume=False)
        except RunFolderError as error:
            return str(error)

    with ThreadPoolExecutor(8) as pool:
        results = list(pool.map(begin, range(8)))
    uids = [result for result in results if "choose another folder" not in result and "choose an empty" not in result]
    assert uids == [load_federation(tmp_path / "out" / "federation.yaml").metadata.uid]


def test_source_files_cannot_leave_their_folder(tmp_path: Path) -> None:
    folder = RunFolder(tmp_path / "out")
    prepare_run(folder, federation(), resume=False)
    folder.write_source({"learner.py": "x = 1", "../../escape.py": "x = 2"})
    assert {entry.name for entry in folder.source.iterdir()} == {"learner.py", "escape.py"}
    assert not (tmp_path / "escape.py").exists()


def test_a_new_run_goes_on_from_an_archive(tmp_path: Path) -> None:
    file, folder = tmp_path / "digits.tar", RunFolder(tmp_path / "out")
    file.write_bytes(archive())
    uid = prepare_run(folder, federation(), resume=False, archive=file)
    assert load_federation(folder.federation).metadata.uid == uid
    assert folder.history.read_bytes() == CONTENTS["history.sqlite"]
    # Shares of groups that are not in this file stay taken; those of this one come after them.
    assert json.loads(folder.plan.read_text()) == {"count": 4, "offsets": {"a": 0, "b": 2, "silo-a": 3}}


@pytest.mark.parametrize("name", ["custom.strategy", "custom.config", "strategy"])
def test_an_archive_with_the_pickles_of_a_flower_rule_needs_trust(tmp_path: Path, name: str) -> None:
    file, folder = tmp_path / "digits.tar", RunFolder(tmp_path / "out")
    file.write_bytes(archive_with_rule_state(name))
    with pytest.raises(RunFolderError, match=r"can execute any code.*add --trust"):
        prepare_run(folder, federation(), resume=False, archive=file)
    assert list(folder.root.iterdir()) == []
    prepare_run(folder, federation(), resume=False, archive=file, trust=True)
    assert (folder.versions / "v000007-rule.safetensors").exists()


def test_the_state_of_another_rule_needs_no_trust(tmp_path: Path) -> None:
    file, folder = tmp_path / "digits.tar", RunFolder(tmp_path / "out")
    file.write_bytes(archive_with_rule_state("custom.momentum"))
    prepare_run(folder, federation(), resume=False, archive=file)
    assert (folder.versions / "v000007-rule.safetensors").exists()


def test_a_restore_that_fails_half_way_leaves_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Else every retry would say that the folder is not empty."""
    file, folder = tmp_path / "digits.tar", RunFolder(tmp_path / "out")
    file.write_bytes(archive())

    def full(path: Path, content: bytes) -> None:
        raise OSError(errno.ENOSPC, "No space left on device", str(path))

    with monkeypatch.context() as disk:
        disk.setattr("metisfl_driver.local.folder.preparation.write_private", full)
        with pytest.raises(DiskError, match="out cannot be written: the disk is full"):
            prepare_run(folder, federation(), resume=False, archive=file)
    assert list(folder.root.iterdir()) == []
    prepare_run(folder, federation(), resume=False, archive=file)


def test_a_plan_that_is_none_leaves_nothing(tmp_path: Path) -> None:
    file, folder = tmp_path / "digits.tar", RunFolder(tmp_path / "out")
    broken = MANIFEST.plan.model_copy(update={"sizes": {"a": 2}})
    file.write_bytes(archive(MANIFEST.model_copy(update={"plan": broken})))
    with pytest.raises(RunFolderError, match="plan: Value error, offsets and sizes must be of the same groups"):
        prepare_run(folder, federation(), resume=False, archive=file)
    assert list(folder.root.iterdir()) == []


def test_a_damaged_archive_starts_no_run(tmp_path: Path) -> None:
    file, folder = tmp_path / "digits.tar", RunFolder(tmp_path / "out")
    file.write_bytes(archive()[:-1])
    with pytest.raises(RunFolderError, match=r"digits\.tar cannot be continued: it is incomplete"):
        prepare_run(folder, federation(), resume=False, archive=file)
    assert list(folder.root.iterdir()) == []
    with pytest.raises(RunFolderError, match=r"nowhere\.tar cannot be used: No such file"):
        prepare_run(folder, federation(), resume=False, archive=tmp_path / "nowhere.tar")
    prepare_run(folder, federation(), resume=False)
