"""Each job gets its own answer, however the jobs are grouped."""

import asyncio
import runpy
import sys
from unittest.mock import AsyncMock, Mock

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner.updates.results import ReceivedModel
from metisfl_simulation.errors import SimulationError
from metisfl_simulation.workers import jobs
from metisfl_simulation.workers.pool import WorkerLostError, Workers


class Echo:
    """It answers with the client and the model that it has, and does at `most` so many jobs of a message."""

    is_queued = False

    def __init__(self, most=99, seconds=0.001, deadly=""):
        self.most, self.seconds, self.deadly = most, seconds, deadly
        self.sizes, self.done = [], []

    async def start(self):
        self.version = None

    async def run(self, several, version):
        self.version = version or self.version
        self.sizes.append(len(several.jobs))
        names = [job.learner for job in several.jobs[: self.most]]
        if self.deadly in names:
            raise WorkerLostError("killed")
        self.done += names
        return jobs.Answers([(name, self.version) for name in names], self.seconds * len(names))

    def stop(self):
        pass


def tasks(nbytes=4):
    one, other = (jobs.Version(ReceivedModel(np.zeros(nbytes, np.uint8), None)) for _ in range(2))
    return [(f"a-{number}", other if number % 13 > 10 else one) for number in range(40)]


async def answers(worker, given, cancelled=None):
    workers = Workers([worker], 60, lambda _: None)
    futures = [workers.submit(jobs.Execute(name, pb.Task(), {}, True, True), version) for name, version in given]
    if cancelled is not None:
        futures.pop(cancelled).cancel()
    try:
        return await asyncio.wait_for(asyncio.gather(*futures), 60)
    finally:
        await workers.close()


@pytest.mark.parametrize("most", [1, 3, 99])
async def test_jobs_that_are_needed_are_done_once_in_order_and_with_their_version(most):
    worker, given = Echo(most), tasks()
    needed = given[:4] + given[5:]
    assert await answers(worker, given, cancelled=4) == needed
    assert worker.done == [name for name, _ in needed]
    assert max(worker.sizes) > 3


@pytest.mark.parametrize(("seconds", "nbytes"), [(1, 4), (0.001, 10_000_000)])
async def test_long_jobs_and_those_with_large_models_are_sent_alone(seconds, nbytes):
    await answers(worker := Echo(seconds=seconds), tasks(nbytes))
    assert set(worker.sizes) == {1}


async def test_only_the_job_that_ends_its_workers_fails():
    given = tasks()
    fatal = jobs.Fatal("the code of a-4 has ended 3 workers: killed")
    assert await answers(Echo(deadly="a-4"), given) == [*given[:4], fatal, *given[5:]]


async def test_a_long_job_is_reported_and_still_awaited(monkeypatch):
    monkeypatch.setattr("metisfl_simulation.workers.pool.STALLED_SECONDS", 0)
    answered_by_the_note = asyncio.get_running_loop().create_future()
    workers = Workers([Echo()], 60, answered_by_the_note.set_result)
    assert "still waiting for a learner's code" in await workers.answer(answered_by_the_note, str)
    await workers.close()


async def test_the_patience_only_runs_out_once_the_cluster_has_placed_a_worker(monkeypatch):
    monkeypatch.setattr("metisfl_simulation.workers.pool.STALLED_SECONDS", 0)
    worker, notes = Echo(), []
    worker.is_queued = True

    def place_after_three_notes(text):
        notes.append(text)
        worker.is_queued = len(notes) < 3

    workers = Workers([worker], 0.001, place_after_three_notes)
    with pytest.raises(SimulationError, match="no worker has answered"):
        await workers.answer(asyncio.get_running_loop().create_future(), str)
    await workers.close()
    assert notes == [
        *["waiting until the cluster has room for a worker"] * 3,
        "still waiting for a learner's code after 0 s",
    ]


async def test_a_worker_on_ray_is_queued_until_its_actor_answers_also_after_a_loss(monkeypatch):
    monkeypatch.setitem(sys.modules, "ray", Mock())
    actor, queued = Mock(), []
    worker_class = runpy.run_module("metisfl_simulation.workers.on_ray")["RayWorker"]
    worker = worker_class(Mock(remote=lambda: actor), (), {})
    actor.ready.remote = actor.start.remote = AsyncMock(side_effect=lambda: queued.append(worker.is_queued))
    for _ in range(2):
        await worker.start()
        worker.stop()
    assert queued == [True, False, True, False]
