"""Adds up the clients' answers to the controller's questions about the statistics of a table."""

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path

import numpy as np

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.sums import Shape, Summands, signed_words
from metisfl_simulation.population.clients import Clients
from metisfl_simulation.states import read_state, write_state
from metisfl_simulation.workers import jobs
from metisfl_simulation.workers.pool import Workers


class ClientSums:
    """Asks all clients, also those that are unavailable, and takes no simulated time. `states` has their folders."""

    workers: Workers

    def __init__(self, clients: Clients, states: Path) -> None:
        self.has_workers = asyncio.Event()
        """This is set after `workers`, which start later than the controller of a resumed simulation."""
        self._clients = clients
        self._states = states

    async def total(
        self, warn: Callable[[str, Sequence[pb.LearnerWarning]], None], question: str, shape: Shape
    ) -> tuple[set[str], Summands]:
        """Return the contributors and the total of a question. Raises SimulationError."""
        await self.has_workers.wait()
        names = list(map(self._clients.name, range(len(self._clients))))
        total = np.zeros(shape.words, np.int64)
        # The first client runs alone, because its code may download the data.
        for part in (names[:1], names[1:]):
            asked = [jobs.Count(name, question, read_state(self._states / name)) for name in part]
            for job, submitted in [(job, self.workers.submit(job)) for job in asked]:
                counted = await self.workers.answer(submitted, jobs.Counted)
                write_state(self._states / job.learner, counted.state, job.state)
                warn(job.learner, counted.warnings)
                total += signed_words(counted.words, shape)
        return set(names), Summands.of(total, shape, len(names))
