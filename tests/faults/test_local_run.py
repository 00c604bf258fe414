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

WIDE_LEARNER = """
import numpy as np
from metisfl_learner import Evaluation, Learner, TrainingResult

class Wide(Learner):
    train_examples = test_examples = 1

    def initial_weights(self):
        return {"w": np.zeros(1_000_000, np.float32)}

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + 1}, examples=1)

    def evaluate(self, weights):
        return Evaluation(1, {"mean": float(weights["w"].mean())})
"""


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


def test_a_disk_that_is_too_small_stops_the_run_before_its_first_round(disk: Disk, start: Starter) -> None:
    (start.folder / "wide.py").write_text(WIDE_LEARNER)
    output = str(disk.root / "out")
    wide = ("--no-progress", "--set", "learner.entrypoint=wide:Wide", "--set", "termination.maxRounds=20")
    status, out, err = start(*wide, "--set", "controller.keepVersions=20", output=output).finish()
    assert status == 3, (out, err)
    assert re.fullmatch(
        rf"Error: the disk is too small: the run needs up to \d+\.\d MiB in {output}, which has room for \d+\.\d MiB; "
        r"free another \d+\.\d MiB and room for local learners' state and the result "
        r"on that disk, or use a larger one; after fixing this, continue with: .*\n",
        err,
    )
    assert not (disk.root / "out" / "models" / "v000001.safetensors").exists()

    # Eight versions and the result fit, but a second set of versions would not.
    for rounds in (8, 9):
        fewer = ("--set", "controller.keepVersions=8", "--set", f"termination.maxRounds={rounds}")
        status, out, err = start(*wide, *fewer, "--resume", output=output).finish()
        assert (status, err) == (0, "")
        assert f"complete after {rounds} rounds" in out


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
