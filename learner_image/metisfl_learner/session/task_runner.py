"""Executes the tasks of one learner: at most one in the learner's thread, and the uploads of finished ones.

The running task does not depend on the Tasks stream. If that is interrupted, the task continues, and its download is
retried until it succeeds, the controller discards the task, or the session gives up. Uploads do depend on it: when the
controller is back, it decides which results it still needs from the information in Ready, and requests those.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from typing import TypeVar, assert_never

import grpc
import grpc.aio

from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.wire.limits import MAX_ERROR_CHARACTERS
from metisfl_learner.connection.client import ControllerClient
from metisfl_learner.connection.lease import Lease
from metisfl_learner.connection.retry import REFUSALS, Retries
from metisfl_learner.connection.transfers import Download, FrozenDownload, Incoming, TransferError, fraction_of
from metisfl_learner.exits import ExitCode, FatalError, shareable_text
from metisfl_learner.learner import Learner, Progress, TaskCancelled
from metisfl_learner.privacy.masking import UpdateMasker
from metisfl_learner.session.hangs import HangWatch
from metisfl_learner.session.outbox import Outbox
from metisfl_learner.session.task_tracker import (
    Accepted,
    Action,
    Answer,
    Cancel,
    Continue,
    Forget,
    Log,
    Send,
    Start,
    Stop,
    TakeMaskingStep,
    TaskTracker,
)
from metisfl_learner.session.upload_outcomes import UploadOutcomes
from metisfl_learner.tasks import execution
from metisfl_learner.tasks.execution import PreparedLearner, ReceivedModel, Result
from metisfl_learner.user_code.checks import DivergedError, LearnerError, RaisedError
from metisfl_learner.user_code.frozen import FederationCopy
from metisfl_learner.user_code.loading import explain
from metisfl_learner.user_code.worker import Worker

T = TypeVar("T")

MAX_FAILURES = 3
"""The learner ends if its code raises an exception in this number of consecutive tasks."""

FAILURE_SECONDS = 2.0
"""Maximum time for reporting a failure before the process ends."""

END_SECONDS = 10.0
"""For the learner to take in that the federation has ended."""

# Transfers that failed with these codes will not succeed later. A lost lease and a lost connection are not included.
_PERMANENT = REFUSALS | {grpc.StatusCode.NOT_FOUND, grpc.StatusCode.OUT_OF_RANGE, grpc.StatusCode.ALREADY_EXISTS}


class _RefusedError(Exception):
    """The controller refuses what this task needs, or the learner refuses the task."""


class _RunningTask:
    """The task in progress."""

    def __init__(self, task: pb.Task, log: ContextLogger) -> None:
        self.task = task
        self.log = log
        self.activity = pb.ACTIVITY_IDLE
        self.progress = Progress()
        self.began_at = time.monotonic()
        self.fraction: Callable[[], float] = lambda: 0.0
        self.handle: asyncio.Task[None] | None = None


class TaskRunner:
    """Executes the decisions of a TaskTracker for one learner."""

    def __init__(
        self,
        group: asyncio.TaskGroup,
        client: ControllerClient,
        worker: Worker,
        prepared: PreparedLearner,
        lease: Lease,
        outbox: Outbox,
        watch: HangWatch,
        log: ContextLogger,
        *,
        share_errors: bool,
        share_metrics: bool,
        evaluator: bool = False,
        masker: UpdateMasker | None = None,
    ) -> None:
        """`masker`: for secure aggregation."""
        self.tracker = TaskTracker()
        self._group = group
        self._client = client
        self._worker = worker
        self._lease = lease
        self._outbox = outbox
        self._watch = watch
        self._log = log
        self._share_errors = share_errors
        self._share_metrics = share_metrics
        self._evaluator = evaluator
        self._masker = masker
        self._running: _RunningTask | None = None
        self._uploads: dict[str, asyncio.Task[None]] = {}
        self._use(prepared)
        self._frozen_sha256 = prepared.description.unsent.frozen_sha256
        """Checksum of the frozen tensors that the learner currently uses."""
        self._connected = False
        self._failures = 0
        """Number of consecutive tasks in which the learner's code raised an exception."""

    def _use(self, prepared: PreparedLearner) -> None:
        self._prepared = prepared
        self._outcomes = UploadOutcomes(self._group, self._worker, prepared.encoder)

    @property
    def idle(self) -> bool:
        """Whether there is neither a task nor an upload in progress."""
        return self._running is None and not self._uploads

    def ready(self, lease_id: str) -> pb.LearnerMessage:
        """The first message of a new Tasks stream. From now on, results are sent as soon as they are finished."""
        self._connected = True
        held, running = self.tracker.ready()
        description = self._prepared.description
        return pb.LearnerMessage(
            ready=pb.Ready(
                lease_id=lease_id,
                train_examples=description.train_examples,
                test_examples=description.test_examples,
                layout=description.layout.to_proto(),
                unsent=description.unsent.to_proto() if description.unsent else None,
                held_tasks=held,
                running_task=running,
            )
        )

    def repeated(self) -> list[pb.LearnerMessage]:
        """Messages that were not acknowledged, and are sent again on a new stream."""
        evaluation = self.tracker.evaluation
        messages = [] if evaluation is None else [pb.LearnerMessage(evaluation=evaluation)]
        reply = self._masker.last_reply() if self._masker else None
        return messages if reply is None else [*messages, reply]

    def disconnected(self) -> None:
        """The Tasks stream was interrupted. Unsent results are kept until the controller requests them."""
        self._connected = False
        self._cancel_uploads()

    def heartbeat(self) -> pb.LearnerMessage:
        """The current activity."""
        if self._watch.unresponsive:
            waiting = self._running.task.task_id if self._running is not None else ""
            beat = pb.Heartbeat(activity=pb.ACTIVITY_UNRESPONSIVE, task_id=waiting)
        elif self._running is not None:
            beat = pb.Heartbeat(
                activity=self._running.activity, task_id=self._running.task.task_id, progress=self._running.fraction()
            )
        elif self._uploads:
            beat = pb.Heartbeat(activity=pb.ACTIVITY_UPLOADING, task_id=min(self._uploads))
        else:
            beat = pb.Heartbeat(activity=pb.ACTIVITY_IDLE)
        return pb.LearnerMessage(heartbeat=beat)

    def carry_out(self, actions: list[Action]) -> None:
        """Execute decisions in order. The session handles Stop."""
        for action in actions:
            match action:
                case Start(task):
                    self._start_task(task)
                    if task.kind == pb.TASK_KIND_TRAIN:
                        self._draw_keys(task.task_id)
                case Continue(task_id):
                    self._draw_keys(task_id)
                case TakeMaskingStep(task_id, step):
                    self._take_masking_step(task_id, step)
                case Cancel(task_id, reason):
                    self._log.info("task %s is abandoned: %s", task_id, reason)
                    self._cancel_task()
                case Send(result):
                    self._send(result)
                case Accepted(task_id):
                    self._outcomes.accepted(task_id)
                case Forget(task_id, reason):
                    self._log.debug("result of task %s is discarded: %s", task_id, reason)
                    self._outcomes.forgotten(task_id)
                    if task_id in self._uploads:
                        self._uploads.pop(task_id).cancel()
                case Answer(message):
                    self._outbox.put(message)
                case Log(text, warning):
                    (self._log.warning if warning else self._log.info)("%s", text)
                case Stop():
                    pass
                case _:
                    assert_never(action)

    def cancel_all(self) -> None:
        """Cancel the running task and all uploads."""
        self._outcomes.cancel()
        self._cancel_task()
        self._cancel_uploads()

    async def tell_end(self, reason: str) -> None:
        """Tell the learner that the federation has ended, unless its code is busy for too long."""
        if type(self._prepared.learner).federation_ended is Learner.federation_ended:
            return  # Nothing to call, so nothing to wait for.
        try:
            async with asyncio.timeout(END_SECONDS):
                await self._worker.run(lambda: self._prepared.learner.federation_ended(reason))
        except Exception as error:  # noqa: BLE001 - users' code may raise anything
            self._log.warning("federation_ended() was not completed: %s", explain(error))

    def _cancel_uploads(self) -> None:
        for upload in self._uploads.values():
            upload.cancel()
        self._uploads.clear()

    def _start_task(self, task: pb.Task) -> None:
        if task.without_ties != self._prepared.without_ties:
            # Determined with version 0, when nothing that depends on it has started.
            self._use(replace(self._prepared, without_ties=task.without_ties))
        running = self._running = _RunningTask(task, self._log.bind(round=task.round))
        running.handle = self._group.create_task(self._run_task(running))

    def _cancel_task(self) -> None:
        if self._running is not None:
            self._running.progress.cancel()
            if self._running.handle is not None:
                self._running.handle.cancel()
            self._running = None

    def _draw_keys(self, task_id: str) -> None:
        if self._masker is not None:
            self._outbox.put(self._masker.begin(task_id))

    def _take_masking_step(self, task_id: str, step: pb.MaskingStep) -> None:
        if self._masker is None:
            return
        try:
            reply = self._masker.take(task_id, step)
        except SecureAggregationError as error:
            self._log.warning("secure aggregation: %s", error)
            self._outbox.put(_failure(task_id, f"secure aggregation: {error}"))
            return
        if reply is not None:
            self._outbox.put(reply)
        if step.HasField("contributors"):
            self.carry_out(self.tracker.opened(task_id))

    def _send(self, result: Result) -> None:
        if self._connected and result.task_id not in self._uploads:
            self._uploads[result.task_id] = self._group.create_task(self._upload(result))
            self._outbox.put(self.heartbeat())

    async def _run_task(self, running: _RunningTask) -> None:
        try:
            await self._execute(running)
            self._failures = 0
        except LearnerError as error:
            await self._fail(running, error)
        except TaskCancelled:
            # Cancelling the task ends this coroutine. Here, the learner's code raised the exception itself.
            await self._fail(running, RaisedError("the learner's code cancelled a task that is still needed"))
        except _RefusedError as error:
            running.log.warning("task %s cannot be done: %s", running.task.task_id, error)
            self._outbox.put(_failure(running.task.task_id, str(error)))
        finally:
            self.tracker.ended(running.task.task_id)
            if self._running is running:
                self._running = None
                self._outbox.put(self.heartbeat())

    async def _execute(self, running: _RunningTask) -> None:
        task, prepared = running.task, self._prepared
        if self._evaluator and task.kind != pb.TASK_KIND_EVALUATE:
            # Evaluators have no masks, so a controller could otherwise get an update in the clear.
            raise _RefusedError("this learner has joined as an evaluator, and sends no models")
        if task.kind == pb.TASK_KIND_INITIALISE:
            self._set_activity(running, pb.ACTIVITY_INITIALISING)
            running.log.info("creating the initial model")
            self._finish(await self._call_learner("initial_weights", lambda: execution.initialise(prepared, task)))
            return
        await self._compare_frozen(running)
        received = await self._download(running)
        if task.deadline_seconds:
            # The way up takes about as long as the way down.
            downloaded = time.monotonic() - running.began_at
            running.progress.deadline = running.began_at + task.deadline_seconds - downloaded
        if task.kind == pb.TASK_KIND_EVALUATE or task.evaluate:
            self._set_activity(running, pb.ACTIVITY_EVALUATING)
            progress = running.progress if task.kind == pb.TASK_KIND_TRAIN else None
            evaluation = await self._call_learner(
                "evaluate", lambda: execution.evaluate(prepared, task, received.model, progress)
            )
            running.log.info("version %d: %s", task.model_version, _metrics(evaluation))
            _note_undefined(running, "evaluate()", evaluation.undefined_metrics)
            evaluation.only_for_means = not self._share_metrics
            self.carry_out(self.tracker.evaluated(evaluation))
        if task.kind == pb.TASK_KIND_TRAIN:
            await self._train(running, prepared, received)

    async def _train(self, running: _RunningTask, prepared: PreparedLearner, received: ReceivedModel) -> None:
        task = running.task
        self._set_activity(running, pb.ACTIVITY_TRAINING, lambda: running.progress.fraction)
        trained_from: tuple[str | float, ...] = ()
        if self._masker is not None:
            trained_from = await asyncio.to_thread(
                self._masker.describe_training, task, received.model, prepared.layout
            )
        if task.local_baseline:
            await self._call_learner(
                "train", lambda: execution.train_baseline(prepared, task, received, running.progress)
            )
        result = await self._call_learner("train", lambda: execution.train(prepared, task, received, running.progress))
        running.log.info(
            "trained %d batches of %d examples in %.2f s",
            result.report.batches,
            result.report.examples,
            result.report.seconds,
        )
        _note_undefined(running, "train()", result.report.undefined_metrics)
        if not self._share_metrics:
            del result.report.metrics[:]
        # The id changes when another task continues this one, which may have happened since the result was made.
        self._finish(replace(result, task_id=task.task_id, trained_from=trained_from))

    async def _call_learner(self, method: str, call: Callable[[], T]) -> T:
        return await self._worker.run(call, self._prepared.method(method))

    def _finish(self, result: Result) -> None:
        self._running = None
        self.carry_out(self.tracker.trained(result))

    def _set_activity(
        self, running: _RunningTask, activity: pb.Activity.ValueType, fraction: Callable[[], float] = lambda: 0.0
    ) -> None:
        running.activity, running.fraction = activity, fraction
        self._outbox.put(self.heartbeat())

    async def _download(self, running: _RunningTask) -> ReceivedModel:
        download = Download(running.task.model_version, self._prepared.encoder.downloads)
        await self._fetch(running, download)
        return await self._worker.run(download.received)

    async def _fetch(self, running: _RunningTask, download: Incoming) -> None:
        self._set_activity(running, pb.ACTIVITY_DOWNLOADING, lambda: fraction_of(download))
        await self._retry(
            f"download of {download.what}", lambda terms: self._client.download(terms.lease.id, download), running.log
        )

    async def _compare_frozen(self, running: _RunningTask) -> None:
        """Make sure that the learner has the federation's frozen tensors, and download them if it has others."""
        own, sha256 = self._prepared.description.unsent.frozen, running.task.frozen_sha256.hex()
        if own is None or sha256 in ("", self._frozen_sha256):
            return
        copy = FederationCopy(self._prepared.state_dir, sha256)
        file = await asyncio.to_thread(copy.kept)
        if file is None:
            running.log.info("fetching the federation's frozen tensors: this learner has others")
            file = copy.new()
            download = FrozenDownload(sha256, own.nbytes, file)
            await self._fetch(running, download)
            if not await asyncio.to_thread(copy.is_whole, file):
                raise _RefusedError("the frozen tensors that came are not the federation's")
            copy.keep()
        with file:
            await self._call_learner("load_frozen_weights", lambda: execution.load_frozen(self._prepared, file))
        self._frozen_sha256 = sha256

    async def _upload(self, result: Result) -> None:
        encoder = self._prepared.encoder
        try:
            if self._masker is not None and result.content.kind == pb.UPLOAD_KIND_UPDATE:
                result = await self._masker.masked(result, encoder)
            receipt = await self._retry(
                f"upload of task {result.task_id}",
                lambda terms: self._client.upload(terms.lease.id, result, encoder.transport.packer),
                self._log,
            )
            self._log.debug("upload of task %s: %s", result.task_id, pb.Outcome.Name(receipt.outcome))
            if encoder.stateful and receipt.outcome in (pb.OUTCOME_ACCEPTED, pb.OUTCOME_DUPLICATE):
                await asyncio.to_thread(encoder.accepted, result.task_id)
            self.carry_out(self.tracker.received(result.task_id, receipt))
        except SecureAggregationError as error:
            self._outbox.put(_failure(result.task_id, f"secure aggregation: {error}"))
            rejected = pb.Receipt(outcome=pb.OUTCOME_REJECTED, message=str(error))
            self.carry_out(self.tracker.received(result.task_id, rejected))
        except _RefusedError as error:
            rejected = pb.Receipt(outcome=pb.OUTCOME_REJECTED, message=str(error))
            self.carry_out(self.tracker.received(result.task_id, rejected))
        finally:
            if self._uploads.get(result.task_id) is asyncio.current_task():
                del self._uploads[result.task_id]
                self._outbox.put(self.heartbeat())

    async def _retry(self, what: str, attempt: Callable[[pb.JoinResponse], Awaitable[T]], log: ContextLogger) -> T:
        """Retry a transfer until it succeeds. The deadline of the round limits how long that can take."""
        retries = Retries(give_up_after=math.inf)
        while True:
            terms = await self._lease.terms()
            try:
                return await attempt(terms)
            except grpc.aio.AioRpcError as error:
                if error.code() in _PERMANENT:
                    raise _RefusedError(f"{what}: {error.details()}") from error
                reason = f"{error.code().name}: {error.details()}"
            except TransferError as error:
                reason = str(error)
            except asyncio.CancelledError:
                # gRPC also raises this if the channel is closed, for example after renewing the certificate.
                task = asyncio.current_task()
                if task is None or task.cancelling():
                    raise
                reason = "the connection was replaced"
            delay = retries.delay() or 0.0
            log.warning("%s was interrupted, continuing in %.1f s: %s", what, delay, reason)
            await asyncio.sleep(delay)

    async def _fail(self, running: _RunningTask, error: LearnerError) -> None:
        """Report that a task has no result. Raises FatalError if other tasks would fail, too."""
        where = f"(task of round {running.task.round})"
        running.log.error("the learner's code failed: %s", error, exc_info=error.__cause__)
        message = f"{shareable_text(error, share_text=self._share_errors)} {where}"
        self._outbox.put(_failure(running.task.task_id, message))
        self._failures += isinstance(error, RaisedError)
        if isinstance(error, DivergedError) or (isinstance(error, RaisedError) and self._failures < MAX_FAILURES):
            running.log.warning("this update is lost; the learner continues with the next task")
            return
        await self._outbox.sent(FAILURE_SECONDS)
        await self._leave(message)
        raise FatalError(ExitCode.LEARNER_FAILED, f"{error} {where}") from error

    async def _leave(self, message: str) -> None:
        """Leave while the Tasks stream is still open, because closing it could discard messages that were just sent."""
        lease_id = self._lease.id
        if lease_id is not None:
            with suppress(grpc.aio.AioRpcError):
                await self._client.leave(lease_id, message[:MAX_ERROR_CHARACTERS])
                self._lease.lost()


def _failure(task_id: str, message: str) -> pb.LearnerMessage:
    return pb.LearnerMessage(failure=pb.TaskFailure(task_id=task_id, message=message[:MAX_ERROR_CHARACTERS]))


def _note_undefined(running: _RunningTask, source: str, names: Iterable[str]) -> None:
    for name in names:
        running.log.warning(
            "%s returned metric '%s' as nan or infinity: it is omitted from the federation's mean. Some metrics "
            "are not defined on some data, such as an AUC where all examples are of one class",
            source,
            name,
        )


def _metrics(evaluation: pb.Evaluation) -> str:
    values = ", ".join(f"{metric.name} {metric.value:.4f}" for metric in evaluation.metrics)
    return f"{values or 'no metrics'} on {evaluation.examples} held-out examples"
