"""How each system is started, and where it shows its rounds."""

import json
import os
import sqlite3
import subprocess
import sys
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass
from importlib.metadata import distribution
from pathlib import Path
from typing import NamedTuple

from benchmarks.compare import environments
from benchmarks.compare.isolation import in_namespace, offline_settings
from benchmarks.compare.output import tell
from benchmarks.compare.training import rounds
from benchmarks.large.cases import BATCH_SIZE, LEARNING_RATE, Case, Job
from benchmarks.large.peaks import Peaks
from metisfl_bench.isolation import memory_cgroup


class Launch(NamedTuple):
    command: list[str]
    environment: dict[str, str]
    cgroup: Path | None = None
    """The cgroup that the controller must be in."""


class System(ABC):
    controller: str
    """An argument that only the controller's process has."""
    site: str
    """An argument that only the sites' processes have."""

    @abstractmethod
    def title(self) -> str:
        """Its name and version, for the page."""

    @abstractmethod
    def launch(self, case: Case, folder: Path) -> AbstractContextManager[Launch]:
        """Prepare a run in an empty folder. The command must have ended when the block is left."""

    def is_over(self, job: Job, folder: Path, peaks: Peaks) -> bool:
        """Whether the run is over although the command has not ended."""
        return False

    def round_ends(self, job: Job, folder: Path) -> list[float]:
        """The times at which the rounds with an update from every site have ended, in seconds."""
        markers = [rounds.marker(folder, number) for number in range(1, job.rounds + 1)]
        return [marker.stat().st_mtime for marker in markers if marker.exists()]


@dataclass(frozen=True)
class Metisfl(System):
    """`metisfl run` of an installation, with the defaults of all settings that do not define the case."""

    program: Path

    controller = "metisfl_controller"
    site = "metisfl_learner"

    def title(self) -> str:
        output = subprocess.run([self.program, "--version"], stdout=subprocess.PIPE, text=True, check=True).stdout
        return f"release {output.split()[-1]}"

    @contextmanager
    def launch(self, case: Case, folder: Path) -> Iterator[Launch]:
        spec = {
            "learner": {"entrypoint": f"{__package__}.with_metisfl:Site"},
            "training": {"steps": 1, "batchSize": BATCH_SIZE, "learningRate": LEARNING_RATE},
            "termination": {"maxRounds": case.job.rounds},
            "learnerGroups": [{"name": "site", "replicas": case.job.sites}],
        }
        header = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "large"}}
        file = folder / "federation.yaml"
        file.write_text(json.dumps({**header, "spec": spec | case.spec}))
        command = [str(self.program), "run", str(file), "--output", str(folder / "run"), "--no-progress"]

        with memory_cgroup(case.controller_limit) as cgroup:
            if cgroup is None:
                yield Launch(command, {})
            else:
                path = os.pathsep.join([str(Path(__file__).with_name("limited")), str(environments.ROOT)])
                yield Launch(command, {"PYTHONPATH": path, "COMPARE_CGROUP": str(cgroup)}, cgroup)

    def round_ends(self, job: Job, folder: Path) -> list[float]:
        query = """
            SELECT ended_at FROM rounds JOIN participants ON round = number WHERE standing = 'contributed'
            GROUP BY number HAVING count(*) = ? ORDER BY number
        """
        with closing(sqlite3.connect(folder / "run" / "history.sqlite")) as history:
            return [end for (end,) in history.execute(query, [job.sites])]


class Plain(System):
    controller = "controller"
    site = "site"

    def title(self) -> str:
        return "plain program"

    @contextmanager
    def launch(self, case: Case, folder: Path) -> Iterator[Launch]:
        yield Launch([sys.executable, "-m", f"{__package__}.with_plain", self.controller], {})


@dataclass(frozen=True)
class Nvflare(System):
    """Its server and each site start a second process for the job. Only the memory of these counts."""

    python: Path

    controller = "nvflare.private.fed.app.server.runner_process"
    site = "nvflare.private.fed.app.client.worker_process"

    @classmethod
    def installed(cls) -> Nvflare:
        """Install it if necessary, with this environment's PyTorch. Raises CompareError."""
        python = environments.python_of("nvflare", tell)
        environments.add_folder(python, Path(str(distribution("torch").locate_file(""))))
        return cls(python)

    def title(self) -> str:
        return f"NVIDIA FLARE {environments.versions(self.python, 'nvflare')['nvflare']}"

    @contextmanager
    def launch(self, case: Case, folder: Path) -> Iterator[Launch]:
        command = in_namespace(str(self.python), "-m", f"{__package__}.with_nvflare")
        with offline_settings() as offline:
            yield Launch(command, offline)

    def is_over(self, job: Job, folder: Path, peaks: Peaks) -> bool:
        # The deployment outlives its job, also one that has failed.
        return rounds.marker(folder, job.rounds).exists() or peaks.has_lost_a_process()
