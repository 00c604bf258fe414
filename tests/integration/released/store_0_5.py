"""Writes `stored_0_5.tar.xz`: what release 0.5.0 leaves on a disk, and what it offers to programs.

    python -m tests.integration.released.store_0_5

The archive has the folders that `store_0_3` and `store_0_4` list, and these:

| folder | content |
|---|---|
| `projects/NAME` | a project of `metisfl new` with its data, its run `trained`, and the output of its predict.py |
| `asynchronous` | a run with the defaults of protocol Asynchronous, stopped half-way |
| `examples` | a complete run whose learner has recorded the fingerprints of its examples |

Runs with a table also have the folder `publication`.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import numpy as np
import pandas as pd
from PIL import Image

from tests.integration.released.machine import Machine
from tests.integration.released.store_0_2_dev import LEARNER, STORED_ROUNDS, write_federation
from tests.integration.released.store_0_3 import storing
from tests.integration.released.store_0_4 import RUN, store_script
from tests.support.waiting import eventually

STORED_0_5 = Path(__file__).with_name("stored_0_5.tar.xz")

PROJECTS = {
    "classification": ("rows.csv", "--target", "outcome"),
    "regression": ("rows.csv", "--target", "pressure"),
    "images": ("images",),
}
"""The value of `--data`, and the other options of `metisfl new`."""

PROJECT_ROUNDS = 3
VERSIONS = 14
"""The number of versions after which the asynchronous run ends."""


def main() -> None:
    with storing("0.5.0", STORED_0_5) as (release, stored):
        store_script(Machine(stored / "script", release.environment))
        for name in PROJECTS:
            store_project(Machine(stored / "projects" / name, release.environment))
        store_asynchronous(Machine(stored / "asynchronous", release.environment))
        _examples(Machine(stored / "examples", release.environment))


def run_project(machine: Machine, rounds: int, *options: str) -> None:
    machine.metisfl("run", ".", "--no-progress", "--set", f"termination.maxRounds={rounds}", *options)


def predict(machine: Machine, run: str) -> str:
    """What the project's predict.py prints for the project's own data."""
    data = PROJECTS[machine.folder.name][0]
    return machine.script("predict.py", f"{run}/model.safetensors", data)


def store_project(machine: Machine, *more_options: str) -> None:
    folder = machine.folder
    folder.mkdir(parents=True, exist_ok=True)
    data, *options = PROJECTS[folder.name]
    if data == "images":
        write_images(folder / data)
    else:
        write_rows(folder / data)
    machine.metisfl("new", ".", "--data", data, *options, *more_options)
    # `new` writes the absolute path of the data.
    file = folder / "federation.yaml"
    file.write_text(file.read_text().replace(f"{folder}/", ""))
    run_project(machine, PROJECT_ROUNDS, "--output", "trained")
    (folder / "predictions.txt").write_text(predict(machine, "trained"))


def write_rows(file: Path, rows: int = 600, seed: int = 0) -> None:
    random = np.random.default_rng(seed)
    age = random.integers(30, 80, rows)
    ward = random.choice(["east", "north", "west"], len(age))
    pressure = 70 + age + 15 * (ward == "north") + random.normal(0, 4, len(age))
    outcome = np.where(pressure + random.normal(0, 4, len(age)) > 130, "ill", "well")
    table = pd.DataFrame({"age": age, "ward": ward, "pressure": pressure.round(1), "outcome": outcome})
    table.to_csv(file, index=False)


def write_images(folder: Path) -> None:
    random = np.random.default_rng(0)
    for channel, colour in enumerate(("red", "green")):
        (folder / colour).mkdir(parents=True)
        for number in range(60):
            pixels = random.integers(0, 160, (4, 4, 3), np.uint8)
            pixels[..., channel] += 90
            Image.fromarray(pixels).save(folder / colour / f"{number}.png")


def store_asynchronous(machine: Machine) -> None:
    spec = {
        "learner": {"entrypoint": "continued_learners:AsynchronousLearner"},
        "learnerGroups": [{"name": "silo", "replicas": 3}],
        "protocol": {"type": "Asynchronous"},
        "termination": {"maxRounds": VERSIONS},
    }
    _write_run(machine.folder, spec)
    with machine.running(*RUN, STALLS_FROM_ROUND="6"):
        eventually(lambda: len(list(machine.folder.glob("*.stalled"))) == 3, "all learners have stalled", 200)
    for file in machine.folder.glob("*.stalled"):
        file.unlink()


def _examples(machine: Machine) -> None:
    spec = {
        "learner": {"entrypoint": "continued_learners:SplittingLearner"},
        "learnerGroups": [{"name": "silo"}],
        "termination": {"maxRounds": STORED_ROUNDS},
    }
    _write_run(machine.folder, spec)
    machine.metisfl(*RUN)


def _write_run(folder: Path, spec: dict[str, object]) -> None:
    folder.mkdir()
    write_federation(folder, spec)
    for file in (LEARNER, LEARNER.with_name("continued_learners.py")):
        shutil.copy(file, folder)


if __name__ == "__main__":
    main()
