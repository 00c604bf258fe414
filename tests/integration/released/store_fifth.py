"""Writes `stored_fifth.tar.xz`: what the fifth release, 0.4.0, leaves on a disk, and what it offers to programs.

    python -m tests.integration.released.store_fifth

The archive has the folders that `store_fourth` lists. In them, the site `c` has also recorded its row sets. The folder
`script` has a run of `kept_script` that was interrupted in its third round.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.integration.released.release import FIFTH_RELEASE
from tests.integration.released.store_fourth import STORED_FOURTH, Machine, storing, write_document
from tests.integration.released.store_runs import ROUNDS, STORED_ROUNDS
from tests.support.waiting import eventually

STORED_FIFTH = Path(__file__).with_name("stored_fifth.tar.xz")
ARCHIVES = {"fourth_release": STORED_FOURTH, "fifth_release": STORED_FIFTH}
"""Each key is the name of the fixture that provides the release's code."""

SCRIPT = Path(__file__).with_name("kept_script.py")
RUN_SCRIPT = ("run", "federation.yaml", "--output", "run", "--no-progress")


def main() -> None:
    with storing(FIFTH_RELEASE, STORED_FIFTH) as (release, stored):
        _script(Machine(stored / "script", release.environment))


def _script(machine: Machine) -> None:
    folder = machine.folder
    folder.mkdir()
    shutil.copy(SCRIPT, folder)
    spec = {
        "learner": {"command": ["python", SCRIPT.name]},
        "learnerGroups": [{"name": "site"}],
        "termination": {"maxRounds": ROUNDS},
    }
    write_document(folder / "federation.yaml", "Federation", spec, "script")
    with machine.running(*RUN_SCRIPT, STALLS_IN_ROUND=str(STORED_ROUNDS + 1)):
        eventually(lambda: any(folder.rglob("stalled")), "the script has reached its third round", 200)
    next(folder.rglob("stalled")).unlink()


if __name__ == "__main__":
    main()
