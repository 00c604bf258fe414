"""Faults with transfer processes, which are also killed and paused themselves: versions are what was trained."""

import sys
from pathlib import Path

import pytest

from tests.faults.disk import Disk
from tests.faults.run import play
from tests.faults.scenario import Kind, Moment, Scenario, masked, scenario, with_ckks, with_transfer_processes

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="transfer processes need Linux")

SCENARIOS = {
    **{f"seed{seed}": scenario(seed) for seed in (*range(2 * len(Kind)), 203, 300, 301)},
    "masks": masked(Kind.CUT, Moment.UPLOADING),
    "ckks": with_ckks(Kind.CUT, Moment.UPLOADING),
}


@pytest.mark.slow
@pytest.mark.parametrize("plain", SCENARIOS.values(), ids=SCENARIOS)
async def test_every_version_is_what_was_trained(plain: Scenario, tmp_path: Path) -> None:
    one = with_transfer_processes(plain)
    if one.needs_disk and (why_not := Disk.why_not()):
        pytest.skip(why_not)
    print(one)
    assert await play(one, tmp_path) == one.versions
