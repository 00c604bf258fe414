"""Distributes jobs to workers, and repeats the jobs of workers that are lost or run out of a shared GPU's memory."""

import asyncio
import math
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass
from itertools import count
from typing import Any, Protocol

from metisfl.text import plural
from metisfl.time_limits import STALLED_SECONDS
from metisfl_simulation.errors import SimulationError
from metisfl_simulation.workers.jobs import Answer, Answers, Fatal, Job, Several, Version
from metisfl_simulation.workers.shared_memory import SEGMENT_BYTES

MAX_ATTEMPTS = 3
"""The number of workers that may crash on one job before that job counts as the cause."""

# Short jobs are sent together. A switch of processes after each would empty the processor's caches for both.
_MOST_TOGETHER = 16
_TOGETHER_SECONDS = 0.1


class WorkerLostError(Exception):
    """The worker's process has ended."""


class _CrowdedError(Exception):
    """A job may have failed because of the other workers on its GPU. The message says what has happened."""


class Worker(Protocol):
    """One process, which can be started again after it was lost. `start` and `run` raise WorkerLostError."""

    is_queued: bool
    """Whether the process has yet to get its processor or GPU from a cluster."""

    async def start(self) -> None:
        """Start the process, and return when it can do jobs."""

    async def run(self, job: Job, version: Version | None) -> Answer:
        """Do a job. `version` is None if the job needs no model, or the one that the worker has got last."""

    def stop(self) -> None:
        """End the process. Can be called repeatedly."""

    async def wait_until_ended(self) -> None:
        """Return when the process that was stopped has released its memory."""


@dataclass(order=True)
class _Request:
    number: int
    job: Job
    version: Version | None
    answer: asyncio.Future[Answer]
    attempts: int = 0
    alone: bool = False
    """Whether the job must run alone. This is set when its worker was lost, to find out which job is the cause."""


class Workers:
    """Gives jobs to workers in the order of submission.

    `patience` is the number of seconds to wait for one answer. It does not apply while all workers are queued.
    `beside` are other workers on the same GPUs, which also become fewer if these run out of memory.
    """

    def __init__(
        self, workers: Sequence[Worker], patience: float, note: Callable[[str], None], beside: Workers | None = None
    ) -> None:
        self.count = len(workers)
        self.together = 1
        """How many jobs like the last ones a worker may get at once."""
        self.statistics = ""
        """The statistics of the federation's table as JSON, which apply to all jobs from then on."""
        self._workers = workers
        self._create: Callable[[int], Sequence[Worker]] = lambda count: workers[:count]
        self._patience_seconds = patience
        self._note = note
        self._queue: asyncio.PriorityQueue[_Request] = asyncio.PriorityQueue()
        self._numbers = count()
        self._broken: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._gpus = 0
        self._gpu_users = beside or self
        self._shrinking: asyncio.Task[None] | None = None
        self._serving = [self._start_task(self._serve(worker)) for worker in workers]

    def submit(self, job: Job, version: Version | None = None) -> asyncio.Future[Answer]:
        """Queue a job. If the returned future is cancelled before a worker is free, the job is skipped."""
        request = _Request(next(self._numbers), job, version, asyncio.get_running_loop().create_future())
        self._queue.put_nowait(request)
        return request.answer

    async def answer[A](self, submitted: asyncio.Future[Answer], kind: type[A]) -> A:
        """Wait for a job's answer. Raises SimulationError if the learner cannot work, or if no worker answers."""
        while not (submitted.done() or self._broken.done()):
            were_queued = self._are_queued()
            await self._wait_for(submitted)
            if not (were_queued or self._are_queued()):
                break
        if self._broken.done():
            self._broken.result()  # This raises the error that has ended a worker's task.
        if not submitted.done():
            raise SimulationError(
                f"no worker has answered for {self._patience_seconds:.0f} s; "
                "for such long tasks, raise roundDeadlineSeconds"
            )

        answer = submitted.result()
        if isinstance(answer, Fatal):
            raise SimulationError(answer.message)
        assert isinstance(answer, kind)
        return answer

    def use_gpus(self, gpus: int, count: int) -> None:
        """Keep the first `count` workers, which are spread evenly over the `gpus`. Call it while no job is running."""
        self._gpus = gpus
        for task in self._serving[count:]:
            task.cancel()
        self.count = min(self.count, count)

    async def use_reserved_gpus(self, gpus: int, count: int, create: Callable[[int], Sequence[Worker]]) -> None:
        """Like `use_gpus`, for workers that reserve a share of a GPU, and so are replaced when their number changes.

        `create` returns a number of workers that divide the GPUs among them.
        """
        self._gpus = gpus
        self._create = create
        if count != self.count:
            await self._restart(count)

    async def close(self) -> None:
        await _cancel([*self._serving, self._shrinking] if self._shrinking else self._serving)

    @property
    def _share_gpus(self) -> bool:
        return 0 < self._gpus < self.count

    def _use_fewer(self, reason: str) -> Awaitable[None]:
        """Begin to halve the number of workers, unless that is under way. The result waits until it is done."""
        if self._shrinking is None or self._shrinking.done():
            self._shrinking = self._start_task(self._restart_half(reason))
        return asyncio.shield(self._shrinking)

    async def _restart_half(self, reason: str) -> None:
        """End all workers, and start half as many for each GPU. Their jobs return to the queue.

        None is kept, because frameworks hold on to the memory that they have used. So once a worker is alone, a job has
        as much memory as if the GPU had never been shared.
        """
        per_gpu = max(1, math.ceil(self.count / self._gpus) // 2)
        await self._restart(min(self.count, per_gpu * self._gpus))
        self._note(f"{reason}; continuing with {plural(self.count, 'worker')}, and repeating the unfinished tasks")

    async def _restart(self, count: int) -> None:
        await _cancel(self._serving)
        await asyncio.gather(*(worker.wait_until_ended() for worker in self._workers))
        self.count = count
        self._workers = self._create(count)
        self._serving = [self._start_task(self._serve(worker)) for worker in self._workers]

    def _start_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        task.add_done_callback(self._on_serving_end)
        return task

    def _are_queued(self) -> bool:
        return all(worker.is_queued for worker in self._workers)

    async def _wait_for(self, submitted: asyncio.Future[Answer]) -> None:
        """Wait until a job is answered, a worker's task has failed, or the patience has run out. Note a long wait."""
        waited: list[asyncio.Future[Answer] | asyncio.Future[None]] = [submitted, self._broken]
        quiet_seconds = min(STALLED_SECONDS, self._patience_seconds)
        done, _ = await asyncio.wait(waited, timeout=quiet_seconds, return_when=asyncio.FIRST_COMPLETED)
        seconds_left = self._patience_seconds - quiet_seconds
        if done or not seconds_left:
            return
        if self._are_queued():
            self._note("waiting until the cluster has room for a worker")
        else:
            self._note(f"still waiting for a learner's code after {quiet_seconds:.0f} s")
        await asyncio.wait(waited, timeout=seconds_left, return_when=asyncio.FIRST_COMPLETED)

    def _on_serving_end(self, task: asyncio.Task[None]) -> None:
        """Record the first error that ends a worker's task, so that `answer` raises it."""
        if not task.cancelled() and (error := task.exception()) and not self._broken.done():
            self._broken.set_exception(error)

    async def _serve(self, worker: Worker) -> None:
        """Give jobs to one worker until cancelled, and start it again whenever it is lost.

        Raises SimulationError if it fails to start MAX_ATTEMPTS times in a row.
        """
        failed_starts = 0
        while True:
            try:
                failed_starts += 1
                await worker.start()
                failed_starts = 0
                await self._work(worker)
            except WorkerLostError as error:
                if failed_starts == MAX_ATTEMPTS:
                    raise SimulationError(f"a worker cannot be started: {error}") from error
                self._note(f"a worker was lost, and others do its work until it is replaced: {error}")
            except _CrowdedError as error:
                worker.stop()
                await asyncio.gather(worker.wait_until_ended(), self._gpu_users._use_fewer(str(error)))
            finally:
                worker.stop()

    async def _work(self, worker: Worker) -> None:
        """Run queued requests on one worker, several at a time, and send it a model version only if it lacks it.

        If the worker is lost, its requests are handed to `_repeat`, and WorkerLostError is raised. On a shared GPU, a
        loss or a lack of memory is not blamed on the job, and raises _CrowdedError.
        """
        sent_version: Version | None = None
        sent_statistics = ""
        while True:
            first = await self._queue.get()
            if first.answer.done():
                continue

            requests = self._take_batch(first)
            version = first.version
            statistics = "" if sent_statistics else self.statistics
            sent_statistics = self.statistics
            shares_gpu = self._gpu_users._share_gpus
            several = Several([request.job for request in requests], _TOGETHER_SECONDS, statistics, shares_gpu)
            try:
                done = await worker.run(several, None if version is sent_version else version)
            except asyncio.CancelledError:
                self._queue_again(requests)
                raise
            except WorkerLostError as error:
                if shares_gpu:  # Some libraries abort if memory runs out, and so does the kernel for the host's.
                    self._queue_again(requests)
                    raise _CrowdedError(f"a worker was lost, perhaps for lack of memory ({error})") from error
                for request in requests:
                    if len(requests) == 1:  # Among several requests, the one that caused the loss is not known.
                        request.attempts += 1
                    self._repeat(request, error)
                raise

            assert isinstance(done, Answers)
            self._distribute(done, requests)
            if done.out_of_memory:
                raise _CrowdedError("a GPU's memory has run out")
            sent_version = version or sent_version

    def _take_batch(self, first: _Request) -> list[_Request]:
        """Return `first`, and the next requests for the same version that a worker can get with it."""
        requests = [first]
        if first.alone or first.version is None:
            return requests
        # A worker takes fewer as the queue empties, so that all finish at the same time.
        max_requests = min(self.together, 1 + self._queue.qsize() // self.count)
        for _ in range(max_requests - 1):
            request = self._queue.get_nowait()
            if request.alone or request.version is not first.version:
                self._queue.put_nowait(request)
                break
            if not request.answer.done():
                requests.append(request)
        return requests

    def _distribute(self, done: Answers, requests: Sequence[_Request]) -> None:
        """Pass on a worker's answers, queue again the jobs that it did not begin, and adapt `together` to the jobs'
        speed.
        """
        for request, answer in zip(requests, done.answers, strict=False):
            if not request.answer.done():
                request.answer.set_result(answer)
        self._queue_again(requests[len(done.answers) :])

        # A worker gets as many jobs as it can do in _TOGETHER_SECONDS, if their results fit into one segment.
        if (version := requests[0].version) is not None:
            jobs_in_time = int(len(done.answers) * _TOGETHER_SECONDS / done.seconds)
            buffers = (version.received.model, version.received.control)
            model_bytes = sum(buffer.size for buffer in buffers if buffer is not None)
            jobs_in_segment = SEGMENT_BYTES // max(1, model_bytes)
            self.together = max(1, min(_MOST_TOGETHER, jobs_in_time, jobs_in_segment))

    def _queue_again(self, requests: Sequence[_Request]) -> None:
        for request in requests:
            self._queue.put_nowait(request)

    def _repeat(self, request: _Request, error: WorkerLostError) -> None:
        """Queue a lost worker's request again, to run alone. After MAX_ATTEMPTS losses, answer it with `Fatal`."""
        request.alone = True
        if request.attempts < MAX_ATTEMPTS:
            self._queue.put_nowait(request)
        elif not request.answer.done():
            learner = getattr(request.job, "learner", "a learner")
            request.answer.set_result(Fatal(f"the code of {learner} has ended {MAX_ATTEMPTS} workers: {error}"))


async def _cancel(tasks: Sequence[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
