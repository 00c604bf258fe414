"""The benchmark of large models, with a million parameters."""

import os
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from benchmarks.large.__main__ import main
from benchmarks.large.peaks import disk_bytes
from benchmarks.report import large

MODEL_BYTES = 4_000_000
METISFL = Path(sys.executable).with_name("metisfl")

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("case", "systems"),
    [("plain", ["metisfl", "plain"]), ("masks", ["metisfl", "other"]), ("limited", ["metisfl"])],
)
def test_each_system_of_a_case_is_measured(case: str, systems: list[str], tmp_path: Path) -> None:
    options = ["--millions=1", "--rounds=3", "--repeats=1", f"--other={METISFL}", f"--output={tmp_path}"]

    done = CliRunner().invoke(main, [f"--case={case}", *options])

    if "no memory limit can be set here" in done.output:
        pytest.skip("this machine allows no cgroup")
    assert done.exit_code == 0, done.output
    runs = large.measured(tmp_path)[case]["runs"]
    assert list(runs) == systems
    for (run,) in runs.values():
        assert len(run["each_round_seconds"]) == 2
        assert min(run["controller_bytes"], run["site_bytes"], run["disk_bytes"]) >= MODEL_BYTES
    assert not any(str(METISFL) in file.read_text() for file in tmp_path.iterdir())


def test_a_file_counts_once_while_it_has_a_name_or_is_open(tmp_path: Path) -> None:
    first, second = tmp_path / "first", tmp_path / "second"
    one_file = pytest.approx(MODEL_BYTES, rel=0.1)
    with first.open("wb", buffering=0) as file:
        file.write(os.urandom(MODEL_BYTES))
        os.fsync(file)
        second.hardlink_to(first)
        assert disk_bytes(tmp_path, []) == one_file

        # pytest's own captured output is in deleted files too.
        captured = disk_bytes(tmp_path, [os.getpid()]) - disk_bytes(tmp_path, [])
        first.unlink()
        second.unlink()
        assert disk_bytes(tmp_path, [os.getpid()]) - captured == one_file
