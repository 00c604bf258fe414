"""Trains for the next round while an update and the next version are transferred (`tasks.early`).

A task that has `next_training` announces the task of the next round. If that task comes, it takes over the training,
however far that is. So results do not depend on the speed of the transfers. Any other training or evaluation discards
it, and starts from its own version.

An early training reports nothing. Its result, or the error or refusal that has ended it, waits for the task.

A training starts from the version itself in round 1, after a restart, and after a round that the learner has missed or
in which its training failed. Versions are evaluated after the training, with the personal tensors of their own round.
`training.proximalMu` and the training metrics refer to the learner's start. The state directory keeps one more
checkpoint. No training begins after round `termination.maxRounds`.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.layout import Buffer
from metisfl.wire.rpc import AGGREGATOR
from metisfl_learner.session.handlers import RunningTask, TaskHandlers
from metisfl_learner.tasks.early import EarlyTraining, announces_next, copy_of
from metisfl_learner.tasks.steps import TaskSteps
from metisfl_learner.updates.results import Result, Trained
from metisfl_learner.user_code.checks import LearnerError


@dataclass(frozen=True)
class _Ahead:
    """A training that has begun before its task, and its future outcome."""

    training: EarlyTraining
    outcome: asyncio.Future[Trained]

    def cancel(self) -> None:
        self.training.steps.progress.cancel()
        # This also marks the error of a finished training as seen.
        self.outcome.cancel()


class OverlappingHandlers(TaskHandlers):
    """Handlers that begin the next round's training early. They behave like `TaskHandlers` as long as no task has
    `next_training`."""

    _ahead: _Ahead | None = None
    _logged_obstacle = ""
    _masked: EarlyTraining | None = None
    """The training of the latest masked result. If its round is repeated, it starts from the same model. Otherwise,
    the difference of the two sums would show more of this learner's data than it does without overlap."""

    async def execute(self, running: RunningTask) -> Result | None:
        if self._ahead is not None and not self._ahead.training.is_for(running.task):
            self.discard()
        return await super().execute(running)

    def discard(self) -> None:
        """Cancel the training that no task has asked for yet."""
        if (ahead := self._ahead) is not None:
            ahead.training.steps.log.info("the training that began before its task is discarded")
            self._ahead = None
            ahead.cancel()

    async def _train(self, running: RunningTask) -> Result:
        """Return a training's result. Takes over an early training if there is one, and may begin the next."""
        ahead = self._ahead
        self._ahead = None

        # A masked round that is repeated starts from the same model as before: see `_masked`.
        if self._masked is not None and not self._masked.is_for(running.task):
            self._masked = None
        if ahead is None and self._masked is not None:
            ahead = self._start(replace(self._masked, steps=running.steps))

        if ahead is not None:
            return await self._take_over(running, ahead)
        if not announces_next(running.task) or not self._may_overlap(running.steps):
            return await super()._train(running)

        # This training starts from the task's own version, and the next one starts early from its result.
        steps = running.steps
        await asyncio.to_thread(steps.begin)
        received = await self._download_model(running)
        evaluation = await self._report_metrics(running, received) if steps.task.evaluate else None

        running.begin_computing(pb.ACTIVITY_TRAINING)
        trained = await self._call(running, "train", lambda: steps.fit(received, steps.charge()))
        next_start = await self._worker.run(lambda: copy_of(trained.model))
        return await self._finish(steps, lambda: steps.encode(trained, received), evaluation, next_start)

    async def _take_over(self, running: RunningTask, ahead: _Ahead) -> Result:
        """Finish a task whose training has begun early: download its version, await the training, and evaluate."""
        early = ahead.training
        progress = early.steps.progress
        progress.deadline = running.steps.progress.deadline
        steps = running.steps = replace(running.steps, progress=progress)

        try:
            received = await self._download_model(running, beside_training=True)
            running.set_activity(pb.ACTIVITY_TRAINING, lambda: progress.fraction)
            await asyncio.wait([ahead.outcome])
            # As without overlap, a learner evaluates if its training fails, but not if its site refuses the task.
            if not isinstance(ahead.outcome.exception(), LearnerError):
                ahead.outcome.result()  # Raises any other error now, before the evaluation.

            evaluation = None
            if steps.task.evaluate:
                running.begin_computing(pb.ACTIVITY_EVALUATING)
                evaluation = await self._call(running, "evaluate", lambda: early.evaluate(steps, received.model))
                running.on_evaluation(evaluation)

            trained = ahead.outcome.result()
            next_start = await self._worker.run(lambda: early.adopt(steps, trained, received.model))
        except BaseException:
            ahead.cancel()
            raise

        if steps.prepared.encoder.transport.scheme.facts.masked:
            self._masked = early
        return await self._finish(steps, lambda: steps.encode(trained, received), evaluation, next_start)

    def _start(self, early: EarlyTraining) -> _Ahead:
        """Start an early training in the learner's thread, without waiting for it."""
        training = self._worker.run(lambda: early.steps.run(early.train), early.steps.prepared.method("train"))
        return _Ahead(early, asyncio.ensure_future(training))

    async def _finish(
        self, steps: TaskSteps, encode: Callable[[], Result], evaluation: pb.Evaluation | None, start: Buffer
    ) -> Result:
        """Encode a task's result, and return it with `evaluation`. If the task announces a next one, its training
        begins meanwhile, from the model `start`."""
        # An encoder's state follows the timeline, which the next training advances. An encoder with state therefore
        # runs in the learner's thread, before that training.
        run: Callable[[Callable[[], Result]], Awaitable[Result]]
        run = self._worker.run if steps.prepared.encoder.stateful else asyncio.to_thread
        encoding = asyncio.ensure_future(run(encode))
        if announces_next(steps.task):
            self._ahead = self._start(EarlyTraining.after(steps, start))

        try:
            result = await encoding
        except BaseException:
            self.discard()
            raise
        if evaluation is not None:
            result.report.evaluation.CopyFrom(evaluation)
        return replace(result, task_id=steps.task.task_id)

    def _may_overlap(self, steps: TaskSteps) -> bool:
        """Return whether this learner can train during the transfers, and log once if it cannot.

        The learner checks this itself, because the spec's validation does not know all obstacles, and because a site
        cannot rely on that validation.
        """
        prepared = steps.prepared
        if self._protection.compares_trainings:
            # Otherwise, a controller could make all updates but one negligible through the models of earlier rounds.
            obstacle = "its protection needs all updates of a round to be trained from the same model"
        elif prepared.learner.framework == AGGREGATOR or prepared.encoder.control is not None:
            obstacle = "an aggregator, or a training with control variates, needs the version of its round"
        elif steps.task.HasField("instruction"):
            obstacle = "it needs the rule's instruction for each round"
        else:
            return True
        if obstacle != self._logged_obstacle:
            self._logged_obstacle = obstacle
            steps.log.info("this learner does not train during the transfers: %s", obstacle)
        return False
