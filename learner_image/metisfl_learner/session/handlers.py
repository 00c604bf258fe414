"""One handler for each kind of task: downloads what the task needs, and runs its steps (`tasks.steps`)."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import partial

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.layout import Buffer
from metisfl.wire.reused_memory import REUSED_RESULT_BYTES, ReusedMemory
from metisfl.wire.values import check_values
from metisfl_learner.connection.held_model import HeldModel, OtherHeldError
from metisfl_learner.connection.persistent_transfers import PersistentTransfers, RefusedError
from metisfl_learner.connection.transfers import (
    Download,
    FrozenDownload,
    Incoming,
    TransferError,
    UnroundedDownload,
    UpdateDownload,
    fraction_of,
    receive_attached,
)
from metisfl_learner.privacy.protection import Protection
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.privacy.swarm import Swarm
from metisfl_learner.tasks import execution
from metisfl_learner.tasks.steps import TaskSteps
from metisfl_learner.updates.results import ReceivedModel, Result
from metisfl_learner.user_code.frozen import FederationCopy
from metisfl_learner.user_code.worker import Worker


@dataclass(eq=False)
class RunningTask:
    """The task in progress, and the callbacks with which its handler reports before it has a result."""

    steps: TaskSteps
    on_activity: Callable[[], None]
    on_evaluation: Callable[[pb.Evaluation], None]
    activity: pb.Activity.ValueType = pb.ACTIVITY_IDLE
    fraction: Callable[[], float] = lambda: 0.0
    """Returns the progress of the activity, from 0 to 1."""
    handle: asyncio.Task[None] | None = None
    _upload_seconds: float = 0.0

    def __post_init__(self) -> None:
        if self.task.deadline_seconds:
            self.set_deadline(self.task.deadline_seconds)

    @property
    def task(self) -> pb.Task:
        return self.steps.task

    def set_deadline(self, seconds: float) -> None:
        """Set the deadline, so that the result arrives within `seconds` from now."""
        self.steps.progress.deadline = time.monotonic() + seconds - self._upload_seconds

    def reserve_upload_time(self, seconds: float) -> None:
        """Leave `seconds` before the deadline for the upload. Call this method when the model has arrived."""
        if self.steps.progress.deadline is not None:
            self.steps.progress.deadline -= seconds - self._upload_seconds
        self._upload_seconds = seconds

    def set_activity(self, activity: pb.Activity.ValueType, fraction: Callable[[], float] = lambda: 0.0) -> None:
        self.activity = activity
        self.fraction = fraction
        self.on_activity()

    def begin_computing(self, activity: pb.Activity.ValueType) -> None:
        """Begin an activity whose progress the learner's code reports."""
        progress = self.steps.progress
        progress.begin()
        self.set_activity(activity, lambda: progress.fraction)


type Handler = Callable[[RunningTask], Awaitable[Result | None]]


class TaskHandlers:
    """Executes each kind of task for one learner: initialising, training, evaluating and merging."""

    def __init__(
        self, transfers: PersistentTransfers, worker: Worker, protection: Protection, *, evaluator: bool
    ) -> None:
        self._transfers = transfers
        self._worker = worker
        self._protection = protection
        self._loaded_sha256: str | None = None
        """Checksum of the frozen tensors that have replaced the learner's own."""
        self._decoded_memory = ReusedMemory()
        self._held = HeldModel()
        self._result_memory = ReusedMemory(REUSED_RESULT_BYTES)
        self._update_memory = ReusedMemory()
        self._download_seconds = 0.0
        """How long the last download of a model took, without frozen tensors, which are only transferred once."""
        self._handlers: dict[pb.TaskKind.ValueType, Handler] = {
            pb.TASK_KIND_INITIALISE: _refuse_as_evaluator if evaluator else self._initialise,
            pb.TASK_KIND_TRAIN: _refuse_as_evaluator if evaluator else self._train,
            pb.TASK_KIND_EVALUATE: self._evaluate,
            pb.TASK_KIND_MERGE: _refuse_as_evaluator if evaluator else self._merge,
        }

    async def execute(self, running: RunningTask) -> Result | None:
        """Execute a task, and return the result to upload if it has one.

        Raises LearnerError, RefusedError, PolicyError, EncryptionError and TaskCancelled.
        """
        self._transfers.expect(running.task)
        return await self._handlers[running.task.kind](running)

    async def _initialise(self, running: RunningTask) -> Result:
        await _begin_or_refuse(running)
        running.begin_computing(pb.ACTIVITY_INITIALISING)
        return await self._call(running, "initial_weights", running.steps.initialise)

    async def _evaluate(self, running: RunningTask) -> None:
        await self._report_metrics(running, await self._download_model(running))

    async def _train(self, running: RunningTask) -> Result:
        """Download the model, evaluate it if the task asks for that, train it, and return the result to upload."""
        task = running.task
        steps = running.steps
        await asyncio.to_thread(steps.begin)
        received = await self._download_model(running)
        evaluation = await self._report_metrics(running, received) if task.evaluate else None

        running.begin_computing(pb.ACTIVITY_TRAINING)
        trained_from = await self._protection.describe_training(task, received.model, steps.prepared.layout)
        allocate = self._result_allocator(steps, received)
        result = await self._call(running, "train", lambda: steps.train(received, steps.charge(), allocate))

        if evaluation is not None:
            result.report.evaluation.CopyFrom(evaluation)
        # The id changes when another task continues this one, which may have happened since the result was made.
        return replace(result, task_id=task.task_id, trained_from=trained_from)

    def _result_allocator(self, steps: TaskSteps, received: ReceivedModel) -> Callable[[int], Buffer]:
        """Return the function that provides the memory for a trained model."""
        if steps.may_overwrite_received:
            return lambda _: received.model
        # Encoding an update needs this memory beside the model and the upload, so keeping it hardly raises the peak.
        memory = self._update_memory if steps.prepared.encoder.transport.updates else self._result_memory
        return memory.allocate

    async def _merge(self, running: RunningTask) -> Result:
        """Download the updates of a swarm's round, and return their mean as the next version."""
        task = running.task
        encoder = running.steps.prepared.encoder
        if not isinstance(self._protection, Swarm):
            raise RefusedError("this learner has not joined a swarm")
        await _begin_or_refuse(running)
        allocate = encoder.transfer_memory.allocate
        arriving: dict[int, Incoming] = {}
        finished = 0

        async def fetch(download: Incoming) -> None:
            nonlocal finished
            arriving[id(download)] = download
            await self._transfers.download(download, running.steps.log)
            del arriving[id(download)]  # Its buffer is reused.
            finished += 1

        def fraction() -> float:
            # The base version may be downloaded too.
            return (finished + sum(map(fraction_of, arriving.values()))) / (len(task.updates) + 1)

        async def download_update(task_id: str) -> Buffer:
            download = UpdateDownload(task_id, task.model_version, encoder.uploads, allocate)
            await fetch(download)
            return download.buffer

        async def download_base() -> Buffer:
            download = Download(task.model_version, encoder.download_of(task.model_version), allocate)
            await fetch(download)
            received = await self._protection.read(download.received(), task.model_version, encoder.layout)
            return received.model

        running.set_activity(pb.ACTIVITY_MERGING, fraction)
        warn_of_unchanged = partial(
            running.steps.prepared.context.warn, "ModelUnchanged", "the mean equals the previous version"
        )
        mean = await self._protection.merge(task, encoder.layout, download_update, download_base, warn_of_unchanged)
        running.steps.log.info("merged %d updates", len(task.updates))

        content = await asyncio.to_thread(encoder.whole, mean)
        return Result(
            task_id=task.task_id,
            base_version=task.model_version,
            produces=task.model_version + 1,
            content=content,
            report=pb.TrainingReport(),
            merged=True,
        )

    async def _report_metrics(self, running: RunningTask, received: ReceivedModel) -> pb.Evaluation:
        running.begin_computing(pb.ACTIVITY_EVALUATING)
        evaluation = await self._call(running, "evaluate", lambda: running.steps.evaluate(received.model))
        running.on_evaluation(evaluation)
        return evaluation

    async def _download_model(self, running: RunningTask, *, beside_training: bool = False) -> ReceivedModel:
        """Download and decode the task's model. With `beside_training`, the learner's thread is busy, so another thread
        decodes the model."""
        try:
            check_values(running.task.instruction.values)
        except ValueError as error:
            raise RefusedError(f"the task's instruction is invalid: {error}") from error
        await self._ensure_frozen(running)
        version = running.task.model_version
        encoder = running.steps.prepared.encoder
        model = running.task.instruction.model
        if encoder.transport.holds and not model and running.task.kind == pb.TASK_KIND_TRAIN:
            return await self._held.fetch(
                version, encoder.downloads, partial(self._receive, running), running.steps.log
            )

        download_class = UnroundedDownload if running.task.unrounded else Download
        download = download_class(version, encoder.download_of(version), encoder.transfer_memory.allocate, model)
        await self._receive(running, download)
        decode = partial(download.received, self._decoded_memory.allocate)
        decoding = asyncio.to_thread(decode) if beside_training else self._worker.run(decode)
        return await self._protection.read(await decoding, version, encoder.layout)

    async def _receive(self, running: RunningTask, download: Incoming) -> None:
        """Fill `download` with the model that is attached to the task, or else download it.

        The duration of a download is then reserved before the task's deadline, as an estimate for the upload.
        """
        if await _take_attached(running, download):
            # The task has been on its way for as long as a download takes, which its deadline does not include.
            running.reserve_upload_time(2 * self._download_seconds)
        else:
            began_at = time.monotonic()
            await self._download(running, download)
            self._download_seconds = time.monotonic() - began_at
            running.reserve_upload_time(self._download_seconds)

    async def _ensure_frozen(self, running: RunningTask) -> None:
        """Make sure that the learner has the federation's frozen tensors, and download them if it has others."""
        prepared = running.steps.prepared
        own_frozen = prepared.description.unsent.frozen
        sha256 = running.task.frozen_sha256.hex()
        if own_frozen is None or not sha256:
            return
        if sha256 == (self._loaded_sha256 or own_frozen.sha256):
            return

        federation_copy = FederationCopy(prepared.context.state_dir, sha256)
        file = await asyncio.to_thread(federation_copy.kept)
        if file is None:
            running.steps.log.info("fetching the federation's frozen tensors: this learner has others")
            file = federation_copy.new()
            await self._download(running, FrozenDownload(sha256, own_frozen.nbytes, file))
            if not await asyncio.to_thread(federation_copy.is_whole, file):
                raise RefusedError("the frozen tensors that came are not the federation's")
            federation_copy.keep()

        with file:
            await self._call(running, "load_frozen_weights", lambda: execution.load_frozen(prepared, file))
        self._loaded_sha256 = sha256

    async def _download(self, running: RunningTask, into: Incoming) -> None:
        running.set_activity(pb.ACTIVITY_DOWNLOADING, lambda: fraction_of(into))
        await self._transfers.download(into, running.steps.log)

    async def _call[T](self, running: RunningTask, method: str, call: Callable[[], T]) -> T:
        """Run `call` in the learner's thread. `method` is the name of the learner's method, for messages."""
        return await self._worker.run(partial(running.steps.run, call), running.steps.prepared.method(method))


async def _begin_or_refuse(running: RunningTask) -> None:
    """Begin a task that another learner could do instead. If the site's policy forbids it, only the task is refused,
    and this learner can still train."""
    try:
        await asyncio.to_thread(running.steps.begin)
    except PolicyError as error:
        raise RefusedError(error.message) from error


async def _take_attached(running: RunningTask, into: Incoming) -> bool:
    """Read the model that is attached to the task, and return whether all of it has arrived."""
    if not running.task.download:
        return False
    try:
        await receive_attached(running.task.download, into)
    except OtherHeldError:
        return False
    except TransferError as error:
        running.steps.log.warning("the model that came with the task is damaged, and is downloaded instead: %s", error)
        return False
    return True


async def _refuse_as_evaluator(running: RunningTask) -> None:
    # An evaluator has no masks, and the controller decides who is one. It must therefore never send a model.
    raise RefusedError("this learner has joined as an evaluator, and sends no models")
