"""The state directories that a worker gives to learners."""

from pathlib import Path

from metisfl_simulation.states import StateDirectories, read_state


def test_each_directory_has_a_new_path_and_only_its_own_files(tmp_path: Path) -> None:
    directories, paths = StateDirectories(tmp_path), set()
    for state in ({}, {"a": b"1", "inner/b": b"2"}, {}, {}, {"a": b"3"}, {}):
        with directories.containing(state) as outer, directories.containing({}) as inner:
            assert read_state(outer) == state
            assert list(inner.iterdir()) == []
            paths |= {outer, inner}
    assert len(paths) == 12
    assert len(list(tmp_path.rglob("*"))) == 2
