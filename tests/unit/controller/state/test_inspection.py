"""A state directory of which a part is lost: the controller says so, and writes over nothing."""

import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from metisfl_controller.state.records import Outcome, StateError
from metisfl_controller.state.store import Store
from tests.support.committed_versions import LAYOUT, commit, model


@pytest.fixture
def state(tmp_path: Path) -> Path:
    """Version 4 is the newest; 2 and 3 are kept as well."""
    with closing(Store(tmp_path / "state", "uid-1", "digits")) as store:
        store.commit_initial(LAYOUT, model())
        for number in range(1, 5):
            commit(store, number)
    return tmp_path / "state"


def sql(*statements: str) -> Callable[[Path], None]:
    def change(state: Path) -> None:
        with closing(sqlite3.connect(state / "history.sqlite")) as database, database:
            for statement in statements:
                database.execute(statement)

    return change


def truncated(name: str) -> Callable[[Path], None]:
    return lambda state: (state / name).write_bytes((state / name).read_bytes()[:-1])


def gone(name: str) -> Callable[[Path], None]:
    return lambda state: (state / name).unlink()


def older_history(state: Path) -> None:
    """As if the file alone had been put back from a copy."""
    sql("DELETE FROM rounds WHERE number > 2", "DELETE FROM versions WHERE version > 2")(state)


def contents(state: Path) -> dict[str, bytes]:
    return {str(path.relative_to(state)): path.read_bytes() for path in state.rglob("*") if path.is_file()}


NEWEST = "v000004.safetensors"
THERE = "contains models up to version 4, but its history.sqlite"


@pytest.mark.parametrize(
    ("lose", "told"),
    [
        pytest.param(gone("history.sqlite"), f"{THERE} is missing or empty", id="no history"),
        pytest.param(lambda state: (state / "history.sqlite").write_bytes(b""), "is missing or empty", id="empty"),
        pytest.param(lambda state: (state / "history.sqlite").write_text("notes" * 99), "not a database", id="text"),
        pytest.param(sql("DROP TABLE tasks", "DROP TABLE versions"), f"{THERE} lacks its tables versions, tasks"),
        pytest.param(sql("DELETE FROM federation"), f"{THERE} belongs to no federation", id="no federation"),
        pytest.param(sql("DELETE FROM versions"), f"{THERE} does not list all of them", id="no versions"),
        pytest.param(sql("DELETE FROM rounds"), f"{THERE} has 0 rounds for them", id="no rounds"),
        pytest.param(older_history, f"{THERE} does not list all of them", id="older history"),
        pytest.param(gone(f"models/{NEWEST}"), f"{NEWEST} is missing, and needed to go on", id="no newest model"),
        pytest.param(truncated(f"models/{NEWEST}"), f"{NEWEST} is cut short, and needed to go on", id="cut model"),
        pytest.param(lambda state: shutil.rmtree(state / "models"), f"{NEWEST} is missing", id="no models"),
    ],
)
def test_what_is_lost_is_told_and_nothing_is_written(state: Path, lose: Callable[[Path], None], told: str) -> None:
    lose(state)
    before = contents(state)
    for _ in range(2):
        with pytest.raises(StateError) as error:
            Store(state, "uid-1", "digits")
        assert told in str(error.value)
        assert str(error.value).endswith(
            "restore the whole directory from a copy or an archive, or use an empty one to start again"
        )
        assert contents(state) == before


def test_a_history_without_its_rows_is_told_when_only_the_initial_model_was_made(tmp_path: Path) -> None:
    with closing(Store(tmp_path, "uid-1", "digits")) as store:
        store.commit_initial(LAYOUT, model())
    sql("DELETE FROM versions")(tmp_path)
    with pytest.raises(StateError, match="models up to version 0"):
        Store(tmp_path, "uid-1", "digits")


def test_the_published_version_is_needed_too(state: Path) -> None:
    with closing(Store(state, "uid-1", "digits")) as store:
        store.record_outcome(Outcome("Complete", "TargetMetricReached", "", 1.0, 3))
    gone("models/v000003.safetensors")(state)
    with pytest.raises(StateError, match=r"v000003.safetensors is missing"):
        Store(state, "uid-1", "digits")


def test_an_older_checkpoint_that_is_lost_is_one_that_is_not_kept(state: Path) -> None:
    gone("models/v000002.safetensors")(state)
    truncated("models/v000003.safetensors")(state)
    with closing(Store(state, "uid-1", "digits")) as store:
        assert store.lost == [2, 3]
        assert [version.version for version in store.history.stored()] == [4]
    with closing(Store(state, "uid-1", "digits")) as store:
        assert store.lost == []


def test_files_of_others_do_not_matter(state: Path, tmp_path: Path) -> None:
    for name in ("notes.txt", "v000009 (copy).safetensors", ".v000009.safetensors.swp", "v000005.tmp"):
        (state / "models" / name).write_text("mine")
    (state / "lost+found").mkdir()
    with closing(Store(state, "uid-1", "digits")) as store:
        assert store.lost == []
    (tmp_path / "new" / "models").mkdir(parents=True)
    (tmp_path / "new" / "models" / "notes.txt").write_text("mine")
    Store(tmp_path / "new", "uid-1", "digits").close()


def test_another_programs_database_is_left_alone(tmp_path: Path) -> None:
    sql("CREATE TABLE visits (url)")(tmp_path)
    before = contents(tmp_path)
    with pytest.raises(StateError, match=r"contains no models, but its history.sqlite lacks its tables federation"):
        Store(tmp_path, "uid-1", "digits")
    assert contents(tmp_path).items() >= before.items()


@pytest.mark.parametrize("written", [0, 1, 5])
def test_a_model_that_was_written_and_never_committed_is_no_loss(tmp_path: Path, written: int) -> None:
    """The file comes first: a controller may be killed before the row."""
    with closing(Store(tmp_path, "uid-1", "digits")) as store:
        if written:
            store.commit_initial(LAYOUT, model())
        for number in range(1, written):
            commit(store, number)
        store.write_model(written, LAYOUT, model(9))
    with closing(Store(tmp_path, "uid-1", "digits")) as store:
        assert [version.version for version in store.history.versions()] == list(range(written))
