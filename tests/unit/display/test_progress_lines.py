"""How often a pipe is told about a copy."""

import pytest

from metisfl.display.progress_lines import ProgressLines


@pytest.mark.parametrize(
    ("seconds_per_byte", "shown"),
    [(0.01, [1]), (0.1, [1, 21, 41, 61, 81]), (1, [1, *range(10, 101, 10)]), (60, list(range(1, 101)))],
)
def test_a_slower_copy_gets_more_lines(seconds_per_byte: float, shown: list[int]) -> None:
    lines: list[str] = []
    times = (1.001 * seconds_per_byte * done for done in range(100))
    progress = ProgressLines(lines.append, lambda: next(times))
    for done in range(1, 101):
        progress("saving", done, 100)
    assert lines == [f"saving: {done} B of 100 B" for done in shown]
