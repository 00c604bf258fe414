"""Writes `stored_0_8.tar.xz`: what release 0.8.0 leaves on a disk, and what it offers to programs.

    python -m tests.integration.released.store_0_8

The archive has the folders that `store_0_3` lists. The folder `masked` has a run with masked metrics that was stopped
half-way, and that has kept the settings file of its learner.
"""

from __future__ import annotations

import json
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

from tests.integration.released import store_0_7
from tests.integration.released.machine import Machine
from tests.integration.released.store_0_2_dev import LEARNER, STORED_ROUNDS, write_federation
from tests.integration.released.store_0_3 import storing
from tests.integration.released.store_0_4 import RUN
from tests.support.waiting import eventually

STORED_0_8 = Path(__file__).with_name("stored_0_8.tar.xz")
ARCHIVES = store_0_7.ARCHIVES | {"0.8.0": STORED_0_8}
"""The archives that have the folders of `store_0_3`, by version."""

SCALE = 3


def main() -> None:
    with storing("0.8.0", STORED_0_8) as (release, stored):
        _masked(Machine(stored / "masked", release.environment))


def _masked(machine: Machine) -> None:
    folder = machine.folder
    folder.mkdir()
    for file in (LEARNER, LEARNER.with_name("configured_learner.py")):
        shutil.copy(file, folder)
    (folder / "settings.json").write_text(json.dumps({"scale": SCALE}))
    spec = {
        "learner": {"entrypoint": "configured_learner:ConfiguredLearner"},
        "learnerGroups": [{"name": "silo", "replicas": 3}],
        "privacy": {"secureAggregation": {"type": "Masks", "metrics": "Masked"}},
    }
    write_federation(folder, spec)

    def newest_version() -> int | None:
        with closing(sqlite3.connect(folder / "run" / "history.sqlite")) as history:
            return history.execute("SELECT max(version) FROM versions").fetchone()[0]

    with machine.running(*RUN, STALLS_IN_ROUND=str(STORED_ROUNDS + 1)):
        eventually((folder / "run" / "endpoints.json").exists, "the run has started")
        eventually(lambda: newest_version() == STORED_ROUNDS, "the first rounds", pause=1)


if __name__ == "__main__":
    main()
