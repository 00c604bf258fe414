"""Runs and learners that have split their tables by position keep that split."""

import sqlite3
from contextlib import closing

import pytest

from metisfl_controller.state.splits import EVERYONE, SplitTable, began_by_position
from metisfl_controller.state.store import Store


def execute(history, statement):
    with closing(sqlite3.connect(history, isolation_level=None)) as database:
        database.execute(statement)


def begin(folder):
    with closing(sqlite3.connect(folder / "history.sqlite", isolation_level=None)) as database:
        return SplitTable(database).begin()


@pytest.mark.parametrize("earlier", [False, True])
def test_the_release_of_the_first_round_decides(earlier, tmp_path):
    history = tmp_path / "history.sqlite"
    assert not began_by_position(history)
    Store(tmp_path, "uid", "name").close()
    if earlier:
        execute(history, "DROP TABLE splits")
    else:
        assert begin(tmp_path) == set()
        execute(history, "INSERT INTO splits VALUES ('old-0', 1)")
    execute(history, "INSERT INTO rounds VALUES (1, 1, 0, 0, 1, 0, 0, 0, 0, 0)")
    assert began_by_position(history) == earlier
    execute(history, "CREATE TABLE IF NOT EXISTS splits (learner TEXT PRIMARY KEY, by_position INTEGER NOT NULL)")
    assert begin(tmp_path) == begin(tmp_path) == {EVERYONE if earlier else "old-0"}
