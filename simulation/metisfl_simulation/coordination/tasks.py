"""Plays the tasks of clients: each takes simulated time, and its result reaches the controller when that has passed.

The duration is known before a task is done, so workers compute results in the order in which they will be needed, and
only a few ahead. Memory does not grow with the number of participants, and the number of workers changes no result.
"""

import heapq
import math
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import count

import numpy as np

from metisfl.logs import logger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec.protocol import AsynchronousSpec
from metisfl.wire.limits import ATTACHED_BYTES
from metisfl_controller.conductor.learner_calls import Learner, TaskId
from metisfl_controller.settings import TICK_SECONDS
from metisfl_learner.tasks.steps import PaidTraining
from metisfl_simulation.coordination.clock import SimulatedClock
from metisfl_simulation.coordination.learners import Learners, Submitted, planned_batches
from metisfl_simulation.coordination.link import Link
from metisfl_simulation.coordination.tally import Tally
from metisfl_simulation.errors import LearnerEndedError
from metisfl_simulation.scenario import Scenario
from metisfl_simulation.workers import jobs

ACTIVITIES = {
    pb.TASK_KIND_INITIALISE: pb.ACTIVITY_INITIALISING,
    pb.TASK_KIND_TRAIN: pb.ACTIVITY_TRAINING,
    pb.TASK_KIND_EVALUATE: pb.ACTIVITY_EVALUATING,
}
"""The activity for each kind of task that can be simulated."""

_BATCHES_TOLERANCE = 1.25
"""The factor by which a training may have more or fewer batches than planned, without a warning."""


@dataclass(eq=False, slots=True, weakref_slot=True)
class Session:
    """The connection of a client, or of an evaluator if `client` is None."""

    client: int | None
    since: int
    """The newest version when it connected."""

    learner: Learner = None  # type: ignore[assignment]
    """Set when it has joined. Its first messages can arrive before that."""

    work: Work | None = None
    has_trained: bool = False
    responds: bool = True
    """False after it was lost or has left."""

    held: bytes = b""
    """The checksum of the model that the client holds, with codec Int4."""

    held_version: float = -math.inf
    """The version that the client holds, which replaces the checksum in a simulation without training."""


@dataclass(eq=False, slots=True)
class Work:
    """One task. Its download ends at `downloaded_at`, and its upload begins at `trained_at`."""

    session: Session
    task: pb.Task
    version: jobs.Version | None
    began_at: float
    downloaded_at: float
    trained_at: float
    ends_at: float
    batches: int = 0
    bytes_down: int = 0
    lost_at: float | None = None
    step: Step | None = None

    @property
    def trains(self) -> bool:
        return self.task.kind == pb.TASK_KIND_TRAIN

    def can_continue_as(self, task: pb.Task, now: float) -> bool:
        """Return whether the new task may take over this work instead of starting again.

        As at a real site, it may not if the step with shared noise differs, or if the upload has begun.
        """
        is_same_step = self.task.privacy.shared == task.privacy.shared
        return task.continues == self.task.task_id and is_same_step and now < self.trained_at


@dataclass(eq=False, slots=True)
class Step:
    """The part of a task that one job computes."""

    work: Work
    job: jobs.Execute
    submitted: Submitted | None = None


@dataclass(frozen=True)
class Traffic:
    """The sizes of a client's transfers, in bytes. `down` is one download, and `up` is one upload."""

    down: int
    up: int
    unrounded: int
    """The bytes of a download in full precision."""
    difference: int | None = None
    """The bytes of one difference of codec Int4. It is only set without training, where no models are held."""

    def to_catch_up(self, versions: float) -> int:
        """Return the bytes that a client downloads if its held model is this many `versions` old.

        As in `HeldModels`, it gets differences if these are still kept, and otherwise the whole model.
        """
        assert self.difference is not None
        kept_differences = max(1, self.down // (self.difference + ATTACHED_BYTES))
        return int(versions * self.difference) if versions <= kept_differences else self.down


class Tasks:
    """Plays the tasks of all clients.

    `on_end` is called when a session's task has ended, and `on_loss` when a client disappears during its task.
    """

    def __init__(
        self,
        scenario: Scenario,
        link: Link,
        learners: Learners,
        clock: SimulatedClock,
        tally: Tally,
        traffic: Traffic,
        rng: np.random.Generator,
        on_end: Callable[[Session], None],
        on_loss: Callable[[Session], None],
    ) -> None:
        self._clients = scenario.clients
        self._link = link
        self._learners = learners
        self._clock = clock
        self._tally = tally
        self._traffic = traffic
        self._rng = rng
        self._on_end = on_end
        self._on_loss = on_loss
        protocol = scenario.federation.spec.protocol
        self._time_matters = scenario.time_matters
        self._waits_for_all = (
            not isinstance(protocol.member, AsynchronousSpec)
            and protocol.member.quorum_percent == 100
            and not protocol.synchronous_or_default.over_select
        )
        self._unsubmitted: list[tuple[float, int, Step]] = []
        self._order = count()
        self._submitted_count = 0
        self._has_warned = False

    async def start(self, session: Session, task: pb.Task) -> None:
        """Start a task of a client whose data has been measured.

        A task that the client is working on is replaced, unless the new one continues it.
        """
        if (running := session.work) is not None and running.can_continue_as(task, self._clock.now):
            running.task.task_id = task.task_id
            return
        self.abort(session)

        bytes_down = self._begin_download(session, task)
        version = None
        if task.kind != pb.TASK_KIND_INITIALISE:
            version = await self._link.download(session.learner, task)
        work = session.work = self._plan_work(session, task, version, bytes_down)
        self._link.show(session.learner, ACTIVITIES[task.kind])

        lost_at = work.lost_at = self._time_of_loss(work)
        if lost_at is not None:
            self._clock.at(lost_at, partial(self._lose, work))

        # A learner reports its metrics before it trains, so they count even if its update never does. One job for both
        # is faster, and is enough if the round is going to wait for the update.
        in_time = not task.deadline_seconds or work.ends_at - work.began_at < task.deadline_seconds
        update_will_count = self._waits_for_all and in_time and lost_at is None
        reports_early = task.evaluate and work.trains and not update_will_count
        # A private training is charged when it begins, also if it is lost or late.
        if reports_early or task.HasField("privacy"):
            self._schedule(work, work.downloaded_at, evaluate=task.evaluate, train=False)
        elif lost_at is None:
            self._schedule(work, work.ends_at, evaluate=task.evaluate, train=task.kind != pb.TASK_KIND_EVALUATE)

    def abort(self, session: Session, *, lost: bool = False) -> None:
        """End the session's task, if it has one, without a result."""
        if (work := session.work) is not None:
            if lost and work.trains:
                self._tally.counts.lost_tasks += 1
            self._end(work)

    def submit_ahead(self) -> None:
        """Give the workers the jobs whose results are needed next."""
        while self._unsubmitted and self._submitted_count < self._learners.ahead * self._learners.together:
            _, _, step = heapq.heappop(self._unsubmitted)
            if step.work.step is step:
                self._submit(step)

    def _begin_download(self, session: Session, task: pb.Task) -> int:
        """Return the bytes that a client downloads for a task, and record which model it holds afterwards."""
        if task.kind == pb.TASK_KIND_TRAIN and not task.instruction.model:
            catch_up = self._link.held_bytes(task.model_version, session.held)
            if catch_up is not None:
                nbytes, session.held = catch_up
                return nbytes
            if self._traffic.difference is not None:
                nbytes = self._traffic.to_catch_up(task.model_version - session.held_version)
                session.held_version = task.model_version
                return nbytes
        return self._traffic.unrounded if task.unrounded else self._traffic.down

    def _plan_work(self, session: Session, task: pb.Task, version: jobs.Version | None, down: int) -> Work:
        """Return the task with the times at which its download, its training and its upload end."""
        now = self._clock.now
        work = Work(
            session, task, version, began_at=now, downloaded_at=now, trained_at=now, ends_at=now, bytes_down=down
        )
        client = session.client
        if client is None or version is None:
            return work

        bytes_per_second = self._clients.bytes_per_second.item(client)
        work.downloaded_at = work.trained_at = work.ends_at = now + down / bytes_per_second
        if task.kind == pb.TASK_KIND_EVALUATE:
            return work

        work.batches = self._learners.trial_batches(client) or planned_batches(task, session.learner.train_examples)
        trainings = 2 if task.local_baseline else 1
        work.trained_at += work.batches * trainings * self._clients.batch_seconds.item(client)
        work.ends_at = work.trained_at + self._traffic.up / bytes_per_second
        return work

    def _time_of_loss(self, work: Work) -> float | None:
        """Draw whether the client disappears during a training task, and return the time of that, or None."""
        client = work.session.client
        if not work.trains or client is None:
            return None
        if 100 * self._rng.random() >= self._clients.lost_percent.item(client):
            return None
        return work.began_at + self._rng.random() * (work.ends_at - work.began_at)

    def _lose(self, work: Work) -> None:
        if work.session.work is work:
            self.abort(work.session, lost=True)
            self._on_loss(work.session)

    def _schedule(
        self, work: Work, time: float, *, evaluate: bool, train: bool, charge: PaidTraining | None = None
    ) -> None:
        """Schedule a job for a task, whose result reaches the controller at the simulated `time`."""
        job = jobs.Execute(work.session.learner.id, work.task, state={}, evaluate=evaluate, train=train, charge=charge)
        step = work.step = Step(work, job)
        self._clock.at(time, partial(self._complete, step))
        if self._learners.ahead:
            heapq.heappush(self._unsubmitted, (time, next(self._order), step))

    def _submit(self, step: Step) -> Submitted:
        """Start a step's job unless it has already been started, and return the started job."""
        if step.submitted is None:
            self._submitted_count += 1
            step.submitted = self._learners.submit(step.job, step.work.version, step.work.session.client)
        return step.submitted

    async def _complete(self, step: Step) -> None:
        """Wait for a job's result and deliver it to the controller.

        If the job only began the task, schedule its training.
        """
        work = step.work
        job = step.job
        if work.step is not step:  # The task has ended since this step was scheduled.
            return
        task_id = TaskId.parse(work.task.task_id)
        if job.train and self._link.calls.comes_too_early(task_id):
            self._clock.at(self._clock.now + TICK_SECONDS, partial(self._complete, step))
            return

        submitted = self._submit(step)
        done = await submitted.result()
        self._forget_step(work)
        # Keep the state before the controller can commit the update, so that an interrupt cannot leave a version
        # without it.
        submitted.keep_state(done.state if done.state_if_accepted is None else done.state_if_accepted)

        # A job that only began a training task is followed by the training, unless the client will be lost.
        if work.trains and not job.train and not done.failure:
            self._link.report(work.session.learner, work.task, done)
            if work.lost_at is None:
                self._schedule(work, work.ends_at, evaluate=False, train=True, charge=done.charge)
            return

        # The task is over. Report it, and deliver its result.
        self._end(work)
        self._link.report(work.session.learner, work.task, done)
        if done.failure and work.trains and not done.budget_spent:
            self._tally.counts.failed_tasks += 1
        if done.fatal:
            work.session.responds = False
            self._link.calls.leave(work.session.learner, done.failure)
            if work.session.client is not None:  # a run continues without an evaluator
                raise LearnerEndedError(f"{job.learner} ended: {done.fatal}")
        elif done.uploads and not await self._upload(work, task_id, done):
            self._tally.refused(work.task.task_id)
            submitted.keep_state(done.state)

    async def _upload(self, work: Work, task: TaskId, done: jobs.Executed) -> bool:
        """Upload a task's results, and return whether the controller has accepted all of them.

        A training is also counted in the tally, and its report gets the simulated duration.
        """
        if work.trains:
            assert work.session.client is not None
            report = done.uploads[-1].header.report
            report.seconds = report.batches * self._clients.batch_seconds.item(work.session.client)
            self._compare_batches(work, report.batches)
            self._tally.delivered(work.task.task_id, work.ends_at - work.began_at)
        for upload in done.uploads:
            if not await self._link.upload(work.session.learner, task, upload):
                return False
        return True

    def _compare_batches(self, work: Work, reported: int) -> None:
        """Log once if a learner trains on another number of batches than its simulated time was computed from."""
        is_as_planned = reported == work.batches or fits_plan(reported, work.task, work.session.learner.train_examples)
        if self._time_matters and not is_as_planned and not self._has_warned:
            self._has_warned = True
            message = (
                f"train() reports {reported} batches, but its simulated time is that of {work.batches}, which follows "
                "from spec.training and train_examples; check that the learner sets train_examples and follows the task"
            )
            logger(__name__, learner=work.session.learner.id).warning("%s", message)

    def _forget_step(self, work: Work) -> None:
        """Remove the current step from a task, and cancel its job if that has been started."""
        if work.step is not None and work.step.submitted is not None:
            work.step.submitted.cancel()
            work.step.submitted = None
            self._submitted_count -= 1
        work.step = None

    def _end(self, work: Work) -> None:
        """End a task at the current simulated time, and count the bytes and seconds that it has used."""
        session = work.session
        now = min(self._clock.now, work.ends_at)
        counts = self._tally.counts
        self._forget_step(work)
        session.work = None

        if work.version is not None:
            bytes_sent = round(work.bytes_down * _fraction_done(now, work.began_at, work.downloaded_at))
            counts.bytes_sent += bytes_sent
            self._link.calls.metrics.sent(bytes_sent)
        if work.trains:
            assert session.client is not None
            bytes_received = round(self._traffic.up * _fraction_done(now, work.trained_at, work.ends_at))
            counts.bytes_received += bytes_received
            self._link.calls.metrics.received(bytes_received)
            self._tally.worked(session.client, now - work.began_at)
            session.has_trained = True

        # Events of an ended task stay in the clock's queue, and must not keep its model in memory.
        work.version = None
        self._link.show(session.learner, pb.ACTIVITY_IDLE)
        self._on_end(session)


def fits_plan(batches: int, task: pb.Task, examples: int) -> bool:
    """Return whether a training had about the planned number of batches. It may leave out each epoch's short batch.

    A gradient step reports one batch for its pass over all examples.
    """
    most = planned_batches(task, examples)
    fewest = planned_batches(task, examples - examples % task.training.batch_size) or most
    return task.gradient_step or fewest / _BATCHES_TOLERANCE <= batches <= most * _BATCHES_TOLERANCE


def _fraction_done(now: float, start: float, stop: float) -> float:
    """Return how much of a transfer has been done, from 0 to 1."""
    if now >= stop:
        return 1.0
    if now <= start:
        return 0.0
    return (now - start) / (stop - start)
