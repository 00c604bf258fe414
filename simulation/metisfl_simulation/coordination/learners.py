"""Answers the tasks of simulated clients, with the user's learner class in workers or with a stand-in that trains
nothing.
"""

import asyncio
import math
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.layout import Layout
from metisfl.wire.transport import Transport
from metisfl_learner.user_code.checks import Description
from metisfl_simulation.population.clients import Clients
from metisfl_simulation.states import read_state, write_state
from metisfl_simulation.summary import Counts
from metisfl_simulation.workers import jobs
from metisfl_simulation.workers.pool import Workers

_MEASURED_TOGETHER = 32


def planned_batches(task: pb.Task, examples: int) -> int:
    """The number of batches that a training task asks of a learner with this much data."""
    settings = task.training
    epoch = math.ceil(examples / settings.batch_size)
    return epoch if task.gradient_step else settings.steps or settings.epochs * epoch


class Learners(ABC):
    """Does the tasks of all clients."""

    introduction: jobs.Introduction
    """How the clients present themselves to the controller."""

    ahead: int
    """The number of tasks that should be submitted before their results are needed."""

    @property
    def together(self) -> int:
        """The number of tasks that a worker currently gets at once, because they are short. It multiplies `ahead`."""
        return 1

    @abstractmethod
    async def measure(self, clients: Sequence[int], soon: Sequence[int] = ()) -> None:
        """Find the sizes of these clients' data. `soon`: others that may be measured on the same occasion."""

    @abstractmethod
    def sizes(self, client: int) -> tuple[int, int]:
        """Return the numbers of training and held-out examples; zeros if the client has not been measured."""

    def trial_batches(self, client: int) -> int:
        """Return the client's `Measurements.batches`."""
        del client
        return 0

    @abstractmethod
    async def evaluator_sizes(self, name: str) -> tuple[int, int]:
        """Return the numbers of training and held-out examples of an evaluator."""

    @abstractmethod
    def submit(self, job: jobs.Execute, version: jobs.Version | None, client: int | None) -> Submitted:
        """Start a job, which has no state yet. `client` has been measured, or is None for an evaluator."""


class Submitted(ABC):
    """A job that has been started."""

    @abstractmethod
    async def result(self) -> jobs.Executed:
        """Wait for the job's result. Raises SimulationError."""

    def keep_state(self, state: jobs.State) -> None:  # noqa: B027 - a stand-in has none
        """Replace the client's state."""

    def cancel(self) -> None:  # noqa: B027 - a stand-in has done its job at once
        """Drop the job, whose result is not needed."""


class RealLearners(Learners):
    """Runs the user's learner class in workers. `states` has a state directory for each client that has any state.

    Evaluators run in `evaluators_workers` if these are given.
    """

    def __init__(
        self,
        workers: Workers,
        introduction: jobs.Introduction,
        clients: Clients,
        states: Path,
        counts: Counts,
        evaluators_workers: Workers | None = None,
    ) -> None:
        self.introduction = introduction
        self.ahead = 4 * workers.count
        self._workers = workers
        self._evaluators_workers = evaluators_workers or workers
        self._clients = clients
        self._states = states
        self._counts = counts
        self._sizes = np.zeros((len(clients), 2), np.int64)
        self._silent = np.zeros(len(clients), np.bool_)
        """See `Measurements.silent`."""
        self._batches = np.zeros(len(clients), np.int64)
        self._failures: dict[str, int] = {}
        """The number of failures in a row of each client whose last task failed."""

    @property
    def together(self) -> int:
        return self._workers.together

    async def measure(self, clients: Sequence[int], soon: Sequence[int] = ()) -> None:
        # A client has not been measured while its number of training examples is 0.
        if all(self._sizes[client, 0] for client in clients):
            return

        # Divide the clients into one part for each worker, or into more if the parts would be too large.
        unmeasured = [client for client in dict.fromkeys((*clients, *soon)) if not self._sizes[client, 0]]
        part_size = min(_MEASURED_TOGETHER, math.ceil(len(unmeasured) / self._workers.count))
        parts = [unmeasured[start : start + part_size] for start in range(0, len(unmeasured), part_size)]

        futures = [self._submit_measure(self._workers, list(map(self._clients.name, part))) for part in parts]
        for part, future in zip(parts, futures, strict=True):
            measured = await self._measurements(self._workers, future)
            self._sizes[part] = measured.sizes
            self._silent[part] = measured.silent
            self._batches[part] = measured.batches

    def sizes(self, client: int) -> tuple[int, int]:
        return self._sizes.item(client, 0), self._sizes.item(client, 1)

    def trial_batches(self, client: int) -> int:
        return self._batches.item(client)

    async def evaluator_sizes(self, name: str) -> tuple[int, int]:
        workers = self._evaluators_workers
        measured = await self._measurements(workers, self._submit_measure(workers, [name]))
        return measured.sizes[0]

    def submit(self, job: jobs.Execute, version: jobs.Version | None, client: int | None) -> Submitted:
        folder = self._states / job.learner
        state = read_state(folder)
        failures = self._failures.get(job.learner, 0)
        is_silent = client is not None and self._silent.item(client) and not state and not failures
        if is_silent and job.task.kind == pb.TASK_KIND_EVALUATE:
            # The last version is evaluated by all connected clients, which may be far more than have ever trained.
            return _Answered(jobs.Executed(evaluation=_without_metrics(job.task)))

        initial_weights = self.introduction.initial_weights if job.task.kind == pb.TASK_KIND_INITIALISE else None
        if state or initial_weights or failures:
            job = replace(job, state=state, initial_weights=initial_weights, failures=failures)
        workers = self._evaluators_workers if client is None else self._workers
        future = workers.submit(job, version)
        return _AtWorker(workers, future, folder, job.learner, job.state, self._counts, self._failures)

    def _submit_measure(self, workers: Workers, names: Sequence[str]) -> asyncio.Future[jobs.Answer]:
        return workers.submit(jobs.Measure(names, self.introduction.description))

    async def _measurements(self, workers: Workers, future: asyncio.Future[jobs.Answer]) -> jobs.Measurements:
        answer = await workers.answer(future, jobs.Measurements)
        self._counts.real_setup_seconds += answer.setup_seconds
        return answer


@dataclass(eq=False)
class _AtWorker(Submitted):
    """A job that was given to the workers. Its result updates `counts` and `failures`, which all jobs share."""

    workers: Workers
    future: asyncio.Future[jobs.Answer]
    folder: Path
    learner: str
    state: jobs.State
    counts: Counts
    failures: dict[str, int]

    async def result(self) -> jobs.Executed:
        done = await self.workers.answer(self.future, jobs.Executed)
        self.counts.real_setup_seconds += done.setup_seconds
        self.counts.real_training_seconds += done.training_seconds
        if done.failures:
            self.failures[self.learner] = done.failures
        else:
            self.failures.pop(self.learner, None)
        return done

    def keep_state(self, state: jobs.State) -> None:
        write_state(self.folder, state, self.state)
        self.state = state

    def cancel(self) -> None:
        self.future.cancel()


class StandIns(Learners):
    """Clients that send a model with one number, and report no metrics. Unless the population says otherwise, each has
    as many examples as the first real learner."""

    def __init__(self, real: jobs.Introduction, clients: Clients, transport: Transport) -> None:
        self._layout = Layout.of({"rounds": np.zeros(1, np.float32)})
        self._first = real.description
        self.introduction = replace(real, description=Description(self._layout, 1, 0))
        self.ahead = 0
        self._clients = clients
        self._updates = transport.updates
        sections = transport.upload_sections(self._layout).announce()
        self._header = pb.UploadHeader(kind=pb.UPLOAD_KIND_MODEL, sections=sections)

    async def measure(self, clients: Sequence[int], soon: Sequence[int] = ()) -> None:
        """Do nothing, because the sizes are known."""

    def sizes(self, client: int) -> tuple[int, int]:
        train_examples = math.ceil(self._clients.examples.item(client)) or self._first.train_examples
        return train_examples, 0

    async def evaluator_sizes(self, name: str) -> tuple[int, int]:
        return 0, 0

    def submit(self, job: jobs.Execute, version: jobs.Version | None, client: int | None) -> Submitted:
        task = job.task
        done = jobs.Executed()
        if job.evaluate:
            done.evaluation = _without_metrics(task)
        if job.train:
            header = pb.UploadHeader()
            header.CopyFrom(self._header)
            if task.kind == pb.TASK_KIND_TRAIN:
                assert client is not None
                examples, _ = self.sizes(client)
                header.kind = pb.UPLOAD_KIND_UPDATE if self._updates else pb.UPLOAD_KIND_MODEL
                header.report.examples = examples
                header.report.batches = planned_batches(task, examples)
            # The value differs from round to round, because the controller warns of a model that does not change.
            model = np.array([task.round], np.float32).view(np.uint8)
            done.uploads = [jobs.Upload(header, [model])]
        return _Answered(done)


def _without_metrics(task: pb.Task) -> pb.Evaluation:
    return pb.Evaluation(task_id=task.task_id, model_version=task.model_version)


class _Answered(Submitted):
    def __init__(self, done: jobs.Executed) -> None:
        self._done = done

    async def result(self) -> jobs.Executed:
        return self._done
