"""Writes `stored_0_4.tar.xz`: what release 0.4.0 leaves on a disk, and what it offers to programs.

    python -m tests.integration.released.store_0_4

The archive has the folders that `store_0_3` lists. In them, the site `c` has also recorded its row sets. The folder
`script` has a run of `kept_script` that was interrupted in its third round.
"""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.integration.released.machine import Machine, write_document
from tests.integration.released.store_0_2_dev import ROUNDS, STORED_ROUNDS
from tests.integration.released.store_0_3 import storing
from tests.support.waiting import eventually

STORED_0_4 = Path(__file__).with_name("stored_0_4.tar.xz")
SCRIPT = Path(__file__).with_name("kept_script.py")
RUN = ("run", "federation.yaml", "--output", "run", "--no-progress")


def main() -> None:
    with storing("0.4.0", STORED_0_4) as (release, stored):
        store_script(Machine(stored / "script", release.environment))


def store_script(machine: Machine) -> None:
    folder = machine.folder
    folder.mkdir()
    shutil.copy(SCRIPT, folder)
    spec = {
        "learner": {"command": ["python", SCRIPT.name]},
        "learnerGroups": [{"name": "site"}],
        "termination": {"maxRounds": ROUNDS},
    }
    write_document(folder / "federation.yaml", "Federation", spec, "script")
    with machine.running(*RUN, STALLS_IN_ROUND=str(STORED_ROUNDS + 1)):
        eventually(lambda: any(folder.rglob("stalled")), "the script has reached its third round", 200)
    next(folder.rglob("stalled")).unlink()


if __name__ == "__main__":
    main()
