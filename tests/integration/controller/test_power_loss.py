"""What was acknowledged outlives a machine that loses its power."""

from pathlib import Path

import pytest

from tests.integration.controller import durable_writes
from tests.integration.controller.power_loss import losses, whole_calls


def test_whatever_was_acknowledged_is_on_the_disk(tmp_path: Path) -> None:
    root = tmp_path / "volume"
    root.mkdir()
    found = losses(Path(durable_writes.__file__), root, tmp_path / "trace")
    assert len(found) == 9
    assert {what: lost for what, lost in found.items() if lost} == {}


@pytest.mark.parametrize("process", ["4     ", "4321  ", "54321 "])
def test_a_call_that_another_thread_interrupts_in_the_trace_is_read_whole(process: str) -> None:
    trace = f"{process}fsync(3</a> <unfinished ...>\n77777 fsync(4</b>) = 0\n{process}<... fsync resumed>) = 0\n"
    assert list(whole_calls(trace)) == ["fsync(4</b>) = 0", "fsync(3</a>) = 0"]
