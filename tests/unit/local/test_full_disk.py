"""A run that a full disk has stopped says so."""

import pytest

from metisfl.host.disks import DiskError
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.results.outcome import FailedProcess
from metisfl_driver.local.run import Failure, _check_disk


def test_a_full_disk_is_named_although_it_has_room_again(tmp_path):
    def failure(line):
        return Failure("the controller has ended", FailedProcess("controller", tmp_path / "log", (line,)))

    _check_disk(RunFolder(tmp_path), failure("the model has diverged"))
    with pytest.raises(DiskError, match="cannot be written: the disk is full"):
        _check_disk(RunFolder(tmp_path), failure(f"ERROR {tmp_path} cannot be written: the disk is full"))
