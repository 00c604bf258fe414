"""How each system is started, and where it shows its rounds and its model."""

from __future__ import annotations

import json
import os
import signal
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch

import metisfl
from benchmarks.compare import environments
from benchmarks.compare.isolation import in_namespace, offline_settings
from benchmarks.compare.training import rounds, work
from benchmarks.compare.training.cases import Case, package_of
from benchmarks.compare.training.models import PROBLEMS


class Launch(NamedTuple):
    command: list[str]
    environment: dict[str, str]


class System(ABC):
    stop_signals: tuple[int, ...] = (signal.SIGTERM, signal.SIGKILL)

    @abstractmethod
    def launch(self, case: Case, folder: Path) -> AbstractContextManager[Launch]:
        """Prepare a run in an empty folder. The command must have ended when the block is left."""

    @abstractmethod
    def round_file(self, folder: Path, number: int) -> Path:
        """The file that appears when this round has ended."""

    @abstractmethod
    def model_file(self, folder: Path, number: int) -> Path:
        """The file with the model after this round, which is the last timed one."""

    @abstractmethod
    def read_model(self, path: Path) -> work.Weights: ...

    @abstractmethod
    def versions(self) -> dict[str, str | None]: ...


@dataclass(frozen=True)
class Own(System):
    """`metisfl run` or `metisfl simulate`, with the defaults of all settings that do not define the work."""

    subcommand: str

    @contextmanager
    def launch(self, case: Case, folder: Path) -> Iterator[Launch]:
        file = folder / "federation.yaml"
        file.write_text(json.dumps(_federation(case)))
        program = Path(sys.executable).with_name("metisfl")
        command = [str(program), self.subcommand, str(file), "--output", str(folder / "run"), "--no-progress"]
        yield Launch(command, {"PYTHONPATH": str(environments.ROOT)})

    def round_file(self, folder: Path, number: int) -> Path:
        return folder / "run" / "models" / f"v{number:06}.safetensors"

    def model_file(self, folder: Path, number: int) -> Path:
        return self.round_file(folder, number)

    def read_model(self, path: Path) -> work.Weights:
        return metisfl.read_model(path)

    def versions(self) -> dict[str, str | None]:
        # The metadata of an editable installation can be older than the checkout.
        return {"metisfl-operator": metisfl.__version__, "torch": str(torch.__version__)}


@dataclass(frozen=True)
class Peer(System):
    """Another system, which runs in its own environment and in a network namespace that has only loopback."""

    name: str
    python: Path

    # Some would take many seconds to stop by themselves, and their files are in the run's temporary folder.
    stop_signals = (signal.SIGKILL,)

    @contextmanager
    def launch(self, case: Case, folder: Path) -> Iterator[Launch]:
        path = [str(environments.ROOT)]
        if self.name == "nvflare":
            path.insert(0, str(environments.SHORT_WAITS))
        environment = {"PYTHONPATH": os.pathsep.join(path), "OMP_NUM_THREADS": "1", "TMPDIR": str(folder)}
        arguments = ["-m", f"{__package__}.with_{self.name.replace('-', '_')}"]
        if self.name == "pfl":
            cores = len(os.sched_getaffinity(0))
            arguments = [*environments.torchrun(cores), *arguments]
        command = in_namespace(str(self.python), *arguments)
        with offline_settings() as offline:
            yield Launch(command, environment | offline)

    def round_file(self, folder: Path, number: int) -> Path:
        return rounds.marker(folder, number)

    def model_file(self, folder: Path, number: int) -> Path:
        return rounds.model_file(folder, number)

    def read_model(self, path: Path) -> work.Weights:
        with np.load(path) as arrays:
            return dict(arrays)

    def versions(self) -> dict[str, str | None]:
        return environments.versions(self.python, environments.PEERS[package_of(self.name)].name, "torch")


def installed(name: str, tell: Callable[[str], None]) -> System:
    """The system with this name. Another system is installed if necessary. Raises CompareError."""
    if package_of(name) not in environments.PEERS:
        return Own(name)
    python = environments.python_of(package_of(name), tell)
    environments.add_package(python, "torch", str(torch.__version__), tell)
    return Peer(name, python)


def _federation(case: Case) -> dict[str, Any]:
    spec = {
        "learner": {"entrypoint": f"{__package__}.with_metisfl:Site"},
        "training": {"batchSize": PROBLEMS[case.model].batch_size, "learningRate": str(work.LEARNING_RATE)},
        "termination": {"maxRounds": case.most_rounds},
        "learnerGroups": [{"name": "site", "replicas": case.learners}],
    }
    return {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "compare"}, "spec": spec}
