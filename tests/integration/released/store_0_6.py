"""Writes `stored_0_6.tar.xz`: what release 0.6.0 leaves on a disk, and what it offers to programs.

    python -m tests.integration.released.store_0_6

The archive has the folders that `store_0_5` lists, without `examples`. The two sites of the regression project have
their own files, and the learners of the other projects divide their data. The folder `departed` has a run that was
stopped half-way, after its external site had left.
"""

from __future__ import annotations

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import yaml

from tests.integration.released.machine import SITE, Machine, write_document
from tests.integration.released.store_0_1 import read
from tests.integration.released.store_0_2_dev import LEARNER, ROUNDS, STORED_ROUNDS
from tests.integration.released.store_0_3 import STORED_0_3, storing
from tests.integration.released.store_0_4 import STORED_0_4, store_script
from tests.integration.released.store_0_5 import STORED_0_5, store_asynchronous, store_project, write_rows
from tests.support.waiting import eventually

STORED_0_6 = Path(__file__).with_name("stored_0_6.tar.xz")
ARCHIVES = {"0.3.0": STORED_0_3, "0.4.0": STORED_0_4, "0.5.0": STORED_0_5, "0.6.0": STORED_0_6}
"""The archives that have the folders of `store_0_3`, by version."""


def main() -> None:
    with storing("0.6.0", STORED_0_6) as (release, stored):

        def machine(folder: str) -> Machine:
            return Machine(stored / folder, release.environment)

        _departed(machine("departed"))
        store_script(machine("script"))
        store_asynchronous(machine("asynchronous"))
        store_project(machine("projects/classification"))
        store_project(machine("projects/images"))
        (stored / "projects" / "regression").mkdir()
        write_rows(stored / "projects" / "regression" / "other.csv", rows=300, seed=1)
        store_project(machine("projects/regression"), "--data", "other.csv")


def _departed(machine: Machine) -> None:
    folder = machine.folder
    for name in ("cards", "inbox", "code"):
        (folder / name).mkdir(parents=True)
    for place in (folder, folder / "code"):
        shutil.copy(LEARNER, place)
    spec = {
        "learner": {"entrypoint": "step_learner:StepLearner", "dataset": "steps"},
        "learnerGroups": [{"name": "silo", "replicas": 2}, {"name": SITE, "external": True, "maxLearners": 1}],
        "termination": {"maxRounds": ROUNDS},
    }
    write_document(folder / "federation.yaml", "Federation", spec, "run")
    machine.metisfl("offer", "--new-key", "signing")
    machine.site("init", "--name", SITE, "--inbox", "inbox", "--coordinator", "signing.pub")
    site = yaml.safe_load(read(folder / SITE / "site.yaml"))["spec"]
    site |= {"datasets": {"steps": {"policy": {}}}, "pollSeconds": 1}
    write_document(folder / SITE / "site.yaml", "Site", site, SITE)
    shutil.copy(folder / SITE / f"{SITE}.pub", folder / "cards")

    def stored(query: str) -> int:
        with closing(sqlite3.connect(folder / "run" / "history.sqlite")) as history:
            return history.execute(query).fetchone()[0]

    machine.environment["STALLS_IN_ROUND"] = str(STORED_ROUNDS + 1)
    with machine.coordinating("federation.yaml", "run", SITE), machine.running("site", "serve", "--dir", SITE):
        digest = machine.offer("run")
        machine.site("list")
        machine.site("approve", "run", digest)
        eventually(
            lambda: stored("SELECT max(version) FROM versions") == STORED_ROUNDS, "the first rounds", 200, pause=1
        )
        machine.site("leave", "run")
        eventually(lambda: stored("SELECT sum(has_left) FROM members"), "the site has left", 200, pause=1)
    shutil.rmtree(folder / SITE)


if __name__ == "__main__":
    main()
