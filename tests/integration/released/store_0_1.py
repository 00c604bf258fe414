"""Writes `stored_0_1.tar.gz`: what release 0.1.0 leaves on a disk, and what it says of it.

    python -m tests.integration.released.store_0_1

It runs that release's own controller and learners, with TLS, an evaluator and a server optimiser, exports an archive
between two rounds, and stops the run in the middle of one. No keys are kept.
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

from metisfl.api.access import token_headers
from tests.integration.released.release import ROOT, Release, release_in
from tests.support.waiting import eventually

STORED_0_1 = Path(__file__).parent / "stored_0_1.tar.gz"
ROUNDS = 5
FEDERATION = """
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: lines}
spec:
  learner: {entrypoint: "line_learner:LineLearner", parameters: {seconds: "0.3"}}
  training: {epochs: 2, learningRate: "0.1"}
  aggregation: {serverOptimizer: {type: Adam, learningRate: "0.1"}}
  controller: {keepVersions: 2}
  termination: {maxRounds: 100000}
  learnerGroups:
    - {name: silo, replicas: 2}
    - {name: judge, role: Evaluator}
"""


def main() -> None:
    with TemporaryDirectory() as folder:
        release = release_in(Path(folder) / "release", "0.1.0")
        output = Path(folder) / "run"
        _run(release, Path(folder), output)
        with tarfile.open(STORED_0_1, "w:gz") as stored:
            for name in ("history.sqlite", "models", "archive.tar", "said.json", "federation.yaml"):
                stored.add(output / name, name)


def _run(release: Release, folder: Path, output: Path) -> None:
    (folder / "federation.yaml").write_text(FEDERATION)
    shutil.copy(ROOT / "tests" / "integration" / "local" / "line_learner.py", folder)
    command = [sys.executable, "-m", "metisfl", "run", "federation.yaml", "--output", str(output), "--no-progress"]
    with subprocess.Popen(command, cwd=folder, env=release.environment) as run:
        endpoints = eventually(lambda: read(output / "endpoints.json"), "the controller listens", 300)
        headers = token_headers((output / "api-token").read_text())
        address = f"http://{json.loads(endpoints)['http']}"
        with httpx.Client(base_url=address, headers=headers, timeout=60, trust_env=False) as controller:
            eventually(lambda: len(controller.get("/v1/rounds").json()) == ROUNDS, f"{ROUNDS} rounds", 300)
            said = {path: controller.get(path).json() for path in ("/v1/rounds", "/v1/models")}
            (output / "archive.tar").write_bytes(controller.get("/v1/archive").content)
            eventually(lambda: len(controller.get("/v1/rounds").json()) > ROUNDS, "another round")
        run.send_signal(signal.SIGINT)
    (output / "said.json").write_text(json.dumps(said))


def read(path: Path) -> str:
    return path.read_text() if path.exists() else ""


if __name__ == "__main__":
    main()
