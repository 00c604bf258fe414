"""A learner's session with its controller: joins, opens the Tasks stream, executes tasks, and reconnects after
interruptions."""

import asyncio
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

import grpc
import grpc.aio

from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.time_limits import HANG_SECONDS
from metisfl.user_code.script_command import has_cancel_limit
from metisfl.wire.rpc import AGGREGATOR, MAX_SILENCE_SECONDS
from metisfl_learner.connection.certificates import OTHER_SERVER, explain_tls_error
from metisfl_learner.connection.client import GrpcClient, StreamClosedError, TaskStream
from metisfl_learner.connection.lease import Lease
from metisfl_learner.connection.retry import LIMIT_ADVICE, REFUSALS, Retries
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.script.learner import ScriptLearner
from metisfl_learner.session.delayed_heartbeats import DelayedHeartbeats
from metisfl_learner.session.hangs import HangWatch, log_when_slow
from metisfl_learner.session.outbox import Outbox
from metisfl_learner.session.published import ModelOutput
from metisfl_learner.session.sums import SumsSession
from metisfl_learner.session.task_runner import TaskRunner
from metisfl_learner.session.task_tracker import Stop
from metisfl_learner.tables.contribution import StatisticsNeeded
from metisfl_learner.tasks.execution import PreparedLearner
from metisfl_learner.tasks.steps import admit
from metisfl_learner.tasks.warnings import WarningSender
from metisfl_learner.terms import Terms, require_release
from metisfl_learner.user_code.worker import Worker
from metisfl_learner.warnings.pending_warnings import PendingWarnings

ANSWER_SECONDS = 1.0
"""Time between Ready and further messages. If a stream is refused while a message is being written, gRPC reports an
internal error instead of the refusal."""

CLOSE_SECONDS = 1.0
"""After a failed write: how long to wait for the reason why the stream broke."""

RENEWAL_SECONDS = 0.2
"""Interval for checking whether a certificate can be renewed."""

RETRY_SECONDS = 2.0
"""Delay after a failed renewal."""

ALIVE_SECONDS = MAX_SILENCE_SECONDS + 20.0
"""The time after which an open stream proves that the controller was running, even if it sent nothing.

Keepalive would have ended the stream otherwise. Messages that were sent prove nothing, because a proxy may have
accepted them.
"""

MAX_UNANSWERED = 2
"""After this number of consecutive attempts without a response, for whatever reason, the learner joins again. Some
proxies lose the status that says that the lease has ended."""

_OTHER_LAYOUT = "another layout than the federation's"
"""The words by which the controllers of all releases refuse a learner's layout."""

_BROKEN_STREAM = (grpc.aio.AioRpcError, asyncio.InvalidStateError, TimeoutError)


class _End(NamedTuple):
    reason: str
    task: pb.Task


class _RenewedError(Exception):
    """There is a new certificate, which the current stream does not use."""


class Session:
    """A learner's session: it joins the federation and executes tasks until the controller sends STOP.

    `prepare` creates the learner for the terms of a Join. It runs in the worker and may raise FatalError. It is only
    called again if a later Join returns different terms.
    """

    def __init__(
        self,
        client: GrpcClient,
        request: pb.JoinRequest,
        prepare: Callable[[Terms], PreparedLearner],
        worker: Worker,
        connect_deadline_seconds: float,
        log: ContextLogger,
        *,
        first_connect_seconds: float | None = None,
        share_errors: bool = False,
        gate: Gate | None = None,
        output: ModelOutput | None = None,
        personal_output: Callable[[], ModelOutput] | None = None,
        on_contact: Callable[[bool], None] = lambda _: None,
    ) -> None:
        """Set up the session without connecting yet.

        `output` stores the published model. Without one, `personal_output` creates an output if the learner turns out
        to have personal tensors. `first_connect_seconds` replaces `connect_deadline_seconds` until the learner has
        joined.
        """
        self.lease = Lease()
        self._gate = gate or Gate()
        self._client = client
        self._request = request
        request.key_fingerprint = self._gate.safeguards.key_fingerprint
        request.capabilities[:] = self._gate.release_capabilities(request.capabilities)
        request.wants_model = output is not None
        self.output = output
        self._personal_output = personal_output
        self._join_response = pb.JoinResponse()
        self._prepare = prepare
        self._worker = worker
        self._log = log
        self._watch = HangWatch(worker, self.lease, log)
        self._share_errors = share_errors
        self._outbox = Outbox()
        self._warnings = PendingWarnings()
        self._retries = Retries(give_up_after=first_connect_seconds or connect_deadline_seconds)
        self._connect_deadline_seconds = connect_deadline_seconds
        self._on_contact = on_contact
        self._outage: set[str] = set()
        """The causes of failed attempts that have been logged since the controller's last response."""
        self._terms: Terms | None = None
        self._runner: TaskRunner | None = None
        self._has_received_task = False
        self._is_training = False
        """Whether the learner is in a round of training. Only then are heartbeats delayed, because no further message
        may follow those of a final evaluation."""
        self._has_earlier_layout = False
        self._layout_refusal = ""
        """The controller's reason for refusing the learner's layout.

        It is set once the learner tries the layout of a model that an earlier release has stored.
        """

    @property
    def terms(self) -> Terms | None:
        """The terms of the latest Join."""
        return self._terms

    async def run(self) -> str:
        """Take part in the federation until STOP, and return its reason.

        Raises FatalError if this learner cannot continue.
        """
        try:
            async with asyncio.TaskGroup() as group:
                watching = group.create_task(self._watch.run())
                reason = await self._serve(group)
                self._log.info("stopping: %s", reason)
                if not self._watch.adapts:
                    watching.cancel()  # The steps below have their own limit, which follows from cancelSeconds.
                if self._runner is not None:
                    self._runner.cancel_all()
                    await self._use_final_model(self._runner)
                    await self._runner.notify_end(reason)
                watching.cancel()
            return reason
        except BaseExceptionGroup as errors:
            error = errors.exceptions[0]
            raise error from error.__cause__
        finally:
            # This is how the learner's code learns that its result is no longer needed.
            if self._runner is not None:
                self._runner.cancel_all()

    async def _use_final_model(self, runner: TaskRunner) -> None:
        """Complete the final model with any personal tensors, and give it to a script. Raises FatalError."""
        output = self.output
        if output is None or output.stored is None:
            return
        try:
            if runner.has_personal_tensors:
                await runner.store_personal_model(output.stored, output.version, output.personal_file)
                output.note_personal_model()
        finally:
            await runner.publish(output)

    def _add_personal_output(self) -> None:
        """Create an output for a learner that has personal tensors, unless it has one. Raises FatalError."""
        if self.output is not None or self._personal_output is None:
            return
        self.output = self._personal_output()
        self.output.joined(self._join_response)
        self._request.wants_model = True

    async def _serve(self, group: asyncio.TaskGroup) -> str:
        """Join and execute tasks, reconnecting after each interruption. Returns the reason of STOP."""
        while True:
            try:
                await self._client.certify()
                if self.lease.id is None or self._runner is None:
                    try:
                        self._runner = await self._join(group)
                    except StatisticsNeeded as needed:
                        if reason := await self._await_statistics(needed):
                            return reason
                    continue  # The certificate may have expired while the learner was loading its data.
                return await self._serve_until_stop(self._runner)
            except _RenewedError:
                self._log.info("the certificate was renewed: reconnecting")
                await self._client.reopen()
            except grpc.aio.AioRpcError as error:
                await self._recover(error.code(), error.details() or "")
            except StreamClosedError as error:
                await self._recover(None, str(error))

    async def _serve_until_stop(self, runner: TaskRunner) -> str:
        """Execute tasks until STOP, receive the final model if the site wants it, and return the reason of STOP."""
        lease = await self.lease.current()
        stop = await self._run_stream(runner, lease)
        if runner.has_personal_tensors:
            self._add_personal_output()
        if self.output is not None:
            # If this is interrupted, the controller sends STOP again on the next stream.
            runner.cancel_all()
            await self.output.receive(self._client, lease.id, stop.task)
        if stop.task.HasField("result") and (terms := self._terms) is not None:
            uids = (terms.federation_uid, *terms.earlier_uids)
            folder = self.output.folder if self.output and self.output.stored else None
            await asyncio.to_thread(self._gate.own_metrics.report, uids, stop.task.result, folder)
        return stop.reason

    async def _join(self, group: asyncio.TaskGroup) -> TaskRunner:
        """Get a lease. Returns the runner for its terms, which is the current one if they have not changed."""
        response = await self._request_lease()
        require_release(response)
        terms = Terms.of(response)
        if self._layout_refusal:
            terms = terms.with_earlier_layout()
        self._gate.accept(terms, self._log)

        if self._runner is not None and self._terms is not None:
            if terms == self._terms:
                return self._runner
            self._log_change(terms.differences(self._terms))
            self._runner.cancel_all()
            self._runner = None

        self._terms = terms
        try:
            return await self._create_runner(group, terms)
        finally:
            self._retries.contact()  # The time for loading data does not count towards the limit for connecting.

    def _log_change(self, changed_terms: Sequence[str]) -> None:
        if set(changed_terms) <= {"partition", "source_partitions"}:
            self._log.info("learners were added to the federation, or removed: loading the data again")
        else:
            self._log.warning(
                "the federation has changed: joining again with its new settings (%s)", ", ".join(changed_terms)
            )

    async def _create_runner(self, group: asyncio.TaskGroup, terms: Terms) -> TaskRunner:
        """Set up a new learner for `terms`, check it against the site's policy, and return the runner of its tasks."""
        prepared = await self._set_up(terms)
        self._has_earlier_layout = prepared.context.layouts.differ

        prepared = admit(prepared, self._gate)
        if used_rows := prepared.context.tables.used_rows:
            await asyncio.to_thread(self._gate.accept_rows, used_rows, self._log)

        self._watch.patience_seconds = prepared.context.cancel_seconds
        self._watch.adapts = not has_cancel_limit(prepared.context.parameters)
        if self._watch.adapts and isinstance(prepared.learner, ScriptLearner):
            self._watch.patience_seconds = HANG_SECONDS  # Its job stops a script that does not advance.
        self._warnings = prepared.context.warnings
        return TaskRunner(
            group=group,
            client=self._client,
            worker=self._worker,
            prepared=prepared,
            protection=self._gate.protection(terms, prepared.context.threads, self._log, prepared.context.warn),
            lease=self.lease,
            outbox=self._outbox,
            watch=self._watch,
            log=self._log,
            share_errors=self._share_errors,
            evaluator=terms.evaluator,
            gate=self._gate,
        )

    async def _await_statistics(self, needed: StatisticsNeeded) -> str:
        """Contribute to the statistics or analyses until they are known.

        Returns the reason if the federation ends meanwhile, and otherwise an empty string.
        """
        contribution = needed.contribution
        warnings = needed.warnings
        terms = self._terms
        assert terms is not None
        self._gate.accept_persons_in_sums(terms, needed.persons)
        gate = self._gate.begin_sums(terms, contribution.rows, self._log, warnings, needed.used_rows, needed.varies)

        def warn(reason: str, message: str, *, private: str = "") -> None:
            if warnings.add(reason, message):
                self._log.warning("%s", f"{message} ({private})" if private else message)

        sums = SumsSession(
            contribution=None if terms.evaluator else contribution,
            protection=self._gate.protection(terms, threads=1, log=self._log, warn=warn).for_sums(),
            worker=self._worker,
            log=self._log,
            on_contact=self._note_response,
            gate=gate,
            warnings=WarningSender(warnings, share_text=self._share_errors),
        )

        lease_id = (await self.lease.current()).id
        stream = self._client.sums()
        try:
            end = await sums.run(stream, pb.SumMessage(lease_id=lease_id, fingerprints=needed.fingerprints))
        except grpc.aio.AioRpcError, StreamClosedError:
            # Anything else ends the learner, which needs the open stream's lease to tell the controller why.
            stream.close()
            raise
        stream.close()

        if end.stop:
            await self._worker.run(lambda: contribution.federation_ended(end.stop, end.statistics))
        return end.stop

    async def _request_lease(self) -> pb.JoinResponse:
        """Call Join, keep the lease that it grants, and return the controller's response."""
        if self._client.identity is not None:
            self._request.ordinal = self._client.identity.ordinal
        try:
            response = await self._client.join(self._request)
        except grpc.aio.AioRpcError as error:
            if error.code() == grpc.StatusCode.UNAUTHENTICATED:
                # The controller has lost its state, or the learner was disconnected for too long.
                self._client.forget_certificate()
            raise

        self._note_response()
        self._retries.give_up_after = self._connect_deadline_seconds
        self._on_contact(True)
        self._log = self._log.bind(learner=response.learner_id, federation=response.federation)
        number = response.partition.index + 1
        self._log.info("joined as learner %d of %d", number, max(number, response.partition.count))

        self.lease.renew(response.lease)
        self._join_response = response
        if self.output is not None:
            self.output.joined(response)
        return response

    async def _set_up(self, terms: Terms) -> PreparedLearner:
        """Create the learner for `terms` in the learner's thread, and log where it is if that takes long."""
        if self._request.framework == AGGREGATOR:
            # An aggregator waits for its group, and logs that itself.
            return await self._worker.run(lambda: self._prepare(terms))
        with log_when_slow(self._worker, "setting the learner up", self._log):
            return await self._worker.run(lambda: self._prepare(terms))

    async def _run_stream(self, runner: TaskRunner, lease: pb.Lease) -> _End:
        """Run one Tasks stream. Returns after a STOP, and raises if the stream breaks."""
        stream = self._client.tasks()
        opened_at = time.monotonic()
        answered = asyncio.Event()
        reader = asyncio.create_task(self._read(stream, runner, answered))
        writer = asyncio.create_task(self._write(stream, runner, lease, answered))
        renewal = asyncio.create_task(self._renew(runner))

        try:
            await asyncio.wait({reader, writer, renewal}, return_when=asyncio.FIRST_COMPLETED)
            if not reader.done() and not renewal.done():
                # Only the writer has failed. The reader may still learn why the stream broke.
                await asyncio.wait({reader}, timeout=CLOSE_SECONDS)

            if reader.done():
                return reader.result()
            if renewal.done():
                renewal.result()
                raise _RenewedError
            error = writer.exception()
            if isinstance(error, _BROKEN_STREAM):
                raise StreamClosedError(f"the controller accepts no messages: {error!r}")
            writer.result()
            raise AssertionError("the writer of a Tasks stream never ends on its own")
        finally:
            reader.cancel()
            writer.cancel()
            renewal.cancel()
            await asyncio.gather(reader, writer, renewal, return_exceptions=True)
            stream.close()
            runner.disconnected()
            if time.monotonic() - opened_at > ALIVE_SECONDS:
                self._retries.contact()

    async def _read(self, stream: TaskStream, runner: TaskRunner, answered: asyncio.Event) -> _End:
        """Carry out the controller's messages until STOP. Sets `answered` when the first one arrives."""
        while True:
            task = await stream.receive()
            answered.set()
            self._note_response()
            self._has_received_task = True

            if task.kind == pb.TASK_KIND_SUM:
                await runner.add_to_total(task.sum)
                continue
            if task.kind == pb.TASK_KIND_TRAIN:
                self._warnings.round = task.round
                self._is_training = True
            elif task.kind == pb.TASK_KIND_EVALUATE:
                self._is_training = False

            actions = runner.tracker.receive(task)
            for action in actions:
                if isinstance(action, Stop):
                    runner.note_end(task)
                    return _End(action.reason, task)
            runner.carry_out(actions)

    async def _write(self, stream: TaskStream, runner: TaskRunner, lease: pb.Lease, answered: asyncio.Event) -> None:
        """Send Ready first, then all messages in the outbox, and heartbeats in between."""
        self._outbox.clear()
        await stream.send(runner.ready(lease.id))
        with suppress(TimeoutError):
            async with asyncio.timeout(ANSWER_SECONDS):
                await answered.wait()
        for unacknowledged in runner.unacknowledged():
            self._outbox.put(unacknowledged)

        warnings = WarningSender(self._warnings, share_text=self._share_errors)
        delayed = DelayedHeartbeats(max(lease.heartbeat_seconds, 1), time.monotonic())
        while True:
            queued = await self._outbox.get(delayed.due_at - time.monotonic())
            message = warnings.attach(queued or runner.heartbeat())
            now = time.monotonic()
            message.has_personal_tensors = runner.has_personal_tensors and self._personal_output is not None

            if self._is_training and message.HasField("evaluation"):
                # The training has begun by now. In short rounds, the learner would otherwise always seem to evaluate.
                delayed.delay(runner.heartbeat(), now)
            is_delayed = queued and self._is_training and delayed.delay(message, now)
            if not is_delayed:
                await stream.send(delayed.attach(message, now))
            if queued is not None:
                self._outbox.done()

    async def _renew(self, runner: TaskRunner) -> None:
        """Wait until the certificate is due, and renew it.

        Unless that is urgent, wait until no task is running, because the connection is replaced afterwards. Raises
        FatalError.
        """
        await self._client.renewal_due()
        while True:
            try:
                if runner.idle or self._client.renewal_urgent:
                    return await self._client.renew()
            except grpc.aio.AioRpcError as error:
                if error.code() in REFUSALS:
                    raise
                self._log.warning("the certificate is not renewed yet: %s", error.details())
                await asyncio.sleep(RETRY_SECONDS)
            await asyncio.sleep(RENEWAL_SECONDS)

    def _note_response(self) -> None:
        if self._outage:
            self._outage.clear()
            self._log.info("connected to the controller again")
        self._retries.contact()

    async def _recover(self, code: grpc.StatusCode | None, details: str) -> None:
        """Handle a failed call or a closed stream (`code` is None), and wait before the next attempt.

        Raises FatalError if another attempt would not help, or if the controller has been unreachable for too long.
        """
        # A refused layout gets one more attempt, because an earlier release may have stored the federation's model.
        if code in REFUSALS and _OTHER_LAYOUT in details:
            if self._has_earlier_layout and not self._layout_refusal:
                self._log.info("trying the layout of earlier releases, because %s", details)
                self._layout_refusal = details
                self.lease.lost()
                return
            details = self._layout_refusal or details

        if code in REFUSALS:
            raise FatalError(ExitCode.REFUSED, f"the controller refused this learner: {details}")
        if (reason := explain_tls_error(details)) is not None:
            if not self._client.has_enrolled:
                raise FatalError(ExitCode.REFUSED, f"not connected to {self._client.address}: {reason} ({details})")
            details = f"{OTHER_SERVER}: {details}"

        # Choose the delay, and decide whether the next attempt joins again.
        if code == grpc.StatusCode.UNAUTHENTICATED:
            if self._has_received_task:
                # The controller has restarted and responds, so retry quickly. One that has never served this learner
                # may issue leases and then refuse them, and gets the usual delays.
                self._retries.start_over()
            self._has_received_task = False
        delay = self._retries.delay()
        if code == grpc.StatusCode.UNAUTHENTICATED or self._retries.unanswered >= MAX_UNANSWERED:
            self.lease.lost()
        if self._retries.unanswered >= MAX_UNANSWERED:
            self._on_contact(False)

        status = code.name if code is not None else "closed"
        if delay is None:
            raise FatalError(
                ExitCode.UNREACHABLE,
                f"the controller could not be reached for {self._retries.silent_seconds:.0f} s ({status}: {details}); "
                f"{LIMIT_ADVICE}",
            )
        # An outage causes one warning, and another if another server answers in the controller's place.
        cause = reason or "unreachable"
        log = self._log.debug if cause in self._outage else self._log.warning
        log("not connected, next attempt in %.1f s (%s: %s)", delay, status, details)
        self._outage.add(cause)
        await asyncio.sleep(delay)
        if self._retries.unanswered >= MAX_UNANSWERED:
            # A new channel connects without gRPC's own delays, resolves the name again, and rereads the trusted roots.
            await self._client.reopen()
