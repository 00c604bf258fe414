"""Makes a learner's calls to the controller directly, in the same process, instead of over gRPC."""

import asyncio
from collections.abc import Callable, Iterator
from weakref import WeakValueDictionary

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.frames import ChunkFrame
from metisfl.wire.limits import CHUNK_BYTES
from metisfl.wire.model_choice import ModelId
from metisfl_controller.conductor.learner_calls import (
    Attempt,
    JoinRefusedError,
    Learner,
    LearnerCalls,
    NotTakenError,
    StreamRefusedError,
    TaskId,
    TooEarlyError,
    UploadError,
)
from metisfl_learner.updates.results import ReceivedModel
from metisfl_simulation.errors import SimulationError
from metisfl_simulation.workers.jobs import Executed, Introduction, Upload, Version

_HEARTBEATS = {each: pb.LearnerMessage(heartbeat=pb.Heartbeat(activity=each)) for each in pb.Activity.values()}


class _Outbox(asyncio.Queue[pb.Task | Exception]):
    """Passes the messages of a task stream on, instead of keeping them for a reader."""

    def __init__(self, receive: Callable[[pb.Task | Exception], None]) -> None:
        # The queue's own constructor is not called: it allocates 3 KB that would never be used.
        self._receive = receive

    def put_nowait(self, item: pb.Task | Exception) -> None:
        self._receive(item)


class Link:
    """Calls the controller for clients, which all have the release, the class and the model of `introduction`."""

    def __init__(self, calls: LearnerCalls, introduction: Introduction) -> None:
        self.calls = calls
        model = introduction.description
        self._model = model.layout, model.unsent, model.input_names
        self._takes_steps = model.takes_gradient_steps
        self._request = pb.JoinRequest(framework=introduction.framework, capabilities=introduction.capabilities)
        self._versions: WeakValueDictionary[tuple[ModelId, bool, bool], Version] = WeakValueDictionary()
        self._newest: Version | None = None

    def join(
        self, group: str, ordinal: int, sizes: tuple[int, int], receive: Callable[[pb.Task | Exception], None]
    ) -> Learner:
        """Connect a learner with `sizes` training and held-out examples. Raises SimulationError if it is refused."""
        self._request.group = group
        self._request.ordinal = ordinal
        try:
            learner = self.calls.join(self._request)
            ready = pb.Ready(train_examples=sizes[0], test_examples=sizes[1], takes_gradient_steps=self._takes_steps)
            self.calls.ready(learner, ready, self._model, _Outbox(receive))
        except (JoinRefusedError, StreamRefusedError) as error:
            raise SimulationError(f"the controller refused {group}-{ordinal}: {error}") from error
        return learner

    def show(self, learner: Learner, activity: pb.Activity.ValueType) -> None:
        """Report a learner's activity, for the timeline of the report."""
        self.calls.report(learner, _HEARTBEATS[activity])

    def held_bytes(self, number: int, checksum: bytes) -> tuple[int, bytes] | None:
        """Return how many bytes a client downloads to update its held model to version `number`, and the new checksum.

        This is for codec Int4, which sends differences. `checksum` is that of the model that the client holds. Returns
        None if the client downloads the version itself.
        """
        nbytes = 0
        while (download := self.calls.held_step(number, checksum)) is not None:
            nbytes += download.payload_bytes
            checksum = download.step.after
            if download.version == number:
                return nbytes, checksum
        return None

    async def download(self, learner: Learner, task: pb.Task) -> Version:
        """Return the model of a learner's task. Each is decoded once, and kept as long as a task refers to it."""
        model = ModelId.from_wire(task.model_version, task.instruction.model)
        is_held = task.kind == pb.TASK_KIND_TRAIN and model.is_global
        held_model = self.calls.held_step(model.version, b"") if is_held else None
        cache_key = model, held_model is not None, task.unrounded
        if (version := self._versions.get(cache_key)) is not None:
            return version

        served = await self.calls.model(learner, model, unrounded=task.unrounded)
        if served is None and not model.is_global:
            raise SimulationError(f"the rule must give {learner.id} the same named model whenever it is asked")
        assert served is not None, "the controller serves the versions of its tasks"
        contents = (held_model or served).contents
        received = ReceivedModel.decoded(served.sections, contents)
        self._newest = self._versions[cache_key] = Version(received)
        return self._newest

    def report(self, learner: Learner, task: pb.Task, done: Executed) -> None:
        """Report the warnings, the metrics and the failure of a task. Raises SimulationError."""
        self.calls.warn(learner, done.warnings)
        if done.evaluation is not None:
            try:
                self.calls.report(learner, pb.LearnerMessage(evaluation=done.evaluation))
            except UploadError as error:
                raise SimulationError(f"the controller refused the metrics of {learner.id}: {error}") from error
        if done.failure:
            failure = pb.TaskFailure(task_id=task.task_id, message=done.failure, budget_spent=done.budget_spent)
            self.calls.report(learner, pb.LearnerMessage(failure=failure))

    async def upload(self, learner: Learner, task: TaskId, sent: Upload) -> bool:
        """Send an upload, and return whether the controller has accepted it. Raises OSError if the disk fails."""
        calls = self.calls
        attempt = Attempt(learner, learner.lease)
        try:
            upload = calls.begin_upload(attempt, task, sent.header)
            try:
                has_space = await calls.wait_for_space(attempt, upload)
                if has_space and not calls.lend(upload, sent.sections, is_sound=sent.is_sound):
                    for chunk in _chunks(sent):
                        await upload.take(chunk)
                    await attempt.settled(upload)
                outcome, _ = await calls.finish_upload(upload)
                return outcome == pb.OUTCOME_ACCEPTED
            finally:
                calls.end_upload(attempt, upload)
        except NotTakenError as error:
            # The controller has already accepted an upload that it calls a duplicate.
            return error.outcome == pb.OUTCOME_DUPLICATE
        except TooEarlyError:
            return False


def _chunks(upload: Upload) -> Iterator[ChunkFrame]:
    """Yield the chunks of an upload. They have no checksums, because nothing can be damaged on the way."""
    for number, section in enumerate(upload.sections):
        for offset in range(0, section.size, CHUNK_BYTES):
            yield ChunkFrame(number, offset, section.data[offset : offset + CHUNK_BYTES], checksum=0)
