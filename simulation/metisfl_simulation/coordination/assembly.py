"""Creates workers, controller and clients, runs the simulation, and reports to the user's process."""

import asyncio
import gc
import math
import os
import signal
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import cache, partial
from multiprocessing.connection import Connection
from typing import TYPE_CHECKING

from metisfl.api import WarningDocument
from metisfl.archive.manifest import FROZEN_FILE, HISTORY
from metisfl.display.formatting import compiling
from metisfl.display.progress_lines import ProgressLines
from metisfl.display.site_names import SiteNames
from metisfl.display.warnings import WIDENED_NOTE, NewWarnings
from metisfl.extensions.loading import ExtensionError
from metisfl.faults import fault_in
from metisfl.federation.earlier_defaults import began_with_earlier_defaults, with_earlier_defaults
from metisfl.federation.sources import Sources
from metisfl.federation.terms import is_plain_mean, transport_of
from metisfl.host.disks import DiskError, disk_errors
from metisfl.host.library_defaults import LIBRARY_DEFAULTS
from metisfl.launcher.parent import Launcher
from metisfl.logs import logger
from metisfl.text import plural
from metisfl.time_limits import HANG_SECONDS
from metisfl.wire.held import difference_sections
from metisfl_controller.cgroups import available_cpus, available_memory
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.conductor.monitoring.final_version.account import Population
from metisfl_controller.conductor.view import ConductorView
from metisfl_controller.configuration import Configuration
from metisfl_controller.creation import create_conductor
from metisfl_controller.custom_classes import load_all
from metisfl_controller.libraries import allow_scipy
from metisfl_controller.rounds.phases import Phase
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.settings import Address, Settings
from metisfl_controller.state.records import DiskFailedError, StateError
from metisfl_controller.state.splits import began_by_position
from metisfl_driver.local.plan import THREAD_VARIABLES
from metisfl_driver.local.results.outcome import Outcome
from metisfl_driver.local.run import Failure
from metisfl_learner.layout_flags import LayoutFlags
from metisfl_simulation.coordination.clock import SimulatedClock
from metisfl_simulation.coordination.learners import Learners, RealLearners, StandIns
from metisfl_simulation.coordination.results import write_results
from metisfl_simulation.coordination.simulation import Simulation
from metisfl_simulation.coordination.statistics import ClientSums
from metisfl_simulation.coordination.tally import Tally
from metisfl_simulation.coordination.tasks import Traffic
from metisfl_simulation.errors import LearnerEndedError, SimulationError
from metisfl_simulation.messages import Ended, Note, SimulationRequest, Status
from metisfl_simulation.workers import jobs
from metisfl_simulation.workers.gpu_memory import Footprint, workers_that_fit
from metisfl_simulation.workers.local import LocalWorker, when_readable
from metisfl_simulation.workers.pool import Worker, Workers
from metisfl_simulation.workers.processes import WorkerProcesses, gpus_of_workers, worker_environment

if TYPE_CHECKING:
    from metisfl_simulation.workers.on_ray import RayCluster

STATUS_SECONDS = 0.5
MIN_PATIENCE_SECONDS = 1800.0
SLOW_SETUP_SECONDS = 20.0
USUAL_SETUP_SECONDS = 0.02
"""The usual time to create a learner, for each task and each connected client. A cache cannot save much of this."""

_OBJECTS_PER_CLIENT = 50
_SLOW_SETUP = "creating learners takes longer than training them; load the data in a function with @functools.cache"
_NOT_REPEATABLE = (
    "a new instance of the learner trains differently from one that has trained before. A simulation creates one for "
    "each task, so attributes of self are lost: keep state in context.state, and seed random numbers with task.seed"
)
_CONNECTED_ANEW = "the clients connect anew, so the model may differ from that of an uninterrupted simulation"


class Coordination:
    """Runs one simulation in the coordination process.

    `environment` is the environment of its workers. `processes` are those of the local workers, which have started.
    """

    def __init__(
        self,
        request: SimulationRequest,
        user: Connection,
        environment: dict[str, str],
        launcher: Launcher,
        processes: Sequence[WorkerProcesses],
    ) -> None:
        if began_with_earlier_defaults(request.folder.root / HISTORY):
            federation = with_earlier_defaults(request.scenario.federation)
            request = replace(request, scenario=replace(request.scenario, federation=federation))
        self._request = request
        self._scenario = request.scenario
        self._user = user
        self._environment = environment
        self._launcher = launcher
        self._processes = processes
        self._began = time.monotonic()
        self._tally = Tally(request.folder, len(request.scenario.clients))
        self._clock = SimulatedClock(self._tally.epoch)
        self._conductor: Conductor | None = None
        self._sums = ClientSums(request.scenario.clients, request.folder.learner_states)
        self._may_advise_cache = True
        self._warnings = NewWarnings()

    async def run(self) -> Ended | DiskError:
        """Run until the federation has ended, fails, or is interrupted by the user's process."""
        loop = asyncio.get_running_loop()
        simulating = asyncio.create_task(self._simulate())

        @cache  # A second cancellation would interrupt the cleanup.
        def interrupt() -> None:
            loop.remove_reader(self._user.fileno())
            simulating.cancel()

        when_readable(self._user, interrupt)
        loop.add_signal_handler(signal.SIGTERM, interrupt)
        while not simulating.done():
            self._report_progress()
            await asyncio.wait({simulating}, timeout=STATUS_SECONDS)

        try:
            with disk_errors(self._request.folder.root):
                ended = simulating.result()
            return replace(ended, outcome=replace(ended.outcome, shown_warnings=self._warnings.shown))
        except asyncio.CancelledError:
            return self._unfinished_result("Interrupted", "stopped by SIGTERM", interrupted=True)
        except (DiskError, DiskFailedError) as error:
            return DiskError(str(error))
        except (SimulationError, ExtensionError, StateError) as error:
            return self._unfinished_result("SimulationFailed", str(error))

    async def _simulate(self) -> Ended:
        """Start the workers and the controller, inspect the first learner, and run all rounds."""
        allow_scipy()
        load_all(self._scenario.for_controller.spec)
        async with AsyncExitStack() as stack:
            setup = self._setup()
            conductor = None
            # Learners must fit a stored model, which an earlier release may have written. Without one, workers start
            # while the conductor is being created.
            if (self._request.folder.root / HISTORY).exists():
                conductor = await self._start_conductor(stack)
                stored = conductor.committed.model_format
                flags = LayoutFlags.of_new_federation(plain_mean=is_plain_mean(self._scenario.whole.spec))
                flags = replace(flags, wrapped_name=stored.wrapped_name, frozen_scales=stored.frozen_scales)
                flags = replace(flags, widens_16_bits=stored.widens_16_bits)
                setup = replace(setup, layout_flags=flags)
            cluster = self._connect_to_ray(stack, setup)
            workers = self._start_workers(stack, self._create_workers(setup, cluster))
            self._sums.workers = workers
            self._sums.has_workers.set()
            if (table := self._scenario.for_controller.spec.table) is not None and table.has_statistics:
                conductor = conductor or await self._start_conductor(stack)
                await conductor.settle()  # The controller asks its questions in the background.
                workers.statistics = conductor.tables.statistics.for_join if conductor.tables.statistics else ""
            introducing = workers.submit(jobs.Introduce(self._scenario.clients.first_name, self._scenario.training))
            conductor = conductor or await self._start_conductor(stack)

            introduction = await workers.answer(introducing, jobs.Introduction)
            # Each instance of such a learner builds and loads a pretrained network, which no cache can hold.
            self._may_advise_cache = not introduction.needs_initial_model
            if introduction.description.has_widened:
                self._send(Note(f"note: {WIDENED_NOTE}"))
            if not introduction.repeatable:
                conductor.committed.warnings.add("LearnerNotRepeatable", _NOT_REPEATABLE)
            if introduction.uses_gpu and cluster is None:
                self._share_gpus(workers, introduction.footprint)
            elif introduction.uses_gpu and cluster is not None and cluster.has_gpus:
                count = cluster.workers_that_fit(introduction.footprint, self._scenario.capacity)
                await workers.use_reserved_gpus(cluster.size, self._request.workers or count, cluster.workers)

            evaluators_workers = workers
            if (
                introduction.evaluator_needs_own_process
                and self._scenario.training
                and self._scenario.whole.spec.evaluator_groups
            ):
                evaluators_workers = self._start_workers(stack, [self._worker_for_evaluators(setup)], beside=workers)
                evaluators_workers.statistics = workers.statistics
            learners = await self._create_learners(workers, evaluators_workers, introduction)
            return await self._run_rounds(conductor, learners, self._traffic(introduction))

    async def _run_rounds(self, conductor: Conductor, learners: Learners, traffic: Traffic) -> Ended:
        """Simulate until the federation ends, and write the results."""
        gc.freeze()
        # A round creates and frees many objects without cycles. Those alone must not start a collection.
        gc.set_threshold(50_000 + _OBJECTS_PER_CLIENT * self._scenario.capacity, 20, 50)
        gc.enable()
        scenario = self._scenario
        view = ConductorView(conductor)
        if view.version and view.phase is not Phase.ENDED and not scenario.resumes_exactly:
            self._send(Note(_CONNECTED_ANEW))

        failure = None
        try:
            await Simulation(scenario, conductor, learners, self._clock, self._tally, traffic).run()
        except LearnerEndedError as error:
            failure = Failure(str(error), fault=fault_in(str(error)))
        if scenario.training and scenario.rotates:
            sample = f"at most {scenario.capacity:,} of {len(scenario.clients):,}"
            self._send(Note(f"the clients' metrics are those of a sample, because {sample} are connected at once"))
        return await write_results(
            scenario=scenario,
            view=view,
            folder=self._request.folder,
            clock=self._clock,
            tally=self._tally,
            seconds=time.monotonic() - self._began,
            failure=failure,
            progress=ProgressLines(lambda line: self._send(replace(self._status(), activity=line))),
        )

    def _setup(self) -> jobs.Setup:
        folder = self._request.folder
        return jobs.Setup(
            federation=self._scenario.whole,
            uid=self._request.uid,
            partitions=self._scenario.partitions,
            frozen_file=folder.versions / FROZEN_FILE,
            stable_split=not began_by_position(folder.history),
        )

    def _start_workers(
        self, stack: AsyncExitStack, members: Sequence[Worker], beside: Workers | None = None
    ) -> Workers:
        deadline_seconds = self._scenario.federation.spec.protocol.member.round_deadline_seconds
        patience_seconds = max(MIN_PATIENCE_SECONDS, 3.0 * deadline_seconds) if deadline_seconds else HANG_SECONDS
        workers = Workers(members, patience_seconds, lambda text: self._send(Note(text)), beside)
        stack.push_async_callback(workers.close)
        return workers

    def _share_gpus(self, workers: Workers, footprint: Footprint | None) -> None:
        """Keep as many local workers as fit on the GPUs, or as the user has asked for."""
        gpus = len(gpus_of_workers(self._scenario.whole.spec, self._environment))
        if self._request.workers:
            count = workers.count
        elif gpus:
            count = workers_that_fit(footprint, gpus, available_cpus(), available_memory())
        else:
            count = 1  # The learner names its GPU, which may not be the one that was measured.
        workers.use_gpus(gpus or 1, count)

    def _connect_to_ray(self, stack: AsyncExitStack, setup: jobs.Setup) -> RayCluster | None:
        """Return the Ray cluster that the user has named, if any."""
        request = self._request
        if request.ray is None:
            return None
        from metisfl_simulation.workers.on_ray import ray_cluster

        variables = {name: self._environment[name] for name in (*THREAD_VARIABLES, *LIBRARY_DEFAULTS)}
        return stack.enter_context(ray_cluster(request.ray, setup, request.code_for_ray, variables, request.ray_users))

    def _create_workers(self, setup: jobs.Setup, cluster: RayCluster | None) -> Sequence[Worker]:
        """Return actors in the Ray cluster, or else local processes."""
        if cluster is not None:
            return cluster.workers(self._request.workers or cluster.size)

        leader = LocalWorker(setup, self._launcher, self._processes[0])
        others = [LocalWorker(setup, self._launcher, processes, leader) for processes in self._processes[1:]]
        return [leader, *others]

    def _worker_for_evaluators(self, setup: jobs.Setup) -> Worker:
        """Return a worker on this machine that runs no clients."""
        spec = self._scenario.whole.spec
        environment = worker_environment(self._environment, gpus_of_workers(spec, self._environment), 0)
        log = self._request.folder.logs / "worker-evaluators.log"
        module = spec.learner.entrypoint.partition(":")[0]
        return LocalWorker(setup, self._launcher, WorkerProcesses(environment, log, module, leads=False))

    async def _start_conductor(self, stack: AsyncExitStack) -> Conductor:
        conductor = await self._create_conductor()
        stack.push_async_callback(conductor.close)
        monitor = conductor.monitoring.monitor
        monitor.population = Population(is_known=not self._scenario.rotates, stays=False)
        conductor.machine.termination.learners_take_turns = self._scenario.rotates
        if conductor.tables.statistics is not None:
            conductor.tables.statistics.rounds.simulated = partial(self._sums.total, monitor.reported)
        await conductor.start()
        self._conductor = conductor
        return conductor

    async def _create_conductor(self) -> Conductor:
        scenario = self._scenario
        folder = self._request.folder
        federation = scenario.for_controller
        no_address = Address("", 0)
        threads = min(federation.spec.controller.threads or os.cpu_count() or 1, available_cpus())
        # The time of the end is simulated, and can be later than the real time at which the user continues.
        continue_before = math.inf if folder.continued.exists() else None
        settings = Settings(folder.federation, folder.root, no_address, no_address, threads)
        return await create_conductor(
            replace(settings, continue_before=continue_before, frozen_code=self._request.frozen_code),
            Configuration(federation, Sources.on_one_machine(scenario.whole.spec, scenario.partitions), digest=""),
            self._request.uid,
            self._clock,
            logger("metisfl.controller"),
            plan=replace(Plan.of(federation.spec), group_sizes=scenario.clients.sizes, external_groups=frozenset()),
            simulated=True,
        )

    async def _create_learners(
        self, workers: Workers, evaluators_workers: Workers, introduction: jobs.Introduction
    ) -> Learners:
        """Return what answers the clients' tasks. Without training, these are stand-ins, and the workers are ended."""
        scenario = self._scenario
        if scenario.training:
            states = self._request.folder.learner_states
            return RealLearners(workers, introduction, scenario.clients, states, self._tally.counts, evaluators_workers)
        await workers.close()
        return StandIns(introduction, scenario.clients, transport_of(scenario.for_controller.spec))

    def _traffic(self, introduction: jobs.Introduction) -> Traffic:
        """Return the sizes of transfers for the real model and codec, also in a simulation without training."""
        transport = transport_of(self._scenario.federation.spec)
        description = introduction.description
        layout, _ = description.unsent.agreed(description.layout, without_ties=True)
        whole = transport.download_sections(layout)
        difference = None
        if transport.holds and not self._scenario.training:
            difference = sum(difference_sections(whole).sizes)
        return Traffic(
            down=sum(whole.sizes),
            up=transport.upload_bytes(layout),
            unrounded=whole.unrounded().nbytes,
            difference=difference,
        )

    def _unfinished_result(self, reason: str, message: str, *, interrupted: bool = False) -> Ended:
        """Return the result of a simulation that has stopped before its federation ended."""
        committed = self._conductor.committed if self._conductor else None
        latest = committed.checkpoints.latest if committed else None
        outcome = Outcome(
            complete=False,
            final=False,
            reason=reason,
            message=message,
            rounds=latest.version if latest else 0,
            seconds=time.monotonic() - self._began,
            interrupted=interrupted,
            fault=fault_in(message),
            warnings=self._named_warnings(),
            shown_warnings=self._warnings.shown,
        )
        return Ended(outcome)

    def _named_warnings(self) -> list[WarningDocument]:
        warnings = self._conductor.committed.warnings if self._conductor else ()
        return list(map(SiteNames(self._scenario.for_controller.spec).in_warning, warnings))

    def _report_progress(self) -> None:
        """Send the status and any new warnings to the user's process. Note once if creating learners is slow."""
        self._send(self._status())
        for line in self._warnings.lines(self._named_warnings()):
            self._send(Note(line))

        counts = self._tally.counts
        usual_setup_seconds = USUAL_SETUP_SECONDS * (counts.tasks + self._scenario.capacity)
        tolerated_seconds = max(SLOW_SETUP_SECONDS, usual_setup_seconds, 2 * counts.real_training_seconds)
        is_setup_slow = counts.real_setup_seconds > tolerated_seconds
        if is_setup_slow and self._may_advise_cache:
            self._may_advise_cache = False
            self._send(Note(_SLOW_SETUP))

    def _status(self) -> Status:
        conductor = self._conductor
        if conductor is None or conductor.machine.version is None:
            kernels = conductor.models.compilation.progress if conductor else None
            return Status(compiling(kernels) if kernels else "creating learners")  # type: ignore[arg-type]

        evaluated, metrics = _latest_metrics(conductor)
        return Status(
            activity=_activity(conductor),
            rounds=conductor.machine.version,
            simulated_seconds=self._clock.now,
            evaluated=evaluated,
            metrics=metrics,
        )

    def _send(self, message: Status | Note) -> None:
        # If the user's process is gone, the simulation is being interrupted.
        with suppress(OSError):
            self._user.send(message)


def _activity(conductor: Conductor) -> str:
    """Describe what the controller is doing, for the progress line."""
    machine = conductor.machine
    if machine.round is None:
        return "evaluating" if machine.phase in (Phase.EVALUATING, Phase.ENDED) else "waiting for clients"
    if not machine.round.participants:
        return "training"
    training = f"training with {plural(machine.round.participants, 'client')}"
    # Clients of equal speed all deliver at the same simulated time, so a short round is mostly seen before any has.
    return f"{training}, {machine.round.contributions} done" if machine.round.contributions else training


def _latest_metrics(conductor: Conductor) -> tuple[int | None, dict[str, float] | None]:
    """Return the newest version that has metrics, and their values. The evaluators' metrics take precedence."""
    evaluations = conductor.committed.evaluations
    for metrics_by_version in (evaluations.evaluator_metrics, evaluations.version_metrics):
        for version in reversed(metrics_by_version):
            if metrics_by_version[version]:
                return version, {name: mean.value for name, mean in metrics_by_version[version].items()}
    return None, None
