"""Writes `stored_0_7.tar.xz`: what release 0.7.0 leaves on a disk, and what it offers to programs.

    python -m tests.integration.released.store_0_7

The archive has the folders that `store_0_5` lists, without `examples`. The two sites of the regression project have
their own files. Each project also has `archive.tar`, the archive of its run, and `predictions.csv`, which
`metisfl predict` has written for the project's own data.
"""

from __future__ import annotations

from pathlib import Path

from tests.integration.released import store_0_6
from tests.integration.released.machine import Machine
from tests.integration.released.store_0_3 import storing
from tests.integration.released.store_0_4 import store_script
from tests.integration.released.store_0_5 import PROJECTS, store_asynchronous, store_project, write_rows

STORED_0_7 = Path(__file__).with_name("stored_0_7.tar.xz")
ARCHIVES = store_0_6.ARCHIVES | {"0.7.0": STORED_0_7}
"""The archives that have the folders of `store_0_3`, by version."""


def main() -> None:
    with storing("0.7.0", STORED_0_7) as (release, stored):

        def machine(folder: str) -> Machine:
            return Machine(stored / folder, release.environment)

        store_script(machine("script"))
        store_asynchronous(machine("asynchronous"))
        store_project(machine("projects/classification"))
        store_project(machine("projects/images"))
        (stored / "projects" / "regression").mkdir()
        write_rows(stored / "projects" / "regression" / "other.csv", rows=300, seed=1)
        store_project(machine("projects/regression"), "--data", "other.csv")
        for name, (data, *_) in PROJECTS.items():
            project = machine(f"projects/{name}")
            project.metisfl("predict", "trained", data, "-o", "predictions.csv")
            project.metisfl("export", "./trained", "-o", "archive.tar")


if __name__ == "__main__":
    main()
