"""What the processes of a sweep do. Each does one job, sends its progress, and ends with `Done`."""

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, NamedTuple

from metisfl.federation.terms import required_capabilities
from metisfl.host.disks import DiskError
from metisfl.project.study import Study
from metisfl.spec import FederationSpec
from metisfl.wire.capabilities import announced, refusal
from metisfl_driver.display.interface import Snapshot
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError
from metisfl_driver.local.results.rows import LabelledRun
from metisfl_simulation.baselines import pooling_problem
from metisfl_simulation.errors import InputError
from metisfl_simulation.launch import launch, scenario_of
from metisfl_simulation.messages import Note, Status
from metisfl_simulation.population.file import Population
from metisfl_simulation.progress import SimulationProgress
from metisfl_simulation.sweeps.plan import Run


class Done(NamedTuple):
    problem: str = ""
    is_disk_error: bool = False


@dataclass(frozen=True)
class Check:
    """Imports the classes of a run, and checks that its learner supports the settings of each of the `specs`."""

    specs: Mapping[str, FederationSpec]

    def do(self, user: Connection) -> Done:
        from metisfl.extensions.loading import ExtensionError
        from metisfl_controller.custom_classes import load_all
        from metisfl_learner.user_code.loading import EntrypointError, load_class

        for name, spec in self.specs.items():
            try:
                load_all(spec)
                learner_class = load_class(spec.learner.entrypoint)
            except (EntrypointError, ExtensionError) as error:
                return Done(f"{name}: {error}")
            problem = refusal(required_capabilities(spec), announced(learner_class.supports))
            if problem := problem or pooling_problem(spec, learner_class):
                return Done(f"{name}: {problem}")
        return Done()


@dataclass(frozen=True)
class Train:
    """Simulates or runs one run, as the command would in the user's `environment`."""

    run: Run
    folder: RunFolder
    population: Path | Population | None
    environment: Mapping[str, str]
    study: Study
    workers: Mapping[str, Any]
    """The arguments of `launch` that choose the workers."""

    def do(self, user: Connection) -> Done:
        os.environ.clear()
        os.environ.update(self.environment)
        definition = self.run.definition
        options: dict[str, Any] = {"resume": self.folder.root.exists()}
        try:
            if self.run.obstacle:
                outcome = definition.run(self.study, self.folder, _Relay(user), **options)
            else:
                scenario = replace(scenario_of(definition, self.population, training=True), shows_time=False)
                outcome = launch(self.study, scenario, self.folder, _Relay(user), **options, **self.workers).outcome
        except DiskError as error:
            return Done(str(error), is_disk_error=True)
        except (InputError, RunFolderError, OSError) as error:
            return Done(str(error))
        for warning in outcome.warnings:
            user.send(Note(f"warning {warning.reason}: {warning.message}"))
        if outcome.record is not None and outcome.record.final:
            return Done(LabelledRun(self.run.name, {}, outcome.record).failure)
        return Done("" if outcome.complete else outcome.message or outcome.reason)


class _Relay(SimulationProgress):
    """Sends the progress of a simulation or a run to the sweep."""

    def __init__(self, user: Connection) -> None:
        self._user = user

    def update(self, status: Status | Snapshot) -> None:
        self._send(status if isinstance(status, Status) else Status("", status.document.committed_rounds))

    def note(self, text: str) -> None:
        if not text.startswith("warning:"):  # The outcome has those that have not been withdrawn.
            self._send(Note(text))

    def open(self, *_: object) -> None:
        """Do nothing, because the sweep has one display for all runs."""

    show_address = progress = close = open

    def _send(self, message: Status | Note) -> None:
        with suppress(OSError):  # If the sweep is gone, the run is being interrupted.
            self._user.send(message)
