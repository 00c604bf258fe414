"""Writes `stored_0_2_dev.tar.gz`: folders of runs of release 0.2.0.dev, each interrupted in its third round.

    python -m tests.integration.released.store_0_2_dev

Beside each folder `run` are its Federation file, an archive, and what the controller said of its rounds. No keys are
kept, so a resumed run issues new certificates.
"""

from __future__ import annotations

import json
import shutil
import signal
import subprocess
import sys
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

import httpx
import yaml

from metisfl.api.access import token_headers
from tests.integration.released.release import Release, release_in
from tests.integration.released.store_0_1 import read
from tests.support.waiting import eventually

STORED_0_2_DEV = Path(__file__).with_name("stored_0_2_dev.tar.gz")
LEARNER = Path(__file__).with_name("step_learner.py")
STORED_ROUNDS, ROUNDS = 2, 4

MASKS = {"privacy": {"secureAggregation": {"type": "Masks"}}}
_GROUP, _SILO = {"name": "north", "aggregator": {"learners": 3}}, {"name": "silo", "replicas": 3}
SPECS = {
    "masks": MASKS | {"learnerGroups": [_SILO]},
    "aggregator": {"learnerGroups": [_GROUP, _SILO]},
    "masks-and-aggregator": MASKS | {"learnerGroups": [_GROUP]},
}


def main() -> None:
    with TemporaryDirectory() as temporary, tarfile.open(STORED_0_2_DEV, "w:gz") as stored:
        release = release_in(Path(temporary) / "release", "0.2.0.dev")
        for name, spec in SPECS.items():
            folder = Path(temporary) / name
            folder.mkdir()
            run_and_interrupt(release, folder, spec)
            stored.add(folder, name, filter=kept)


def kept(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
    return None if Path(entry.name).name in {"tls", "api-token", "logs", "report.html", "__pycache__"} else entry


def write_federation(folder: Path, spec: dict[str, object]) -> None:
    spec = {"learner": {"entrypoint": "step_learner:StepLearner"}, "termination": {"maxRounds": ROUNDS}} | spec
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "steps"}, "spec": spec}
    (folder / "federation.yaml").write_text(yaml.safe_dump(document))


def run_and_interrupt(release: Release, folder: Path, spec: dict[str, object]) -> None:
    write_federation(folder, spec)
    shutil.copy(LEARNER, folder)
    command = [sys.executable, "-m", "metisfl", "run", "federation.yaml", "--output", "run", "--no-progress"]
    environment = release.environment | {"STALLS_IN_ROUND": str(STORED_ROUNDS + 1)}
    with subprocess.Popen(command, cwd=folder, env=environment) as run:
        try:
            endpoints = eventually(lambda: read(folder / "run" / "endpoints.json"), "the controller listens", 60)
            headers = token_headers((folder / "run" / "api-token").read_text())
            address = f"http://{json.loads(endpoints)['http']}"
            with httpx.Client(base_url=address, headers=headers, timeout=60, trust_env=False) as controller:
                eventually(lambda: controller.get("/v1/rounds").is_success, "the controller has started", 60)
                eventually(lambda: len(controller.get("/v1/rounds").json()) == STORED_ROUNDS, "the rounds end", 60)
                if "table" in spec:
                    (folder / "statistics.json").write_bytes(controller.get("/v1/statistics").content)
                (folder / "rounds.json").write_bytes(controller.get("/v1/rounds").content)
                (folder / "archive.tar").write_bytes(controller.get("/v1/archive").content)
        finally:
            run.send_signal(signal.SIGINT)


if __name__ == "__main__":
    main()
