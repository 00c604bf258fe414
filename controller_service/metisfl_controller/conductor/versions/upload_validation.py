"""Validates received uploads, and passes valid ones to the round. Each result counts only once."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.keys import SIGNATURE_BYTES
from metisfl.wire.layout import Buffer
from metisfl.wire.sections import MODEL_SECTION
from metisfl.wire.values import values_bytes
from metisfl_controller.aggregation.engine import Engine
from metisfl_controller.conductor.background import Background
from metisfl_controller.conductor.versions.accepted import AcceptedResults
from metisfl_controller.metrics import ControllerMetrics
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport
from metisfl_controller.state.registry import Registry
from metisfl_controller.transfers.admission import Use
from metisfl_controller.transfers.uploads import Upload, Uploads


@dataclass(eq=False)
class UploadValidator:
    """Validates uploads. `accepted` has the results that the open round, or the initial model, uses. `handle` receives
    each result as an event."""

    engine: Engine
    uploads: Uploads
    registry: Registry
    metrics: ControllerMetrics
    background: Background
    machine: Machine
    handle: Callable[[m.Event], None]
    log: ContextLogger
    on_report: Callable[[str, pb.TrainingReport], None]
    """Gets the learner and the report of every complete upload, also if it does not count."""
    encrypted_flaw: Callable[[str, Buffer], Awaitable[str | None]] | None = None
    """The check of encrypted results, if they are encrypted: see `Summation.flaw`. It replaces the search for values
    that are not finite."""
    accepted: AcceptedResults = field(default_factory=AcceptedResults)
    _phase_changed: asyncio.Event = field(default_factory=asyncio.Event)
    _closed: bool = False

    def uncommitted(self, learner: str) -> list[str]:
        """Accepted tasks of this learner that are not in a committed version yet."""
        return [str(task) for task in self.accepted.tasks_of(learner)]

    def is_needed(self, task: TaskId) -> bool:
        """Whether an upload of this task counts, or may count later."""
        return self.machine.expects(task) or self.machine.will_expect(task) or task in self.accepted

    async def wait_for_round(self, task: TaskId) -> None:
        """Wait while the task counts in a round that has not begun yet, or until the controller closes."""
        while self.machine.will_expect(task) and not self._closed:
            await self._phase_changed.wait()

    async def validate(self, upload: Upload) -> tuple[pb.Outcome.ValueType, str]:
        """Validate a complete upload and, if it is valid, pass it to the round. Its slot is freed after use.

        An upload is validated once, and all streams that ask for its result get the same: its stream may break in the
        meantime, and another one may ask again.
        """
        if upload.validation is None:
            upload.slot.set_use(Use.IN_USE)
            if upload.sound and self.encrypted_flaw is None and not self.machine.will_expect(upload.task):
                upload.validation = self.background.run_now(lambda: self._validate_sound(upload))
            else:
                upload.validation = self.background.start(self._validate(upload))
        return await asyncio.shield(upload.validation)

    def _validate_sound(self, upload: Upload) -> tuple[pb.Outcome.ValueType, str]:
        """Do what `_validate` does, for an upload that was checked on arrival and need not wait for its round."""
        self.on_report(upload.task.learner, upload.report)
        return self._conclude(upload, flaw=None)

    async def _validate(self, upload: Upload) -> tuple[pb.Outcome.ValueType, str]:
        """Check an upload, and report it to the state machine. Returns the outcome and the text for its receipt."""
        self.on_report(upload.task.learner, upload.report)
        flaw = await self._flaw(upload)
        if self.machine.will_expect(upload.task):
            # Its round has closed without it, and the round in which it counts has not begun yet.
            upload.slot.set_use(Use.PARKED)
            await self.wait_for_round(upload.task)
        return self._conclude(upload, flaw)

    def _conclude(self, upload: Upload, flaw: str | None) -> tuple[pb.Outcome.ValueType, str]:
        """Accept or refuse an upload that has been checked."""
        task = upload.task
        if not self.machine.expects(task):
            self.uploads.drop(upload)
            return pb.OUTCOME_LATE, self.machine.why_late(task)
        if flaw is not None:
            self.reject(task, flaw)
            self.uploads.drop(upload)
            return pb.OUTCOME_REJECTED, flaw

        self.registry.learners[task.learner].delivers()
        sent_report = upload.report
        if sent_report.values:
            self.metrics.received(values_bytes(sent_report.values))
        if sent_report.undefined_metrics:
            self.metrics.undefined.inc(len(sent_report.undefined_metrics))
        report = self.accepted[task] = _training_report(sent_report)
        if task.kind is Kind.INITIALISE:
            self.handle(m.InitialModelVerified(task))
        else:
            self.handle(m.UpdateVerified(task, report, tuple(sent_report.undefined_metrics)))
        return pb.OUTCOME_ACCEPTED, ""

    async def _flaw(self, upload: Upload) -> str | None:
        """Return why a section of the upload cannot be used, or None if all can."""
        if self.encrypted_flaw is not None and upload.task.kind is not Kind.INITIALISE:
            return await self.encrypted_flaw(str(upload.task), upload.slot.buffer[: upload.sections.nbytes])
        if upload.sound:
            return None
        for name, encoding, content in upload.sections.split(upload.slot.buffer):
            if flaw := await self.engine.flaw(encoding, content):
                return flaw if name == MODEL_SECTION else f"section '{name}': {flaw}"
        return None

    def reject(self, task: TaskId, message: str) -> None:
        """Refuse a result that must not be used. The round continues without it."""
        learner = self.registry.learners[task.learner]
        learner.fails(f"update refused: {message}")
        self.log.error("update refused: %s", message, extra={"learner": learner.id, "task": str(task)})
        self.handle(m.UpdateRejected(task, message) if task.kind is Kind.TRAIN else m.TaskFailed(task, message))

    def drop(self, task: TaskId, reason: str) -> None:
        """Drop an accepted result that has not been folded, because it does not count after all."""
        del self.accepted[task]
        self.uploads.drop(self.uploads.of(task))
        self.log.info("update dropped: %s", reason, extra={"learner": task.learner, "task": str(task)})

    def close(self) -> None:
        """Finish the validation of uploads that wait for the next round, because the controller is closing."""
        self._closed = True
        self._phase_changed.set()

    def phase_changed(self) -> None:
        """Resume the uploads that wait for the state machine's next phase, and free those that are no longer needed."""
        self._phase_changed.set()
        self._phase_changed = asyncio.Event()
        for upload in self.uploads.stale(self.is_needed):
            # If a stream is still receiving it, that stream notices, answers LATE and frees the slot.
            if upload.stream is None:
                self.uploads.drop(upload)


def _training_report(sent: pb.TrainingReport) -> TrainingReport:
    """Convert a learner's training report from its message of the wire protocol."""
    metrics = [*sent.metrics, *sent.metrics_for_means]
    return TrainingReport(
        examples=sent.examples,
        batches=sent.batches,
        seconds=sent.seconds,
        metrics={metric.name: metric.value for metric in sent.metrics},
        metrics_for_means={metric.name: metric.value for metric in sent.metrics_for_means},
        undefined_metrics=tuple(sent.undefined_metrics),
        metric_examples={metric.name: metric.examples for metric in metrics if 0 < metric.examples < sent.examples},
        used_examples=min(sent.used_examples, sent.examples),
        attestation=sent.attestation[:SIGNATURE_BYTES],
        step_size=sent.step_size,
    )
