"""Runs a simulation from the user's process: prepares the folder, starts the coordination process, and follows it."""

import hashlib
import os
import signal
import time
from collections.abc import Mapping
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from multiprocessing.connection import Connection
from pathlib import Path

from metisfl.host.disks import DiskError, disk_errors
from metisfl.host.files import write_text
from metisfl.host.platforms import usable_processors
from metisfl.launcher.endings import ending_of, last_lines
from metisfl.launcher.interrupts import Interrupted, Interrupts
from metisfl.launcher.parent import Launcher, end_child, python_module
from metisfl.project.study import Study
from metisfl.spec import Federation
from metisfl.variables import LearnerVariable
from metisfl_driver.local.definition import Definition
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.preparation import prepare_run
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError
from metisfl_driver.local.frozen_code import FrozenCode, frozen_code
from metisfl_driver.local.inputs.seed import with_seed
from metisfl_driver.local.plan import HostSettings, learners_environment
from metisfl_driver.local.results.outcome import FailedProcess, Outcome, result_lines
from metisfl_driver.local.run import interrupted
from metisfl_simulation.messages import Ended, Note, SimulationRequest, Status
from metisfl_simulation.population.clients import Clients
from metisfl_simulation.population.file import Population, read_population
from metisfl_simulation.progress import SimulationProgress
from metisfl_simulation.scenario import Scenario
from metisfl_simulation.workers.processes import WorkerProcesses, gpus_of_workers, worker_environment

STOP_SECONDS = 30.0
"""The time that the coordination process gets, after an interrupt, to finish a commit and to end its workers."""

_EXIT_SECONDS = 2.0


def scenario_of(
    definition: Definition, population: Path | Population | None, *, training: bool, resumed: Path | None = None
) -> Scenario:
    """Return the scenario of a federation, with clients drawn from the population.

    Trace files are looked up beside the population's file, or else in the current folder. `resumed` is the folder of
    the simulation that is continued. Raises InputError.
    """
    folder = Path()
    if isinstance(population, Path):
        folder = population.parent
        population = read_population(population)
    elif population is None:
        population = Population()
    federation = with_seed(definition.federation, resumed=RunFolder(resumed) if resumed else None)

    def scenario_with(population: Population) -> Scenario:
        return Scenario(federation, population, Clients.of(population, federation.spec, folder), training)

    seeded = population.model_copy(update={"seed": federation.spec.training.seed_unless(population.seed)})
    if resumed is not None and seeded != population:
        # Up to release 0.6.0, the clients did not follow training.seed. Such a simulation keeps its clients.
        unseeded = scenario_with(population)
        if has_same_clients(unseeded, RunFolder(resumed)):
            return unseeded
    return scenario_with(seeded)


def has_same_clients(scenario: Scenario, folder: RunFolder) -> bool:
    """Return whether a folder has a simulation with the clients of this scenario."""
    with suppress(OSError):
        return _digest_file(folder).read_text(encoding="utf-8") == _digest(scenario)
    return False


def _digest(scenario: Scenario) -> str:
    """Return a digest of what must not change when a simulation is resumed."""
    settings = scenario.population.model_dump_json(exclude={"groups"})
    return hashlib.sha256(f"{scenario.clients.digest} {settings} {scenario.training}".encode()).hexdigest()


def _digest_file(folder: RunFolder) -> Path:
    return folder.simulation / "population.sha256"


def launch(
    study: Study,
    scenario: Scenario,
    folder: RunFolder,
    progress: SimulationProgress,
    *,
    resume: bool = False,
    workers: int | None = None,
    ray: str | None = None,
    ray_users: int = 1,
) -> Ended:
    """Run a simulation to its end, and return its outcome.

    All processes have ended when this returns. Failures and interrupts are part of the outcome. Raises RunFolderError,
    DiskError and OSError.
    """
    uid = _prepare(scenario, folder, resume)
    began = time.monotonic()
    log = folder.logs / "controller.log"
    with Interrupts(), closing(progress), ExitStack() as stack:
        progress.open(scenario, str(folder.root))
        code = stack.enter_context(frozen_code(study, folder, progress.note))
        environment = environment_of(scenario.federation, code)
        request = SimulationRequest(
            scenario=scenario,
            folder=folder,
            uid=uid,
            code_for_ray={} if ray is None else study.for_workers(),
            frozen_code=code.kept,
            workers=workers,
            ray=ray,
            ray_users=ray_users,
        )
        launcher = stack.enter_context(Launcher(STOP_SECONDS))
        process, coordination = launcher.connect(python_module("metisfl_simulation.coordination"), environment, log)
        try:
            coordination.send(_local_workers(request, environment))
            coordination.send(request)
            ended = _follow(coordination, progress)
        except Interrupted as interrupt:
            ended = _interrupt(coordination, f"stopped by {interrupt}")
        except EOFError, ConnectionError:
            # A process that has closed its connection may still be writing its traceback.
            ended = _crashed(log, end_child(process, STOP_SECONDS) or 0)
        finally:
            coordination.close()
            end_child(process, _EXIT_SECONDS)
    return replace(ended, outcome=replace(ended.outcome, seconds=time.monotonic() - began))


def environment_of(federation: Federation, code: FrozenCode) -> dict[str, str]:
    """Return the environment variables of a simulation's processes."""
    # One thread for each worker, however many there are, because results can depend on the number of threads.
    host = HostSettings(environment=dict(os.environ), processors=1, import_paths=code.import_paths, code=code)
    # This makes metisfl.run and metisfl.simulate refuse to run when a worker imports the module that calls them.
    return learners_environment(federation, host) | {LearnerVariable.CONTROLLER: "simulation"}


def _local_workers(request: SimulationRequest, environment: Mapping[str, str]) -> list[WorkerProcesses]:
    """Return the workers to start on this machine."""
    scenario = request.scenario
    if request.ray is not None:
        return []
    count = request.workers or min(usable_processors(), scenario.capacity)
    module = scenario.federation.spec.learner.entrypoint.partition(":")[0]
    gpus = gpus_of_workers(scenario.whole.spec, environment)
    workers = []
    for number in range(count if scenario.training else 1):
        log = request.folder.logs / f"worker-{number}.log"
        workers.append(WorkerProcesses(worker_environment(environment, gpus, number), log, module, leads=number == 0))
    return workers


def ending_lines(ended: Ended, folder: RunFolder, resume_command: str) -> list[str]:
    """Return the lines that show a simulation's result in a terminal."""
    # The first line has the real time, and the summary has the simulated one.
    first_line, *other_lines = result_lines(replace(ended.outcome, training_seconds=None), folder, resume_command)
    summary = ended.summary.lines() if ended.summary else []
    return [first_line, *(f"  {line}" for line in summary), *other_lines]


def _prepare(scenario: Scenario, folder: RunFolder, resume: bool) -> str:
    """Prepare the folder, and return the federation's uid. A resumed simulation must have the same clients."""
    digest = _digest(scenario)
    digest_file = _digest_file(folder)
    if resume and RunIdentity.of(folder.root) is not None:
        if not digest_file.exists():
            raise RunFolderError(f"{folder.root} contains a run, not a simulation; continue it with `metisfl run`")
        if digest_file.read_text(encoding="utf-8") != digest:
            raise RunFolderError(
                f"the simulation in {folder.root} cannot be resumed: it was started with other clients, or with "
                "another choice of --no-training"
            )

    uid = prepare_run(folder, scenario.federation, resume, controlled=scenario.for_controller)
    with disk_errors(folder.root):
        folder.simulation.mkdir(exist_ok=True)
        write_text(digest_file, digest)
    return uid


def _follow(coordination: Connection, progress: SimulationProgress) -> Ended:
    """Show progress until the result arrives. Raises EOFError if the coordination process ends without one.

    This needs no deadline, because the coordination process has one for each of its waits.
    """
    while True:
        match coordination.recv():
            case Status() as status:
                progress.update(status)
            case Note(text):
                progress.note(text)
            case Ended() as ended:
                return ended
            case DiskError() as error:
                raise error


def _interrupt(coordination: Connection, message: str) -> Ended:
    """Ask the coordination process to stop, and wait up to STOP_SECONDS for its result.

    The outcome is an interruption with this `message`, unless the federation has ended in the meantime.
    """
    outcome = interrupted(None, message, seconds=0.0)
    deadline = time.monotonic() + STOP_SECONDS
    # The interrupt may have come in the middle of a message, so the rest may be unreadable.
    with suppress(Exception):
        coordination.send(None)
        while coordination.poll(max(0.0, deadline - time.monotonic())):
            if isinstance(ended := coordination.recv(), Ended):
                return ended if ended.outcome.final else Ended(replace(outcome, rounds=ended.outcome.rounds))
    return Ended(outcome)


def _crashed(log: Path, status: int) -> Ended:
    """Return the result for a coordination process that has died, with the last lines of its `log`."""
    message = f"the controller's process {ending_of(status)}"
    if status == -signal.SIGKILL:
        message += ", as happens for lack of memory"
    failed = FailedProcess("controller", log, tuple(last_lines(log, 15)))
    outcome = Outcome(
        complete=False,
        final=False,
        reason="ProcessFailed",
        message=message,
        rounds=0,
        seconds=0.0,
        failed_process=failed,
    )
    return Ended(outcome)
