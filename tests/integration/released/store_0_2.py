"""Writes `stored_0_2.tar.xz`: what release 0.2.0 leaves on a disk.

    python -m tests.integration.released.store_0_2

| folder | content |
|---|---|
| `ckks`, `table` | runs as in `store_0_2_dev`: one with its model key, one with the rows that its learners got |
| `simulation` | a complete simulation of two rounds |
| `sites` | a run with differential privacy, and the home directories of its two sites, killed in their third training |
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tarfile
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
import yaml

from tests.integration.released.machine import at_home
from tests.integration.released.release import METISFL, Release, release_in
from tests.integration.released.store_0_1 import read
from tests.integration.released.store_0_2_dev import LEARNER, STORED_ROUNDS, kept, run_and_interrupt, write_federation
from tests.support.waiting import eventually

STORED_0_2 = Path(__file__).with_name("stored_0_2.tar.xz")
SILOS = {"learnerGroups": [{"name": "silo", "replicas": 3}]}
CKKS = {"privacy": {"secureAggregation": {"type": "Ckks"}}}
TABLE = {
    "learner": {"entrypoint": "third_learners:TableLearner"},
    "table": {"columns": [{"name": "age"}, {"name": "row"}], "target": "row"},
}
EPSILON, NOISE = "2.6", "4"
"""Enough for five trainings of one step with all examples."""

PRIVATE = {
    "learner": {"entrypoint": "third_learners:PrivateLearner"},
    "training": {"batchSize": 10},
    "privacy": {"differentialPrivacy": {"epsilon": EPSILON, "noiseMultiplier": NOISE}},
    "security": {"tls": {"mode": "Disabled"}},
}
POLICIES = {"with-dataset": {"dataset": "tumours"}, "without-dataset": {}}
"""By the names of the sites, which are also those of their groups."""


def main() -> None:
    with TemporaryDirectory() as temporary, tarfile.open(STORED_0_2, "w:xz") as stored:
        release = release_in(Path(temporary) / "release", "0.2.0")
        for name, store in {"ckks": _ckks, "table": _table, "simulation": _simulation, "sites": _sites}.items():
            folder = Path(temporary) / name
            folder.mkdir()
            store(release, folder)
            stored.add(folder, name, filter=kept)
    with tarfile.open(STORED_0_2) as stored:
        for entry in stored:
            content = stored.extractfile(entry)
            assert content is None or temporary.encode() not in content.read(), f"{entry.name} has an absolute path"


def copy_learners(folder: Path) -> None:
    for file in (LEARNER, LEARNER.with_name("third_learners.py")):
        shutil.copy(file, folder)


def write_tables(folder: Path, learners: list[str]) -> None:
    """Each learner has 60 rows, whose target is their number."""
    for site, learner in enumerate(learners):
        ages = np.random.default_rng(site).integers(20, 60 + 10 * site, 60)
        (folder / f"{learner}.csv").write_text("age,row\n" + "".join(f"{age},{row}\n" for row, age in enumerate(ages)))


def _ckks(release: Release, folder: Path) -> None:
    run_and_interrupt(release, folder, CKKS | SILOS)


def _table(release: Release, folder: Path) -> None:
    copy_learners(folder)
    write_tables(folder, [f"silo-{number}" for number in range(3)])
    run_and_interrupt(release, folder, TABLE | SILOS)


def _simulation(release: Release, folder: Path) -> None:
    copy_learners(folder)
    learner = {"entrypoint": "third_learners:CountingLearner"}
    write_federation(folder, SILOS | {"learner": learner, "termination": {"maxRounds": STORED_ROUNDS}})
    (folder / "population.yaml").write_text("groups: [{name: silo, clients: 5, batchSeconds: 10}]\n")
    options = ("--population", "population.yaml", "--workers", "1", "--output", "run", "--no-progress")
    release.metisfl(folder, "simulate", "federation.yaml", *options)


def _sites(release: Release, folder: Path) -> None:
    groups = [{"name": name, "external": True, "maxLearners": 1} for name in POLICIES]
    write_federation(folder, PRIVATE | {"learnerGroups": groups, "selection": {"minLearners": len(groups)}})
    copy_learners(folder)
    with ExitStack() as stack:
        command = [*METISFL, "run", "federation.yaml", "--output", "run", "--no-progress"]
        run = stack.enter_context(subprocess.Popen(command, cwd=folder, env=release.environment))
        stack.callback(run.send_signal, signal.SIGINT)
        for name, policy in POLICIES.items():
            home, bundle = folder / name, folder / "run" / "bundles" / f"{name}.yaml"
            home.mkdir()
            copy_learners(home)
            (home / "bundle.yaml").write_text(eventually(lambda file=bundle: read(file), "the bundle is written", 100))
            spec = policy | {"differentialPrivacy": {"maxEpsilon": EPSILON}}
            document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "SitePolicy", "spec": spec}
            (home / "policy.yaml").write_text(yaml.safe_dump(document))
            environment = at_home(home, release.environment) | {"STALLS_IN_ROUND": str(STORED_ROUNDS + 1)}
            command = [*METISFL, "join", "bundle.yaml", "--policy", "policy.yaml"]
            site = stack.enter_context(subprocess.Popen(command, cwd=home, env=environment, start_new_session=True))
            stack.callback(os.killpg, site.pid, signal.SIGKILL)

        def charges() -> int:
            return sum(read(ledger).count('"charge"') for ledger in folder.glob("*/metisfl-sites/*/ledger.jsonl"))

        eventually(lambda: charges() == len(POLICIES) * (STORED_ROUNDS + 1), "the third trainings are charged", 100)
    for name in POLICIES:
        (folder / name / "entries.jsonl").write_text(release.metisfl(folder / name, "ledger", "--json"))


if __name__ == "__main__":
    main()
