"""Executes the tasks of one learner: at most one in the learner's thread, and the uploads of finished ones.

The running task does not depend on the Tasks stream. If that is interrupted, the task continues, and its download is
retried until it succeeds, the controller discards the task, or the session gives up. Uploads do depend on it: when the
controller is back, it decides which results it still needs from the information in Ready, and requests those.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import assert_never

from metisfl.encryption.errors import EncryptionError
from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.errors import RangeExceededError, SecureAggregationError
from metisfl.sites.outcome import FINISHING_FILE
from metisfl.user_code.script_command import publish_seconds
from metisfl.wire.limits import MAX_ERROR_CHARACTERS
from metisfl.wire.model_files import find_model
from metisfl.wire.rpc import AGGREGATOR
from metisfl_learner.connection.client import GrpcClient
from metisfl_learner.connection.lease import Lease
from metisfl_learner.connection.persistent_transfers import PersistentTransfers, RefusedError
from metisfl_learner.context.pending_writes import PendingWrites
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.learner import Learner, TaskCancelled
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.opened_rounds import OpenedRounds
from metisfl_learner.privacy.protection import Clear, Protection
from metisfl_learner.privacy.rules import PolicyError
from metisfl_learner.privacy.swarm import UpdateRefusedError
from metisfl_learner.script.learner import ScriptLearner
from metisfl_learner.session.handlers import RunningTask
from metisfl_learner.session.hangs import HangWatch, log_when_slow
from metisfl_learner.session.outbox import Outbox
from metisfl_learner.session.overlap import OverlappingHandlers
from metisfl_learner.session.progress_log import ProgressLog
from metisfl_learner.session.published import ModelOutput
from metisfl_learner.session.task_tracker import (
    Accepted,
    Action,
    Answer,
    Cancel,
    Continue,
    Extend,
    Forget,
    Log,
    Respond,
    Send,
    Start,
    Stop,
    TaskTracker,
)
from metisfl_learner.session.upload_outcomes import UploadOutcomes
from metisfl_learner.tasks.execution import PreparedLearner
from metisfl_learner.tasks.failures import failure_of
from metisfl_learner.tasks.personal_model import write_personal_model
from metisfl_learner.tasks.steps import TaskSteps
from metisfl_learner.updates.results import Result
from metisfl_learner.user_code.checks import LearnerError
from metisfl_learner.user_code.loading import explain
from metisfl_learner.user_code.worker import Worker

FAILURE_SECONDS = 2.0
"""Maximum time for reporting a failure before the process ends."""

END_SECONDS = 10.0
"""How long a step at the end, such as `Learner.federation_ended`, waits for a cancelled task before it is skipped."""


class TaskRunner:
    """Executes the decisions of a TaskTracker for one learner."""

    def __init__(
        self,
        group: asyncio.TaskGroup,
        client: GrpcClient,
        worker: Worker,
        prepared: PreparedLearner,
        protection: Protection,
        lease: Lease,
        outbox: Outbox,
        watch: HangWatch,
        log: ContextLogger,
        *,
        share_errors: bool,
        evaluator: bool,
        gate: Gate,
    ) -> None:
        self.tracker = TaskTracker()
        self._group = group
        self._client = client
        self._worker = worker
        self._lease = lease
        self._outbox = outbox
        self._progress_log = ProgressLog(log)
        self._watch = watch
        self._log = log
        self._share_errors = share_errors
        self._protection = protection
        self._protection_of_totals = protection.for_sums() if gate.has_masks else Clear()
        self._transfers = PersistentTransfers(client, lease)
        self._gate = gate
        self._opened = OpenedRounds(prepared.context.state_dir, prepared.context.federation_uid, log)
        self._handlers = OverlappingHandlers(self._transfers, worker, protection, evaluator=evaluator)
        self._running: RunningTask | None = None
        self._uploads: dict[str, asyncio.Task[None]] = {}
        self._use(prepared)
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

    @property
    def has_personal_tensors(self) -> bool:
        """Whether the learner has personal tensors now. It may only get them during a training."""
        return self._prepared.learner.has_personal_weights is True

    def ready(self, lease_id: str) -> pb.LearnerMessage:
        """Return the first message of a new Tasks stream. From now on, results are sent as soon as they are
        finished."""
        self._connected = True
        kept_task_ids, running_task_id = self.tracker.ready()
        description = self._prepared.description
        context = self._prepared.context
        size = self._gate.release_size(description.data_size)
        return pb.LearnerMessage(
            ready=pb.Ready(
                lease_id=lease_id,
                train_examples=description.train_examples,
                test_examples=description.test_examples,
                usable_rows=size.usable_rows or 0,
                rows_without_target=size.rows_without_target,
                partitions=size.partitions or 0,
                layout=description.layout.to_proto(),
                unsent=description.unsent.to_proto() if description.unsent else None,
                input_names=description.input_names.to_proto(),
                fingerprints=context.sources.fingerprints.messages,
                opened=self._opened.all,
                has_widened=description.has_widened,
                takes_gradient_steps=description.takes_gradient_steps and self._gate.allows_gradient_steps,
                declines_fine_tuning=not self._gate.allows_fine_tuning,
                held_tasks=kept_task_ids,
                running_task=running_task_id,
            )
        )

    def unacknowledged(self) -> list[pb.LearnerMessage]:
        """Return the messages that were not acknowledged, which are sent again on a new stream."""
        messages = []
        if self.tracker.evaluation is not None:
            messages.append(pb.LearnerMessage(evaluation=self.tracker.evaluation))
        reply = self._protection.unacknowledged()
        if reply is not None:
            messages.append(reply)
        return messages

    def disconnected(self) -> None:
        """Cancel the uploads, because the Tasks stream was interrupted. Unsent results are kept until the controller
        requests them."""
        self._connected = False
        self._cancel_uploads()

    def heartbeat(self) -> pb.LearnerMessage:
        """Return a heartbeat message with the learner's current activity."""
        if self._watch.unresponsive:
            waiting_task_id = self._running.task.task_id if self._running is not None else ""
            beat = pb.Heartbeat(activity=pb.ACTIVITY_UNRESPONSIVE, task_id=waiting_task_id)
        elif self._running is not None:
            beat = pb.Heartbeat(
                activity=self._running.activity,
                task_id=self._running.task.task_id,
                progress=self._running.fraction(),
                advanced=self._running.steps.progress.take_advance(),
            )
            now = time.monotonic()
            self._watch.observe(beat, now)
            self._progress_log.observe(beat, now)
        elif self._uploads:
            task_id = min(self._uploads)
            sent = self._client.sent_fractions.get(task_id, 0.0)
            beat = pb.Heartbeat(activity=pb.ACTIVITY_UPLOADING, task_id=task_id, progress=sent)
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
                        self._begin_protection(task.task_id)
                case Continue(task_id):
                    self._begin_protection(task_id)
                case Extend(seconds):
                    if self._running is not None:
                        self._running.set_deadline(seconds)
                case Respond(step):
                    self._respond(step)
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
                    log = self._log.warning if warning else self._log.info
                    log("%s", text)
                case Stop():
                    pass
                case _:
                    assert_never(action)

    async def add_to_total(self, step: pb.SumTask) -> None:
        """Answer a step of the masked total of metrics, while the task in progress continues. Raises FatalError."""
        reply = await asyncio.to_thread(self._gate.totals.reply, step, self._protection_of_totals)
        if reply.failure:
            self._log.warning("the metrics are not added to a total: %s", reply.failure)
        self._outbox.put(pb.LearnerMessage(sum=reply))

    def note_end(self, stop: pb.Task) -> None:
        """Tell the states in memory which round is the last."""
        if (writes := self._prepared.context.pending_writes) is not None:
            writes.last_round = stop.model_version

    def cancel_all(self) -> None:
        """Cancel the running task, an early training, and all uploads."""
        self._handlers.discard()
        self._outcomes.cancel()
        self._cancel_task()
        self._cancel_uploads()

    async def store_personal_model(self, published: Path, version: int | None, target: Path) -> None:
        """Write the final model with the personal tensors, after any cancelled task has ended. Raises FatalError."""
        try:
            async with self._finishing("writing the personal model"):
                await self._worker.run(lambda: write_personal_model(self._prepared, published, version, target))
        except (LearnerError, OSError) as error:
            raise FatalError(ExitCode.LEARNER_FAILED, f"{target} was not written: {explain(error)}") from error

    async def publish(self, output: ModelOutput) -> None:
        """Give a script the final model or the result. It may first have to finish a cancelled task, or start again."""
        learner = self._prepared.learner
        if not isinstance(learner, ScriptLearner) or output.stored is None:
            return
        learner.published = True
        file = output.stored
        if learner.wants_result and not self.has_personal_tensors:
            # Behind an aggregator, the stored file is a link into the aggregator's folder.
            file = find_model(file.resolve().parent)
        try:
            async with self._finishing("giving the script the final model"):
                await self._worker.run(self._prepared.own_state.restore)
                await self._worker.run(lambda: learner.publish(file))
        except Exception as error:  # noqa: BLE001 - the federation has ended, and the model is stored
            self._log.error("the script did not get the final model, which is in %s: %s", file, explain(error))

    async def notify_end(self, reason: str) -> None:
        """Tell the learner that the federation has ended, unless its code is busy for too long."""
        federation_ended = self._prepared.learner.federation_ended
        if getattr(federation_ended, "__func__", None) is Learner.federation_ended:
            return  # The learner does not override the method, so there is nothing to wait for.
        try:
            if not await becomes_free(self._worker, self._prepared.context.pending_writes):
                raise TimeoutError("the learner's code is still running")
            async with self._finishing("calling federation_ended()"):
                await self._worker.run(lambda: federation_ended(reason))
        except Exception as error:  # noqa: BLE001 - users' code may raise anything
            self._log.warning("federation_ended() was not completed: %s", explain(error))

    @asynccontextmanager
    async def _finishing(self, what: str) -> AsyncIterator[None]:
        """Wait for the learner's code after the end, and ask a local run to wait too. Raises TimeoutError."""
        context = self._prepared.context
        seconds = max(END_SECONDS, publish_seconds(context.parameters))
        if self._prepared.learner.framework == AGGREGATOR:
            seconds = END_SECONDS  # It runs no code of the user.
        limit = asyncio.timeout(seconds)
        with log_when_slow(self._worker, what, self._log), marked_as_finishing(context.state_dir):
            try:
                async with limit:
                    yield
            except TimeoutError:
                if not limit.expired():
                    raise
                raise TimeoutError(f"{what} took more than {seconds:g} s; raise parameter cancelSeconds") from None

    def _cancel_uploads(self) -> None:
        for upload in self._uploads.values():
            upload.cancel()
        self._uploads.clear()

    def _start_task(self, task: pb.Task) -> None:
        """Start executing a task in the background."""
        if task.without_ties != self._prepared.without_ties:
            # The controller decides this with version 0, so no work that depends on the layout has started yet.
            self._use(replace(self._prepared, without_ties=task.without_ties))
        running = self._running = RunningTask(
            TaskSteps(task, self._prepared, self._gate, self._log.bind(round=task.round)),
            on_activity=lambda: self._outbox.put(self.heartbeat()),
            on_evaluation=lambda evaluation: self.carry_out(self.tracker.evaluated(evaluation)),
        )
        running.handle = self._group.create_task(self._run_task(running))

    def _cancel_task(self) -> None:
        if self._running is not None:
            self._running.steps.progress.cancel()
            if self._running.handle is not None:
                self._running.handle.cancel()
            self._running = None

    def _begin_protection(self, task_id: str) -> None:
        if (message := self._protection.begin(task_id)) is not None:
            self._outbox.put(message)

    def _respond(self, step: pb.Task) -> None:
        """Pass a step of secure aggregation to the protection, and send its reply or its failure."""
        try:
            reply = self._protection.respond(step)
        except SecureAggregationError as error:
            self._log.warning("secure aggregation: %s", error)
            self._outbox.put(_failure(step.task_id, f"secure aggregation: {error}"))
            return
        self._opened.add(step.masking.contributors.opened)
        if reply is not None:
            self._outbox.put(reply)
        if self._protection.opens_sum(step):
            self.carry_out(self.tracker.opened(step.task_id))

    def _send(self, result: Result) -> None:
        """Start uploading a result, unless its upload is in progress or the Tasks stream is closed."""
        if self._connected and result.task_id not in self._uploads:
            self._uploads[result.task_id] = self._group.create_task(self._upload(result))
            self._outbox.put(self.heartbeat())

    async def _run_task(self, running: RunningTask) -> None:
        """Execute a task, and pass its result to the tracker or report its failure. Raises FatalError."""
        try:
            if (result := await self._handlers.execute(running)) is not None:
                self._running = None
                self.carry_out(self.tracker.trained(result))
            self._failures = 0
        except asyncio.CancelledError:
            # After a signal, this comes before `cancel_all`. A script that is then stopped must not count as crashed.
            running.steps.progress.cancel()
            raise
        except (LearnerError, TaskCancelled) as error:
            # Cancelling the task ends this coroutine. Here, the learner's code raised TaskCancelled itself.
            await self._fail(running, error)
        except PolicyError as error:
            self._outbox.put(_failure(running.task.task_id, error.message))
            # The controller's response may cancel this task. The refusal must still end the learner.
            with suppress(asyncio.CancelledError):
                await self._leave(error.message)
            raise
        except UpdateRefusedError as error:
            running.steps.log.error("the update of task %s cannot be merged: %s", error.task_id, error)
            self._outbox.put(_failure(running.task.task_id, str(error), refused_update=error.task_id))
        except (RefusedError, EncryptionError) as error:
            running.steps.log.warning("task %s cannot be done: %s", running.task.task_id, error)
            self._outbox.put(_failure(running.task.task_id, str(error)))
        finally:
            self.tracker.ended(running.task.task_id)
            if self._running is running:
                self._running = None
                self._outbox.put(self.heartbeat())

    async def _upload(self, result: Result) -> None:
        """Protect and upload a result, and pass the receipt to the tracker. A refusal counts as a rejection."""
        encoder = self._prepared.encoder
        try:
            protected = await self._protection.protect(result, encoder)
            receipt = await self._transfers.upload(protected, encoder.transport.packer, self._log)
            self._log.debug("upload of task %s: %s", result.task_id, pb.Outcome.Name(receipt.outcome))
            if encoder.stateful and receipt.outcome in (pb.OUTCOME_ACCEPTED, pb.OUTCOME_DUPLICATE):
                await asyncio.to_thread(encoder.accepted, result.task_id)
            if receipt.outcome != pb.OUTCOME_LATE or not self._protection.keeps_late_results:
                self.carry_out(self.tracker.received(result.task_id, receipt))
        except RangeExceededError as error:
            # The result is kept, because the controller may ask for it again with a wider range.
            self._log.info("the update does not fit into the range of its masks, and is not sent with them")
            failure = _failure(result.task_id, f"secure aggregation: {error}")
            failure.failure.range_exceeded = True
            self._outbox.put(failure)
        except (SecureAggregationError, EncryptionError) as error:
            scheme = "encryption" if isinstance(error, EncryptionError) else "secure aggregation"
            self._outbox.put(_failure(result.task_id, f"{scheme}: {error}"))
            rejected = pb.Receipt(outcome=pb.OUTCOME_REJECTED, message=str(error))
            self.carry_out(self.tracker.received(result.task_id, rejected))
        except RefusedError as error:
            rejected = pb.Receipt(outcome=pb.OUTCOME_REJECTED, message=str(error))
            self.carry_out(self.tracker.received(result.task_id, rejected))
        finally:
            if self._uploads.get(result.task_id) is asyncio.current_task():
                del self._uploads[result.task_id]
                self._outbox.put(self.heartbeat())

    async def _fail(self, running: RunningTask, error: LearnerError | TaskCancelled) -> None:
        """Report that a task has no result. Raises FatalError if other tasks would fail, too."""
        failure = failure_of(running.steps, error, self._failures, share_text=self._share_errors)
        self._failures = failure.in_a_row
        self._outbox.put(_failure(running.task.task_id, failure.message, budget_spent=failure.budget_spent))
        if failure.fatal is not None:
            await self._leave(failure.message)
            raise failure.fatal

    async def _leave(self, message: str) -> None:
        """Leave while the Tasks stream is still open, because closing it could discard messages that were just sent."""
        await self._outbox.sent(FAILURE_SECONDS)
        await self._client.try_to_leave(self._lease, message)


async def becomes_free(worker: Worker, writes: PendingWrites | None) -> bool:
    """Wait for the learner's thread, and return whether it is free. A write gets all the time that it takes."""
    idle = asyncio.ensure_future(worker.run(lambda: None))
    try:
        await asyncio.wait([idle], timeout=END_SECONDS)
        while not idle.done() and writes is not None and writes.is_writing:
            await asyncio.wait([idle], timeout=END_SECONDS)
        return idle.done()
    finally:
        idle.cancel()


@contextmanager
def marked_as_finishing(state_dir: Path | None) -> Iterator[None]:
    """Ask a local run to wait for this learner during the block."""
    with ExitStack() as stack:
        if state_dir is not None:
            marker = state_dir / FINISHING_FILE
            with suppress(OSError):
                marker.touch()
                stack.callback(marker.unlink, missing_ok=True)
        yield


def _failure(task_id: str, message: str, *, refused_update: str = "", budget_spent: bool = False) -> pb.LearnerMessage:
    text = message[:MAX_ERROR_CHARACTERS]
    failure = pb.TaskFailure(task_id=task_id, message=text, refused_update=refused_update, budget_spent=budget_spent)
    return pb.LearnerMessage(failure=failure)
