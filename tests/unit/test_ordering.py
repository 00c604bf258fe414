"""The order in which workers get tests."""

from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from tests.support.ordering import LONG, long_first


def test_the_long_files_and_folders_exist():
    assert [entry for entry in LONG if not (Path(__file__).parents[2] / entry).exists()] == []


def test_each_share_begins_with_long_tests():
    a, b, c, d = LONG[:4]
    tests = [*"123456", d, c, b, f"{a}one", f"{a}two"]
    assert long_first(tests, str, 3) == [f"{a}one", f"{a}two", d, b, "1", "2", "3", c, "4", "5", "6"]


@given(st.lists(st.sampled_from([*LONG[:5], "short", "shorter"])), st.integers(1, 5))
def test_each_test_runs_once(tests, workers):
    assert sorted(long_first(tests, str, workers)) == sorted(tests)
