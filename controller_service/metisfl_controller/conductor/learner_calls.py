"""What the controller does when a learner calls it, without connections. The gRPC server and the simulator use this.

A learner calls `join`, `ready`, and then `report` for each message, until it calls `leave`. An upload consists of
`begin_upload`, `wait_for_space`, its chunks, `finish_upload`, and in any case `end_upload`.
"""

import asyncio
import json
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass

from metisfl.api.warnings import WarningReason
from metisfl.federation.inheritance import inherited_settings
from metisfl.federation.terms import common_terms, join_response
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec.termination import MetricSource
from metisfl.wire.input_names import InputNames
from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.limits import MAX_DELAYED_HEARTBEATS, MAX_ERROR_CHARACTERS
from metisfl.wire.model_choice import ModelId
from metisfl.wire.rpc import AGGREGATOR
from metisfl.wire.unsent import UnsentTensors
from metisfl_controller.conductor.conductor import Conductor
from metisfl_controller.conductor.learners.connections import StreamRefusedError, TaskStream
from metisfl_controller.conductor.learners.reports import evaluation_report
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.phases import Phase
from metisfl_controller.rounds.training.masked.messages import RangeExceeded
from metisfl_controller.rounds.values.names import group_of
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from metisfl_controller.state.registry import JoinRefusedError, Learner, UnknownLeaseError
from metisfl_controller.transfers.checks import UploadError, check_evaluation
from metisfl_controller.transfers.downloads import Download, GlobalModel, HeldDownload, frozen_download
from metisfl_controller.transfers.frozen import FrozenUpload, announced
from metisfl_controller.transfers.uploads import Upload

__all__ = [
    "Arriving",
    "Attempt",
    "JoinRefusedError",
    "Learner",
    "LearnerCalls",
    "NotTakenError",
    "StreamRefusedError",
    "TaskId",
    "TooEarlyError",
    "UploadError",
]

POLL_SECONDS = 1.0
"""Interval for checking whether an upload that waits for space is still needed."""

EARLY_SECONDS = 30.0
"""The longest that an upload waits for its round to begin. A learner gives up a stream that takes no data for 60 s."""

type Arriving = Upload | FrozenUpload


class NotTakenError(Exception):
    """The controller takes no further data of an upload. `outcome` and the text are for its receipt."""

    def __init__(self, outcome: pb.Outcome.ValueType, message: str) -> None:
        super().__init__(message)
        self.outcome = outcome


class TooEarlyError(Exception):
    """The upload can be sent again later."""


@dataclass(eq=False, slots=True)
class Attempt:
    """Identifies one attempt to send an upload. A later attempt can take the upload over, and resume it."""

    learner: Learner
    lease: str

    def check_not_taken_over(self, upload: Arriving) -> None:
        """Raise NotTakenError if another attempt has taken over the upload."""
        if upload.stream is not self:
            raise NotTakenError(pb.OUTCOME_LATE, "another stream has taken over this upload")

    def start_again(self, upload: Arriving) -> None:
        """Discard the received data, unless another attempt has taken over the upload."""
        if upload.stream is self:
            upload.arriving.start_again()

    async def settled(self, upload: Arriving) -> None:
        """Wait until all received data have been stored. Raises OSError if the disk fails."""
        try:
            await upload.settled()
        except OSError:
            self.start_again(upload)
            raise


class LearnerCalls:
    """Executes the calls of learners on a conductor."""

    def __init__(self, conductor: Conductor) -> None:
        self._conductor = conductor
        self.clock = conductor.runtime.clock
        self.metrics = conductor.runtime.metrics
        self.served = conductor.models.versions.serving.served
        self.sums = conductor.tables.sums
        self._events = conductor.runtime.events
        self._connections = conductor.learners.connections
        self._uploads = conductor.models.uploads
        self._validator = conductor.models.validator
        self._model_format = conductor.committed.model_format
        self._frozen: dict[bytes, Download] = {}

    async def admit(self, request: pb.JoinRequest) -> pb.JoinResponse:
        """Check the code of a learner in another process, let it join, and return its terms. Raises
        JoinRefusedError."""
        code_check = self._conductor.learners.code_check
        if self._conductor.tables.given_preparation is not None:
            await self._conductor.tables.given_preparation.settled()  # The call has the learner's deadline.
        if refusal := code_check.refusal(request):
            self._conductor.registry.refuse(request.group, request.ordinal, refusal)
        learner = self.join(request)
        code_check.joined(learner.id, request)
        return self.terms(learner)

    def holder(self, lease: str) -> Learner:
        """Return the learner that holds a lease, and extend the lease. Raises UnknownLeaseError."""
        return self._conductor.registry.holder(lease, self.clock())

    def join(self, request: pb.JoinRequest) -> Learner:
        """Give a learner its lease. Raises JoinRefusedError."""
        tables = self._conductor.tables
        preparation = tables.given_preparation if tables.statistics is None else None
        is_model_unusable = preparation is not None and not preparation.for_join
        if is_model_unusable and not request.only_to_leave:
            self._conductor.registry.refuse(request.group, request.ordinal, "spec.initialModel cannot be used")

        table = self._conductor.federation.spec.table
        lacks_rule = table and table.copies_together and pb.CAPABILITY_COPIES_TOGETHER not in request.capabilities
        if lacks_rule and not request.only_to_leave:
            why = "this learner's release lacks table.copiesTogether: upgrade it, or remove that field from the study"
            self._conductor.registry.refuse(request.group, request.ordinal, why)

        learner = self._connections.join(request)
        if self._conductor.tables.statistics is not None and not request.only_to_leave:
            self._conductor.tables.statistics.splits.joined(learner)

        joins_to_train = not learner.evaluator and not request.only_to_leave
        if joins_to_train:
            spec = self._conductor.federation.spec
            self._conductor.learners.attendance.note_return(learner.id)
            self._conductor.privacy.joined(learner.id, spec)
            # The learner's group may have been given storage since. If not, the learner sends the warning again.
            self._conductor.committed.warnings.withdraw(WarningReason.LEARNER_STATE_AT_RISK, learner.id)
        return learner

    def terms(self, learner: Learner) -> pb.JoinResponse:
        """Return the response to a learner's Join: its lease, its partition, and the federation's settings."""
        conductor = self._conductor
        spec = conductor.federation.spec
        registry = conductor.registry
        committed = conductor.committed
        terms = join_response(common_terms(spec), registry.sources, learner.group, learner.ordinal)
        terms.federation = conductor.federation.metadata.name
        terms.federation_uid = conductor.uid
        terms.lease.id = learner.lease
        terms.lease.seconds = int(registry.lease_seconds)
        terms.lease.heartbeat_seconds = registry.heartbeat_seconds

        # Add what depends on the stored state.
        terms.earlier_uids.extend(committed.found.earlier_uids)
        terms.has_contributed = learner.id in committed.membership.contributions
        terms.needs_storage = self._is_in_new_group(learner)
        if self._model_format.layout is not None:
            terms.all_trainable = all(tensor.trainable for tensor in self._model_format.layout.tensors)
        terms.wrapped_name = self._model_format.wrapped_name
        terms.frozen_scales = self._model_format.frozen_scales
        terms.widens_16_bits = self._model_format.widens_16_bits
        if terms.HasField("encryption"):
            terms.encryption.key_fingerprint = self._model_format.key_fingerprint
        terms.sends_model = conductor.outputs.handover.allowed
        if conductor.tables.statistics is not None:
            terms.statistics = conductor.tables.statistics.for_join
            terms.stable_split = conductor.tables.statistics.splits.is_stable(learner)
        elif conductor.tables.given_preparation is not None:
            terms.preparation = conductor.tables.given_preparation.for_join
        if learner.framework == AGGREGATOR:
            terms.group_settings = json.dumps(inherited_settings(spec, at_site=True))
        return terms

    def _is_in_new_group(self, learner: Learner) -> bool:
        """Return whether a learner trains in a group that is not external, and that has no update in the model."""
        conductor = self._conductor
        spec = conductor.federation.spec
        if learner.group not in {group.name for group in spec.training_groups if not group.external}:
            return False
        if spec.noise.facts.secret_participants:  # Contributions are not recorded then.
            return not conductor.machine.version
        return all(group_of(name) != learner.group for name in conductor.committed.membership.contributions)

    def ready(
        self,
        learner: Learner,
        ready: pb.Ready,
        model: tuple[Layout, UnsentTensors, InputNames],
        outbox: asyncio.Queue[pb.Task | Exception] | None = None,
    ) -> TaskStream:
        """Open the stream in whose outbox the learner gets its tasks from now on. Raises StreamRefusedError if its
        model does not match the federation's."""
        self.compare_sources(learner, ready.fingerprints)
        self._conductor.learners.source_check.check_shares(learner.group, ready.fingerprints)
        return self._connections.open_stream(learner, ready, *model, outbox)

    def compare_sources(self, learner: Learner, fingerprints: Sequence[pb.SourceFingerprint]) -> None:
        """Check the sources that a learner divides against those of the others. This may end the federation."""
        self._conductor.learners.source_check.compare(learner, fingerprints)

    def disconnect(self, stream: TaskStream) -> None:
        """Close a learner's stream. The learner can return until its lease ends."""
        self._connections.close_stream(stream)

    def report(self, learner: Learner, message: pb.LearnerMessage) -> None:
        """Handle any message that follows Ready. Raises UploadError if it is invalid."""
        conductor = self._conductor
        self.warn(learner, message.warnings)
        if message.has_personal_tensors:
            learner.wants_model = True
            if conductor.committed.results.note_personal_tensors():
                conductor.runtime.background.start(conductor.committed.results.save_personal_tensors())
        for delayed in message.delayed[-MAX_DELAYED_HEARTBEATS:]:
            self._connections.heartbeat(learner, delayed.heartbeat, delayed.age_milliseconds / 1000)

        match message.WhichOneof("message"):
            case "heartbeat":
                self._connections.heartbeat(learner, message.heartbeat)
            case "evaluation":
                check_evaluation(message.evaluation)
                self._evaluated(learner, message.evaluation)
            case "failure" if message.failure.range_exceeded:
                self._range_exceeded(learner, message.failure.task_id)
            case "failure":
                message.failure.message = message.failure.message[:MAX_ERROR_CHARACTERS]
                self._failed(learner, message.failure)
            case "sum":
                conductor.masked_metrics.receive(learner.id, message.sum)
            case "masking":
                try:
                    conductor.models.summation.receive(learner.id, message.masking)
                except ValueError as error:
                    raise UploadError(f"secure aggregation: {error}") from error
            case _:
                raise UploadError("Ready must be sent once, as the first message")

    def _evaluated(self, learner: Learner, evaluation: pb.Evaluation) -> None:
        """Pass a learner's or an evaluator's metrics of a version to the state machine."""
        conductor = self._conductor
        is_final_evaluation = conductor.machine.phase is Phase.EVALUATING
        is_from_training_task = f"/{Kind.TRAIN}/" in evaluation.task_id
        if is_final_evaluation and self._model_format.transport.holds and is_from_training_task:
            return  # These metrics are those of the held model, and the learner was asked for the version's own.

        is_repeated = evaluation.task_id == learner.evaluated_task
        if evaluation.undefined_metrics and not evaluation.only_for_means and not is_repeated:
            self.metrics.undefined.inc(len(evaluation.undefined_metrics))
        learner.evaluated_task = evaluation.task_id

        source = MetricSource.EVALUATORS if learner.evaluator else MetricSource.LEARNERS
        report = evaluation_report(
            evaluation,
            is_masked=conductor.machine.plan.masks_metrics and not learner.evaluator,
            by_examples=conductor.committed.evaluations.by_examples[source],
        )
        if learner.evaluator:
            learner.message = ""
            self._events.put(m.EvaluatorReported(learner.id, evaluation.model_version, report))
        else:
            self._events.put(m.Evaluated(learner.id, evaluation.model_version, report))

    def _failed(self, learner: Learner, failure: pb.TaskFailure) -> None:
        """Tell the state machine that a learner's task has failed, or that its privacy budget is spent."""
        conductor = self._conductor
        if failure.budget_spent and conductor.privacy.noise.facts.at_learners and not learner.evaluator:
            conductor.requests.budget_spent()
            self._events.put(m.BudgetSpent(learner.id))
            return

        learner.fails(failure.message)
        extra = {"learner": learner.id, "task": failure.task_id}
        conductor.runtime.log.error("task failed: %s", failure.message, extra=extra)
        try:
            task = TaskId.parse(failure.task_id)
        except ValueError:
            return
        if task.learner == learner.id:
            self._events.put(m.TaskFailed(task, failure.message, failure.refused_update))

    def _range_exceeded(self, learner: Learner, task_id: str) -> None:
        """Tell the state machine that an update needs masks with a wider range, which is no fault of its learner."""
        with suppress(ValueError):
            task = TaskId.parse(task_id)
            if task.learner == learner.id:
                self._events.put(RangeExceeded(task))

    def warn(self, learner: Learner, warnings: Sequence[pb.LearnerWarning]) -> None:
        """Record a learner's warnings."""
        if not warnings:
            return
        self._conductor.monitoring.monitor.reported(learner.id, warnings)
        self._conductor.privacy.warned({warning.reason for warning in warnings})

    def leave(self, learner: Learner, error: str = "", reason: int = 0, *, forget: bool = False) -> None:
        """End a learner's lease. `error` says why it cannot take part, and `reason` is a LeaveReason. With `forget`, it
        is removed from the list of learners, which would otherwise grow with a simulated population."""
        self._connections.leave(learner, error[:MAX_ERROR_CHARACTERS], reason)
        if forget:
            del self._conductor.registry.learners[learner.id]

    async def save_departures(self) -> None:
        """Store which sites have left or declined. A site says so only once, so this must precede the response."""
        await self._conductor.runtime.background.start(self._conductor.committed.membership.save_members())

    def continues_loading(self, learner: Learner) -> None:
        """Note that a learner has answered all queries, and goes on to prepare its data for training."""
        self._connections.progress.joined(learner.id, self.clock())

    def drop(self, learner: Learner, lease: str) -> None:
        """End the lease of a learner that has lost its connection before it was ready."""
        self._connections.drop(learner, lease)

    # ---- downloads

    async def model(self, learner: Learner, model: ModelId, *, unrounded: bool) -> GlobalModel | None:
        """Return a model for a learner to download. It is None if the model is not served, or is a named one that the
        rule does not give to this learner.

        With `unrounded`, it is in full precision. Raises StateError and OSError.
        """
        instructions = self._conductor.learners.dispatcher.instructions
        if not model.is_global and instructions.model_of(learner.id, model.version) != model:
            return None
        return await self._conductor.models.versions.serving.model(model, unrounded=unrounded)

    def held_step(self, number: int, checksum: bytes) -> HeldDownload | None:
        """Return the next download that brings a learner's copy of the model up to version `number`.

        `checksum` identifies the model that the learner holds, if any. Returns None if the learner has to download the
        version itself.
        """
        held_models = self.served.held
        return None if held_models is None else held_models.step(number, checksum)

    def frozen(self, sha256: bytes) -> Download | None:
        """Return the frozen tensors, if they have this digest. Raises OSError and ValueError."""
        frozen = self._model_format.unsent.frozen
        if frozen is None or frozen.sha256 != sha256.hex():
            return None
        if sha256 not in self._frozen:  # A group's parent can replace the tensors.
            self._frozen = {sha256: frozen_download(self._conductor.committed.checkpoints.frozen_file, frozen.nbytes)}
        return self._frozen[sha256]

    async def published(self, learner: Learner, sha256: str) -> Download | None:
        return await self._conductor.outputs.handover.download(learner.id, sha256)

    def update(self, learner: Learner, task_id: str) -> AbstractAsyncContextManager[Download | None]:
        return self._conductor.models.summation.update(learner.id, task_id)

    @property
    def newest_version(self) -> int | None:
        latest = self._conductor.committed.checkpoints.latest
        return None if latest is None else latest.version

    @property
    def max_downloads(self) -> int:
        return self._model_format.memory.downloads(self._model_format.layout)

    # ---- uploads

    def grant_in_advance(self, task_id: str) -> bool:
        """Reserve space for the upload of a training task, if the memory budget allows that."""
        sections, layout = self._model_format.uploads, self._model_format.layout
        assert sections is not None
        assert layout is not None
        return self._uploads.grant_in_advance(task_id, sections, layout)

    def end_grant(self, task_id: str) -> None:
        self._uploads.end_grant(task_id)

    def comes_too_early(self, task: TaskId) -> bool:
        """Whether the task counts in a round that has not begun yet."""
        return self._conductor.machine.will_expect(task)

    async def wait_for_round(self, task: TaskId) -> None:
        """Hold an upload that comes too early. A learner that is refused pauses, and would miss a short round."""
        if self.comes_too_early(task):
            with suppress(TimeoutError):
                await asyncio.wait_for(self._validator.wait_for_round(task), EARLY_SECONDS)

    def begin_upload(self, attempt: Attempt, task: TaskId, header: pb.UploadHeader) -> Arriving:
        """Begin an upload, or resume one whose earlier attempt broke. Raises NotTakenError, TooEarlyError, and OSError
        if the disk has no room for frozen tensors."""
        conductor = self._conductor
        machine = conductor.machine
        committed = conductor.committed
        attempt.learner.uploaded_task = str(task)

        # Refuse a result that is a duplicate, too early or too late.
        if task in self._validator.accepted or committed.membership.counted.get(task.learner) == str(task):
            raise NotTakenError(pb.OUTCOME_DUPLICATE, "this task was already accepted")
        if self.comes_too_early(task):
            raise TooEarlyError("the round has not started yet; try again")
        if header.report.HasField("evaluation") and machine.expects(task):
            self._take_evaluation(attempt.learner, header.report.evaluation)  # may end the federation
        if not machine.expects(task):
            raise NotTakenError(pb.OUTCOME_LATE, machine.why_late(task))

        try:
            if header.kind == pb.UPLOAD_KIND_FROZEN:
                frozen_upload = conductor.models.frozen.begin(task, announced(task, header), attempt)
                if frozen_upload is None:
                    raise NotTakenError(pb.OUTCOME_DUPLICATE, "these frozen tensors are there already")
                return frozen_upload
            upload = self._uploads.begin(task, header, self._model_format.uploads, attempt, self._model_format.layout)
        except UploadError as error:
            self._validator.reject(task, str(error))
            raise NotTakenError(pb.OUTCOME_REJECTED, str(error)) from error

        if not conductor.models.frozen.has(upload.unsent.frozen):
            # The frozen tensors were sent to an earlier controller, and this one does not have them.
            self._uploads.drop(upload)
            raise TooEarlyError("the frozen tensors have to come first")
        return upload

    def _take_evaluation(self, learner: Learner, evaluation: pb.Evaluation) -> None:
        """Report the evaluation in an upload's header. The upload may have overtaken the evaluation's own message, and
        the round could close without it."""
        if evaluation.task_id != learner.evaluated_task:
            with suppress(UploadError):  # reported when the same message arrives on the task stream
                check_evaluation(evaluation)
                self._evaluated(learner, evaluation)

    async def wait_for_space(self, attempt: Attempt, upload: Arriving) -> bool:
        """Wait until data can be received. Returns False if an earlier attempt has delivered them all. Raises as
        `continue_upload` does, and OSError if there is not enough space."""
        if isinstance(upload, FrozenUpload):
            return True
        if upload.validation is not None:
            return False

        admission = upload.slot.admitted
        self.continue_upload(attempt, upload)
        while not admission.done():
            await asyncio.wait({admission}, timeout=POLL_SECONDS)
            self.continue_upload(attempt, upload)
            if self._uploads.failure is not None:
                raise self._uploads.failure
        admission.result()  # This raises if the upload could not get a slot.

        await attempt.settled(upload)
        self._uploads.end_grant(str(upload.task))
        return True

    def lend(self, upload: Arriving, sections: Sequence[Buffer], *, is_sound: bool) -> bool:
        """Let an upload that has space use memory of this process as its data, instead of receiving it in chunks.

        The memory must not change while anything refers to it. Returns False if the chunks are needed after all. That
        is so if the upload may have to wait for others, because lent memory would then be outside the budget for long.
        `is_sound` says that this machine has already found all values to be finite.
        """
        if not isinstance(upload, Upload) or upload.task.kind is not Kind.TRAIN or len(sections) != 1:
            return False
        return self._conductor.models.versions.frees_on_arrival and upload.borrow(sections[0], is_sound=is_sound)

    def continue_upload(self, attempt: Attempt, upload: Arriving) -> None:
        """Check that the upload is still needed, and extend the learner's lease. Raises NotTakenError and
        UnknownLeaseError."""
        attempt.check_not_taken_over(upload)
        if not self._validator.is_needed(upload.task):
            raise NotTakenError(pb.OUTCOME_LATE, self._conductor.machine.why_late(upload.task))
        if attempt.learner.lease != attempt.lease:
            raise UnknownLeaseError("the lease has ended: join again")
        attempt.learner.last_seen = self.clock()

    def received(self, attempt: Attempt, nbytes: int) -> None:
        """Count a chunk of an upload, which shows that its learner advances."""
        self.metrics.received(nbytes)
        self._connections.progress.advanced(attempt.learner.id, self.clock())

    async def finish_upload(self, upload: Arriving) -> tuple[pb.Outcome.ValueType, str]:
        """Validate an upload whose data have all been stored, and return the outcome and the text for the receipt.
        Raises OSError, and FrameError if a chunk could not be stored and the caller has not called `upload.finish`."""
        if isinstance(upload, Upload):
            upload.check_stored()
            return await self._validator.validate(upload)
        if (flaw := await self._conductor.models.frozen.finish(upload)) is None:
            return pb.OUTCOME_ACCEPTED, ""
        self._validator.reject(upload.task, flaw)
        return pb.OUTCOME_REJECTED, flaw

    def end_upload(self, attempt: Attempt, upload: Arriving) -> None:
        """Keep an interrupted upload, so that it can be resumed, or free its slot if it is not needed."""
        if isinstance(upload, FrozenUpload) or upload.stream is not attempt:
            return
        if upload.validation is None:
            self._uploads.leave_to_be_resumed(upload)
        upload.stream = None
        if not self._validator.is_needed(upload.task):
            self._uploads.drop(upload)
