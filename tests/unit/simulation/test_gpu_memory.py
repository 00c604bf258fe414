"""How many workers share a GPU, and what happens when its memory runs out."""

import asyncio
import runpy
import sys
from unittest.mock import Mock

import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_simulation.workers import jobs
from metisfl_simulation.workers.gpu_memory import Footprint, is_lack_of_memory, workers_that_fit
from metisfl_simulation.workers.pool import WorkerLostError, Workers
from tests.support.waiting import HANG_SECONDS

GIB = 1 << 30


@pytest.mark.parametrize(
    ("task_gib", "free_gib", "gpus", "cores", "host_gib", "expected"),
    [
        pytest.param(2, 13, 1, 16, 128, 4, id="the GPU's memory"),
        pytest.param(2, 13, 2, 16, 128, 8, id="of each GPU"),
        pytest.param(20, 3, 1, 16, 128, 1, id="a task that fills it"),
        pytest.param(2, 130, 1, 6, 128, 6, id="the cores"),
        pytest.param(2, 130, 4, 6, 128, 4, id="the same number for each GPU"),
        pytest.param(2, 130, 1, 16, 12, 3, id="the host's memory"),
        pytest.param(2, 130, 2, 16, 2, 2, id="no GPU is left unused"),
    ],
)
def test_the_scarcest_resource_limits_the_workers(task_gib, free_gib, gpus, cores, host_gib, expected):
    footprint = Footprint(gpu_bytes=task_gib * GIB, host_bytes=2 * GIB, free_gpu_bytes=free_gib * GIB)
    assert workers_that_fit(footprint, gpus, cores, host_gib * GIB) == expected


def test_without_a_measurement_each_gpu_has_one_worker():
    assert workers_that_fit(None, 2, 16, 128 * GIB) == 2


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (RuntimeError("CUDA error: out of memory"), True),
        (RuntimeError("CUDA error: CUBLAS_STATUS_ALLOC_FAILED when calling `cublasCreate(handle)`"), True),
        (RuntimeError("cuDNN error: CUDNN_STATUS_INTERNAL_ERROR"), True),
        (RuntimeError("RESOURCE_EXHAUSTED: Out of memory while trying to allocate 4294967296 bytes."), True),
        (type("ResourceExhaustedError", (Exception,), {})("OOM when allocating tensor"), True),
        (RuntimeError("mat1 and mat2 shapes cannot be multiplied (10x3 and 4x2)"), False),
        (KeyError("out of memory"), False),
    ],
)
def test_errors_of_the_frameworks(error, expected):
    assert is_lack_of_memory(error) is expected


class Gpu:
    """It has room for `room` processes. A stopped one holds its memory until somebody has waited for its end."""

    def __init__(self, room, aborts=False):
        self.room, self.aborts = room, aborts
        self.running, self.ending = set(), set()


class OnGpu:
    is_queued = False

    def __init__(self, gpu):
        self.gpu = gpu

    async def start(self):
        self.gpu.running.add(self)

    async def run(self, several, version):
        (job,) = several.jobs
        await asyncio.sleep(0)
        if job.learner != "large" or len(self.gpu.running) + len(self.gpu.ending) <= self.gpu.room:
            return jobs.Answers([job.learner], 1.0)
        if self.gpu.aborts:
            raise WorkerLostError("killed")
        return jobs.Answers([], 1.0, out_of_memory=True) if several.shares_gpu else jobs.Answers(["failed"], 1.0)

    def stop(self):
        if self in self.gpu.running:
            self.gpu.running.remove(self)
            self.gpu.ending.add(self)

    async def wait_until_ended(self):
        await asyncio.sleep(0)
        self.gpu.ending.discard(self)


def sharing(gpus, count, note):
    workers = Workers([OnGpu(gpus[number % len(gpus)]) for number in range(count)], HANG_SECONDS, note)
    workers.use_gpus(len(gpus), count)
    return workers


async def answers(workers, names):
    futures = [workers.submit(jobs.Execute(name, pb.Task(), {}, True, True)) for name in names]
    return await asyncio.wait_for(asyncio.gather(*futures), HANG_SECONDS)


@pytest.mark.parametrize("aborts", [False, True])
@pytest.mark.parametrize(
    ("gpus", "room", "counts"), [(1, 16, []), (1, 5, [8, 4]), (1, 1, [8, 4, 2, 1]), (2, 3, [8, 4])]
)
async def test_workers_become_fewer_until_all_jobs_are_done(gpus, room, counts, aborts):
    noted_counts = []
    workers = sharing([Gpu(room, aborts) for _ in range(gpus)], 16, lambda _: noted_counts.append(workers.count))
    names = [f"small-{number}" if number % 7 else "large" for number in range(60)]
    assert await answers(workers, names) == names
    assert noted_counts == counts
    await workers.close()


@pytest.mark.parametrize(
    ("aborts", "failure"), [(False, "failed"), (True, jobs.Fatal("the code of large has ended 3 workers: killed"))]
)
async def test_a_job_that_does_not_fit_alone_fails_as_on_an_unshared_gpu(aborts, failure):
    workers = sharing([Gpu(0, aborts)], 4, lambda _: None)
    assert await answers(workers, ["one", "large", "other"]) == ["one", failure, "other"]
    assert workers.count == 1
    await workers.close()


async def test_the_workers_of_clients_make_room_for_that_of_evaluators():
    gpu = Gpu(room=3)
    clients = sharing([gpu], 8, lambda _: None)
    evaluators = Workers([OnGpu(gpu)], HANG_SECONDS, lambda _: None, beside=clients)
    assert await answers(evaluators, ["large"]) == ["large"]
    assert clients.count == 2
    await evaluators.close()
    await clients.close()


async def test_workers_that_reserve_a_share_are_replaced_whenever_their_number_changes():
    gpu, counts = Gpu(room=3), []

    def create(count):
        counts.append(count)
        return [OnGpu(gpu) for _ in range(count)]

    workers = Workers(create(1), HANG_SECONDS, lambda _: None)
    assert await answers(workers, ["first"]) == ["first"]
    await workers.use_reserved_gpus(1, 8, create)
    assert await answers(workers, ["small", "large"]) == ["small", "large"]
    assert counts == [1, 8, 4, 2]
    await workers.close()
    assert not gpu.running


def node(cpus, gpus, memory_gib=128):
    return {"CPU": float(cpus), "GPU": float(gpus), "memory": float(memory_gib * GIB)}


@pytest.mark.parametrize(
    ("nodes", "users", "clients", "count", "share"),
    [
        pytest.param([node(16, 2)], 1, 100, 8, 1 / 4, id="the GPU's memory"),
        pytest.param([node(16, 2), node(3, 1), node(1, 0)], 1, 100, 9, 1 / 3, id="the node with the fewest CPUs"),
        pytest.param([node(16, 2, memory_gib=16)], 1, 100, 4, 1 / 2, id="the node's memory"),
        pytest.param([node(2, 4)], 1, 100, 2, 1, id="more GPUs than CPUs"),
        pytest.param([node(16, 2)], 1, 4, 4, 1 / 2, id="few clients"),
        pytest.param([node(32, 4)], 2, 100, 8, 1 / 4, id="two runs of a sweep"),
    ],
)
def test_workers_on_ray_reserve_equal_shares(monkeypatch, nodes, users, clients, count, share):
    ray = Mock()
    monkeypatch.setitem(sys.modules, "ray", ray)
    cluster = runpy.run_module("metisfl_simulation.workers.on_ray")["RayCluster"](nodes, users, (), {})
    footprint = Footprint(gpu_bytes=2 * GIB, host_bytes=2 * GIB, free_gpu_bytes=13 * GIB)
    assert len(cluster.workers(cluster.workers_that_fit(footprint, clients))) == count
    assert ray.remote.call_args.kwargs["num_gpus"] == share
