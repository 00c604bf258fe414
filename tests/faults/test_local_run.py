"""`metisfl run` on a disk that is full: one sentence, exit status 3, and a run that can be gone on with."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from metisfl.host.disks import DiskError, disk_errors
from metisfl_driver.display.interface import Snapshot
from metisfl_driver.local.session import Limits
from tests.faults.disk import Disk
from tests.support.holds import Holds
from tests.support.limited_runs import Notes, run_with
from tests.support.local_runs import HELD, REAL_FEDERATION, Starter


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Starter]:
    starter = Starter(tmp_path, REAL_FEDERATION, "", forked=True)
    yield starter
    starter.end()


@pytest.mark.parametrize("fault", ["fill", "turn_read_only"])
def test_a_disk_that_fails_in_mid_run(disk: Disk, start: Starter, holds: Holds, fault: str) -> None:
    output = str(disk.root / "out")
    holds.arm("silo-b-0", 2)
    run = start("--no-progress", HELD, output=output)
    run.until_held(holds, "silo-b-0", 2)
    getattr(disk, fault)()
    holds.release_all()
    status, out, err = run.finish()
    why = "is full" if fault == "fill" else "is read-only"
    assert status == 3, (out, err)
    assert re.fullmatch("note: the run keeps no copy of its code, .*\n", out), "the held learner is not in the project"
    hint = "after fixing this, continue with: metisfl run .* --output disk/out --resume"
    assert re.fullmatch(f"Error: {output} cannot be written: the disk {why}; {hint}\n", err)
    disk.mend()
    status, out, err = start(
        "--no-progress", HELD, "--resume", "--set", "termination.maxRounds=3", output=output
    ).finish()
    assert (status, err) == (0, "")
    assert "complete after 3 rounds" in out


class FillsAtTheEnd(Notes):
    def __init__(self, disk: Disk) -> None:
        super().__init__()
        self.disk = disk

    def update(self, snapshot: Snapshot) -> None:
        if snapshot.document.state.final:
            self.disk.fill()


def test_no_room_for_the_model(disk: Disk) -> None:
    with pytest.raises(DiskError, match="cannot be written: the disk is full"):
        run_with(disk.root, {}, Limits(poll=0.05), FillsAtTheEnd(disk))
    assert not (disk.root / "out" / "model.safetensors").exists()


def test_no_room_for_the_summary(disk: Disk) -> None:
    """Without one, the run can be gone on with."""

    def write_report(record: Any, target: Path) -> None:
        disk.fill()

    with pytest.raises(DiskError, match="cannot be written: the disk is full"), disk_errors(disk.root / "out"):
        run_with(disk.root, {}, Limits(poll=0.05), write_report=write_report)
    assert not (disk.root / "out" / "summary.json").exists()
