"""Lets several simulations import their libraries once, which otherwise takes most of a small one's time."""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from metisfl.host.gpus import visible_gpus
from metisfl.launcher.parent import Launcher
from metisfl.spec import FederationSpec
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.frozen_code import frozen_code
from metisfl_driver.local.inputs.learner_code import program_paths
from metisfl_driver.local.plan import TABLE_MODULES
from metisfl_driver.local.python_api import definition_of
from metisfl_simulation.launch import environment_of


def libraries_of(spec: FederationSpec) -> list[str]:
    """Return the modules that a fork server imports for simulations with the learner of this spec."""
    # Libraries of GPUs do not survive a fork.
    if visible_gpus(os.environ):
        return []
    return [f"{__package__}.preloaded", *(TABLE_MODULES if spec.table else ())]


def preload(launcher: Launcher, modules: Sequence[str], environment: Mapping[str, str]) -> None:
    """Start the launcher's fork server, unless that could change the results."""
    # A fork has one thread for linear algebra, and results can depend on that number.
    if environment["OPENBLAS_NUM_THREADS"] == "1":
        launcher.preload(modules, environment, user_folders=())


@contextmanager
def shared_imports(project: Path) -> Iterator[None]:
    """Fork the simulations of the block from one process that has imported the libraries of a project.

    This is only for projects that were generated and are thrown away: their code is not frozen, and it must not set
    variables for the libraries in `learner.preload`. Raises DefinitionError and OSError.
    """
    definition = definition_of(project, None, {})
    spec = definition.federation.spec
    with Launcher() as launcher:
        scratch = RunFolder(launcher.temporary_folder("metisfl-imports-"))
        with frozen_code(definition.freeze(program_paths()), scratch, notify=lambda _: None) as code:
            if libraries := libraries_of(spec):
                modules = [*libraries, *(spec.learner.preload or ())]
                preload(launcher, modules, environment_of(definition.federation, code))
            with launcher.sharing_server():
                yield
