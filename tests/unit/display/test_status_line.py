"""The line that `new`, `predict` and `evaluate` show in a terminal."""

import io
import sys

import pytest

from metisfl.display import status_line as module
from metisfl.display.status_line import status_line


@pytest.mark.parametrize(
    ("is_terminal", "quiet_seconds", "is_shown"), [(True, 0, True), (True, float("inf"), False), (False, 0, False)]
)
def test_only_long_work_in_a_terminal_shows_a_line(monkeypatch, capsys, is_terminal, quiet_seconds, is_shown):
    stream = io.StringIO()
    stream.isatty = lambda: is_terminal
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(sys, "stderr", stream)
    monkeypatch.setattr(module, "_QUIET_SECONDS", quiet_seconds)
    with status_line() as show:
        show("reading [b].csv")
        print("a note", file=sys.stderr)
        print("a result")
    assert ("reading [b].csv" in stream.getvalue()) == is_shown
    assert "a note" in stream.getvalue()
    assert capsys.readouterr().out == "a result\n"
