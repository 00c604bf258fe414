"""Starts the processes of local workers. It imports little, so that they can start before the controller is loaded."""

from collections.abc import Mapping, Sequence
from multiprocessing.connection import Connection
from pathlib import Path
from typing import TYPE_CHECKING

from metisfl.host.gpus import VISIBLE_GPUS, visible_gpus
from metisfl.launcher.parent import Child, Launcher, python_module

if TYPE_CHECKING:
    from metisfl.spec import FederationSpec

WORKER_MODULE = "metisfl_simulation.workers"

WHOLE_MODULE = "module"
ITS_LIBRARIES = "libraries"


def gpus_of_workers(spec: FederationSpec, environment: Mapping[str, str]) -> list[str]:
    """Return the GPUs that are divided among workers. There are none if parameter `device` names one by its number."""
    parameter_sets = [spec.learner.parameters, *(group.parameters for group in spec.learner_groups)]
    if any(":" in parameters.get("device", "") for parameters in parameter_sets):
        return []
    return visible_gpus(environment)


def worker_environment(environment: Mapping[str, str], gpus: Sequence[str], number: int) -> Mapping[str, str]:
    """Return an environment with one visible GPU. Otherwise, a worker's clients would hold memory on all of them."""
    return {**environment, VISIBLE_GPUS: gpus[number % len(gpus)]} if gpus else environment


class WorkerProcesses:
    """Starts the processes of one worker: the first, and those that replace it. Its methods raise OSError.

    While it waits for jobs, the first process imports the user's `module` if the worker `leads`, and otherwise only the
    libraries of that module. Later processes do neither, so that a crash of the import is blamed on a job.
    """

    def __init__(self, environment: Mapping[str, str], log: Path, module: str, *, leads: bool) -> None:
        self.log = log
        self._environment = environment
        self._early_import = (WHOLE_MODULE if leads else ITS_LIBRARIES, module)
        self._waiting: tuple[Child, Connection] | None = None

    def start_first(self, launcher: Launcher) -> None:
        self._waiting = launcher.connect(python_module(WORKER_MODULE, *self._early_import), self._environment, self.log)

    def next(self, launcher: Launcher) -> tuple[Child, Connection]:
        """Return the first process with the connection to it, and after that a new one for each call."""
        started = self._waiting or launcher.connect(python_module(WORKER_MODULE), self._environment, self.log)
        self._waiting = None
        return started
