"""Workers that are actors in a Ray cluster."""

import math
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkdtemp
from typing import Any
from weakref import WeakKeyDictionary

import ray

from metisfl.host.search_path import put_standard_library_first
from metisfl_learner.updates.results import ReceivedModel
from metisfl_learner.user_code.loading import preload_in_workers
from metisfl_simulation.errors import SimulationError
from metisfl_simulation.states import write_state
from metisfl_simulation.workers.gpu_memory import Footprint, workers_that_fit
from metisfl_simulation.workers.jobs import Answer, Job, Setup, Version
from metisfl_simulation.workers.pool import WorkerLostError
from metisfl_simulation.workers.runner import Runner


@contextmanager
def ray_cluster(
    address: str, setup: Setup, code: Mapping[str, bytes], environment: Mapping[str, str], users: int = 1
) -> Iterator[RayCluster]:
    """Connect to Ray. The cluster is divided among the `users`, the simulations that run at once.

    Raises SimulationError.
    """
    try:
        ray.init(address=address)
    except (ConnectionError, ValueError, RuntimeError) as error:
        raise SimulationError(f"cannot connect to the Ray cluster at {address}: {error}") from error
    try:
        nodes = [node["Resources"] for node in ray.nodes() if node["Alive"] and node["Resources"].get("CPU", 0) >= 1]
        if not nodes:
            raise SimulationError(f"the Ray cluster at {address} has no CPUs for workers")
        yield RayCluster(nodes, users, (setup, ray.put(code)), environment)
    finally:
        ray.shutdown()


class RayCluster:
    """The part of a cluster that one simulation uses. `nodes` has the resources of each node that has a CPU."""

    def __init__(
        self,
        nodes: Sequence[Mapping[str, float]],
        users: int,
        arguments: tuple[Any, ...],
        environment: Mapping[str, str],
    ) -> None:
        self._gpu_nodes = [node for node in nodes if node.get("GPU", 0) >= 1]
        self._arguments = arguments
        self._environment = environment
        self._stored_versions: WeakKeyDictionary[Version, Any] = WeakKeyDictionary()

        # A worker with a GPU also needs a CPU.
        gpus = sum(int(min(node["GPU"], node["CPU"])) for node in self._gpu_nodes)
        cpus = sum(int(node["CPU"]) for node in nodes)
        self.size = max(1, (gpus or cpus) // users)
        """The number of GPUs for this simulation, or of CPUs if the cluster has no GPU."""
        self.has_gpus = gpus > 0

    def workers_that_fit(self, footprint: Footprint | None, clients: int) -> int:
        """Return the number of workers for these GPUs, and for at most that many `clients` at once.

        Each GPU gets as many as the node with the fewest CPUs and the least memory for a GPU allows.
        """
        cores = min(int(node["CPU"] // node["GPU"]) for node in self._gpu_nodes)
        host_bytes = min(int(node.get("memory", 0) // node["GPU"]) for node in self._gpu_nodes)
        return workers_that_fit(footprint, self.size, min(clients, self.size * cores), self.size * host_bytes)

    def workers(self, count: int) -> list[RayWorker]:
        """Return that many workers. Each reserves an equal share of a GPU, so that Ray spreads them over all GPUs."""
        share = 1 / math.ceil(count / self.size) if self.has_gpus else 0
        options = {"num_cpus": 1, "num_gpus": share, "runtime_env": {"env_vars": dict(self._environment)}}
        actor_class = ray.remote(**options)(_Actor)
        return [RayWorker(actor_class, self._arguments, self._stored_versions) for _ in range(count)]


class RayWorker:
    """A `Worker` that is a Ray actor. `stored` has the versions in Ray's object store, which all workers share."""

    def __init__(self, actor_class: Any, arguments: tuple[Any, ...], stored: WeakKeyDictionary[Version, Any]) -> None:
        self._class = actor_class
        self._arguments = arguments
        self._stored = stored
        self._actor: Any = None
        self.is_queued = True

    async def start(self) -> None:
        """Start the actor. This waits until the cluster has room, which other runs or a lost node can delay."""
        self.is_queued = True
        self._actor = self._class.remote()
        await _result(self._actor.ready.remote())
        self.is_queued = False
        await _result(self._actor.start.remote(*self._arguments))

    async def run(self, job: Job, version: Version | None) -> Answer:
        if version is not None and version not in self._stored:
            self._stored[version] = ray.put(version.received)
        answer: Answer = await _result(self._actor.run.remote(job, version and self._stored[version]))
        return answer

    def stop(self) -> None:
        if self._actor is not None:
            ray.kill(self._actor)
            self._actor = None

    async def wait_until_ended(self) -> None:
        """Do nothing, because Ray gives its share of a GPU to the next actor only after that."""


class _Actor:
    def ready(self) -> None:
        """Do nothing. Ray answers the call once it has placed the actor on a node."""

    def start(self, setup: Setup, code: Mapping[str, bytes]) -> None:
        scratch = Path(mkdtemp(prefix="metisfl-worker-", dir=ray.get_runtime_context().get_temp_dir()))
        write_state(scratch / "code", code, {})
        sys.path.insert(0, str(scratch / "code"))
        put_standard_library_first(setup.federation.spec.learner.entrypoint)
        preload_in_workers(setup.federation.spec.learner.entrypoint)
        self._runner = Runner(setup, scratch)

    def run(self, job: Job, model: ReceivedModel | None) -> Answer:
        return self._runner.run(job, model)


async def _result(reference: Any) -> Any:
    """Wait for the result of a remote call. Raises SimulationError if it has failed, or WorkerLostError."""
    try:
        return await reference
    except ray.exceptions.RayTaskError as error:
        raise SimulationError(f"a worker on Ray has failed: {error}") from error
    except ray.exceptions.RayError as error:
        raise WorkerLostError(f"Ray reports {type(error).__name__}") from error
