"""Training without rounds: learners train continuously, and every `size` updates create a new model version.

By default, a version adds each learner's change with the step size that `balance` chooses. A spec can ask for the
published formulas instead:

    size = 1 (FedAsync, arXiv 1903.03934)   x ← (1 − α)·x + α·x_k,   α = mixing · s(τ)
    size > 1 (FedBuff, arXiv 2106.06639)    x ← x + mixing · Σ_k n_k · s(τ_k) · Δ_k / Σ_k n_k

x_k is the model of learner k, Δ_k the change made by its training, n_k its weight by `spec.aggregation.weighting`
(without effect for size = 1), and τ_k the number of versions created since its own base. s scales the change and not
its weight, because a factor that all weights share would cancel out in the mean.

A learner gets its next task, from the newest version, as soon as it has delivered and no version is being written. So
it can have several updates in one version. `balance` holds a learner whose next update would hardly count. With the
published formulas, it does so only if training costs a privacy budget.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence, Set
from dataclasses import replace
from itertools import takewhile

from metisfl.api.documents import LearnerActivity
from metisfl.api.reasons import RunReason
from metisfl.api.warnings import WarningReason
from metisfl.text import plural
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import Learners, by_number
from metisfl_controller.rounds.bookkeeping.participation import Participant
from metisfl_controller.rounds.evaluation.rolling import RollingEvaluation
from metisfl_controller.rounds.phases import Resumed
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.parameters import Buffering
from metisfl_controller.rounds.training.asynchronous.arrivals import Arrival, Arrivals
from metisfl_controller.rounds.training.asynchronous.balance import Balance, EqualTurns
from metisfl_controller.rounds.training.asynchronous.counted import update_key
from metisfl_controller.rounds.training.asynchronous.running import RunningTasks
from metisfl_controller.rounds.training.interface import Close, GiveUp, RoundStatus, SettledEvaluation, Step
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.evaluation import Evaluation, EvaluationReport
from metisfl_controller.rounds.values.names import failures_in_words
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport

_ATTEMPTS = 1 << 20
"""Number of seeds for each version."""

_SEEDS = 1 << 32
"""Upper limit of seeds for NumPy's RandomState and scikit-learn."""


class BufferTraining:
    """Implements `Training`. A round is the filling of one buffer: round n creates version n."""

    def __init__(
        self,
        plan: Plan,
        buffering: Buffering,
        learners: Learners,
        emit: Callable[[m.Command], None],
        resumed: Resumed,
    ) -> None:
        self._plan = plan
        self._learners = learners
        self._emit = emit
        self._arrivals = Arrivals(_buffering_for(plan, buffering), resumed.version or 0, resumed.counted)
        self._running = RunningTasks()
        self._balance = _balance_for(plan)
        self._lost_at: dict[str, float] = {}
        """When learners with running tasks were lost, in that order."""
        self._maybe_idle: set[str] = set()
        """Learners that may have become idle since tasks were last assigned. The others need not be checked."""
        self._tracks_learners = False
        """False until training begins: learners that connect before that are not passed to `appeared`."""
        self._evaluations = RollingEvaluation(learners, on_idle=self._maybe_idle.add)
        self._failed: dict[str, str] = {}
        """Learners that get no task until something has changed, because it would fail again, and the reason."""
        self._attempts: Counter[str] = Counter()
        """Latest attempt of each learner at the newest version, including those of an earlier controller."""
        self._begun = False
        """Whether a version is being created."""
        self._open = False
        """Whether the buffer of that version accepts results."""
        self._attempt = 1
        self._began_at = 0.0
        """When the current version began."""
        self._waiting_since = 0.0
        """When the current deadline began: at the latest result, or when there was another reason to start it again."""
        self._deadline = Deadline(0.0)
        self._waited_until = 0.0
        """The last time at which the deadline was extended for work that had not stalled."""

    # ---- what is shown and what is expected

    @property
    def status(self) -> RoundStatus | None:
        if not self._begun:
            return None
        trainers = self._running.learners
        other_active = self._evaluations.busy | {task.learner for task in self._arrivals.buffer}
        participant_count = len(trainers) + sum(learner not in trainers for learner in other_active)
        return RoundStatus(
            number=self._newest + 1,
            attempt=self._attempt,
            participants=participant_count,
            contributions=len(self._arrivals.buffer),
            quorum=self._arrivals.buffering.size,
            started_at=self._began_at,
            deadline_at=self._deadline.at,
            waited_until=self._waited_until,
        )

    @property
    def participants(self) -> Mapping[str, Participant]:
        return {}

    @property
    def awaited(self) -> Sequence[str]:
        sites = self._learners.sites
        is_anybody_connected = len(self._learners.ready) > len(sites.disconnected)
        return () if is_anybody_connected else sites.awaited()

    @property
    def versions(self) -> Set[int]:
        evaluated = set() if self._evaluations.version is None else {self._evaluations.version}
        return evaluated | self._running.versions

    @property
    def closing(self) -> bool:
        return False

    def expects(self, task: TaskId) -> bool:
        return task in self._running.of(task.learner)

    def will_expect(self, task: TaskId, version: int | None) -> bool:
        return False

    def why_late(self, task: TaskId) -> str:
        if self._arrivals.counted(task):
            return "this update was already accepted"
        if self._arrivals.too_old(task):
            return self._arrivals.why_too_old(task)
        return "the task is no longer known"

    @property
    def _newest(self) -> int:
        return self._arrivals.newest

    def _is_busy(self, learner: str) -> bool:
        return learner in self._running.learners or learner in self._evaluations.busy

    # ---- a version's course

    def adopt(self, plan: Plan) -> None:
        assert plan.buffering is not None
        self._plan = plan
        self._arrivals.buffering = _buffering_for(plan, plan.buffering)

    def relax(self, edited: Plan) -> None:
        self._plan = self._plan.relaxed_by(edited)
        self._deadline = self._plan.deadline(self._waiting_since)

    def begin(self, version: int, reports: Mapping[str, EvaluationReport], now: float) -> None:
        """Open the buffer for the version after `version`, and add the results that have been waiting for it."""
        self._began_at = now
        self._begun = self._open = True
        self._restart_deadline(now)
        self._emit(m.BeginRound(version + 1))

        # Learners that have connected before training began may hold tasks of an earlier controller.
        if not self._tracks_learners:
            self._tracks_learners = True
            self._warn_of_smaller_buffer()
            for learner in by_number(self._learners.ready):
                self._take_over_tasks(learner, now)

        self._drop_old()
        self._stop_waiting(now)

        if self._plan.evaluates(version) and self._evaluations.version is None:
            self._evaluations.open(Evaluation(version, dict(reports)), self._plan.deadline(now))
            self._maybe_idle.update(self._balance.resting)  # They get no training task that could ask for metrics.
        self._fold_waiting()

    def _warn_of_smaller_buffer(self) -> None:
        assert self._plan.buffering is not None
        size = self._arrivals.buffering.size
        if size < self._plan.buffering.size:
            message = (
                f"a version has {plural(size, 'update')} although protocol.asynchronous.bufferSize is "
                f"{self._plan.buffering.size}, because several updates of one learner would waste its privacy budget; "
                f"set it to at most {size}"
            )
            self._emit(m.Warn(WarningReason.SETTING_IGNORED, message))

    def next_step(self, now: float, *, last: bool) -> Step | None:
        """Close the version if its buffer is full, and give up if no updates arrive.

        Otherwise, give idle learners work.
        """
        if self._arrivals.full:
            return Close()
        if last:
            return None

        ready = self._learners.ready.keys()
        all_failed = bool(ready) and ready <= self._failed.keys() and not any(map(self._is_busy, ready))
        if all_failed and self._newest == 0 and not self._arrivals.buffer:
            why = failures_in_words(self._failed)
            return GiveUp(RunReason.LEARNERS_FAILED, f"every learner failed before any update had arrived: {why}")

        self._resume_resting(now)
        # While learners are resting, the wait is limited by `_stop_waiting`, after which they train again.
        is_due = now >= self._deadline.at
        if (
            self.awaited
            or self._deadline.extend(now, lambda: self._may_finish(now))
            or (is_due and self._balance.resting)
        ):
            self._restart_deadline(now)
        elif is_due or all_failed:
            if self._attempt >= self._plan.max_attempts:
                return GiveUp(RunReason.NO_UPDATES, self._no_updates_message)
            next_attempt = self._attempt + 1
            self._restart_deadline(now)  # This resets the attempt to 1.
            self._attempt = next_attempt

        self._give_work_to_idle(now)
        return None

    def _may_finish(self, now: float) -> bool:
        """Return whether a learner may still finish its task, and note the time if one has not stalled."""
        progress = self._learners.progress
        busy = {*self._running.learners, *self._evaluations.busy, *filter(self._plan.is_member, progress.loading(now))}
        if progress.any_working(busy, now):
            self._waited_until = now
        return any(progress.may_finish(learner, now) for learner in busy)

    def _resume_resting(self, now: float) -> None:
        """Let the resting learners train whose turn has come, and give them a whole deadline for that."""
        if self._balance.resting:
            self._stop_waiting(now)
        if resumed := self._balance.resume(now):
            self._maybe_idle.update(resumed)
            self._begin_deadline(now)

    def _give_work_to_idle(self, now: float) -> None:
        """Give a task to each ready learner that has none, unless its last task has failed."""
        for learner in by_number(self._maybe_idle):
            if learner in self._learners.ready and learner not in self._failed and not self._is_busy(learner):
                self._give_work(learner, now)
        self._maybe_idle.clear()

    def commit(self) -> None:
        self._open = False
        contributors = tuple(by_number({task.learner for task in self._arrivals.buffer}))
        self._emit(
            m.CommitRound(
                number=self._newest + 1,
                attempts=self._attempt,
                started_at=self._began_at,
                participants=contributors,
                contributors=contributors,
                lost=(),
                tasks=tuple(self._arrivals.buffer),
            )
        )

    def committed(self, version: int) -> None:
        self._begun = False
        self._attempts.clear()
        self._arrivals.committed(version)

    def abandon(self, reason: str) -> None:
        for task in self._running.based_on(self._running.versions):
            self._learners.discard(task, reason)
        self._running = RunningTasks()
        self._tracks_learners = False
        self._balance = _balance_for(self._plan)
        self._arrivals.abandon()
        self._evaluations.abandon(reason)
        self._begun = self._open = False

    def _restart_deadline(self, now: float) -> None:
        """Begin the deadline again with attempt 1, and let learners that have failed get tasks again."""
        self._begin_deadline(now)
        self._maybe_idle.update(self._failed)
        self._failed.clear()

    def _begin_deadline(self, now: float) -> None:
        self._waiting_since = now
        self._deadline = self._plan.deadline(now)
        self._attempt = 1

    @property
    def _no_updates_message(self) -> str:
        missing = ", ".join(by_number({*self._running.learners, *self._evaluations.busy, *self._failed})) or "nobody"
        arrived = len(self._arrivals.buffer)
        size = self._arrivals.buffering.size
        return (
            f"version {self._newest + 1}: {arrived} of {size} updates arrived, and none in "
            f"{self._attempt} times {self._plan.round_deadline:g} s (roundDeadlineSeconds); asked: {missing}"
        )

    # ---- what learners do

    def appeared(self, learner: str, now: float) -> bool:
        """Take over the tasks of a learner that has become ready, and return whether it has or will get a task.

        A running task continues. A result that the learner holds is requested if it can count.
        """
        # Forget what was known about the learner, because the tasks that it has just reported replace that.
        for task in self._running.of(learner):
            self._running.discard(task)
        self._failed.pop(learner, None)
        self._lost_at.pop(learner, None)

        running_task_id = self._learners.ready[learner].running
        self._evaluations.returned(learner, running_task_id)
        self._take_over_tasks(learner, now)

        # While the buffer is open, `next_step` gives work to every idle learner.
        return self._open or self._is_busy(learner)

    def lost(self, learner: str) -> None:
        """Give a lost learner's share to the others. The learner keeps its tasks, because their results may still
        arrive."""
        self._evaluations.lost(learner)
        # Code that still runs a cancelled task, such as an earlier controller's evaluation, trains afterwards.
        if not (self._plan.waits_for_work and self._learners.progress.is_doing(learner, LearnerActivity.UNRESPONSIVE)):
            self._balance.release(learner)
        if learner in self._running.learners:
            self._lost_at.setdefault(learner, self._waiting_since)

    def update_members(self, is_member: Callable[[str], bool], now: float) -> None:
        """Do nothing, because no round waits for learners with this protocol."""

    def delivered(self, task: TaskId, report: TrainingReport, now: float) -> None:
        """Queue an update with its step size, and add it to the buffer if that is open."""
        self._end_task(task)
        if task.base_version == self._evaluations.version:
            self._evaluations.stop_waiting_for(task.learner)  # A learner evaluates before it trains.

        weight = self._plan.weigh(report)
        step = self._balance.step(task.learner, weight, now, may_rest=self._arrivals.buffering.holds_learners)
        self._arrivals.add(Arrival(task, weight, report.batches, step))

        self._begin_deadline(now)
        if self._open:
            self._fold_waiting()

    def handle(self, event: m.SummationEvent, now: float) -> None:
        """Do nothing, because updates are sent in the clear, so that there are no such events."""

    def rejected(self, task: TaskId, why: str) -> None:
        self.failed(task, why)

    def refused(self, task: TaskId, update: str, why: str) -> None:
        self.failed(task, why)

    def failed(self, task: TaskId, why: str) -> None:
        if self.expects(task) or self._evaluations.asks(task):
            self._end_task(task)
            self._evaluations.stop_waiting_for(task.learner)
            self._failed[task.learner] = why
            self._balance.release(task.learner)

    def _fold_waiting(self) -> None:
        for fold in self._arrivals.fill():
            self._emit(fold)

    def _expect_update(self, learner: str, now: float) -> None:
        """Reserve a share of the step sizes for a learner, by the number of examples that it has announced."""
        announced = TrainingReport(examples=self._learners.selector.examples(learner))
        self._balance.expect(learner, self._plan.weigh(announced), now)

    def _take_over_tasks(self, learner: str, now: float) -> None:
        """Expect the results of the tasks that a learner has reported, and let it discard those that cannot count."""
        self._maybe_idle.add(learner)
        self._expect_update(learner, now)

        reported = self._learners.take_reported(learner)
        for task_id in reported.tasks:
            task = _parse_task_id(task_id)
            if task is not None and (self._arrivals.counted(task) or self._evaluations.asks(task)):
                continue  # The learner keeps a counted result until its commit, and continues an evaluation.
            if task is None or not self._may_count(task, learner):
                reason = "its task is no longer needed" if task is None else self.why_late(task)
                self._emit(m.Discard(learner, task_id, reason))
                continue

            self._running.add(task)
            if task.base_version == self._newest:
                self._attempts[learner] = max(self._attempts[learner], task.attempt)
            if task_id != reported.running:
                self._dispatch(task, resend=True)

    def _may_count(self, task: TaskId, learner: str) -> bool:
        """Return whether the result of a task that `learner` has reported could still count."""
        is_own_training = task.learner == learner and self._learners.trains_from(task, task.base_version)
        is_in_range = task.base_version <= self._newest and 0 < task.attempt < _ATTEMPTS
        if not (is_own_training and is_in_range) or self._arrivals.too_old(task):
            return False
        expected_updates = map(update_key, self._running.of(learner))
        return update_key(task) not in expected_updates

    def _drop_old(self) -> None:
        """End tasks from versions that are too old, because their results would not count, and drop results that have
        become too old while they were waiting."""
        old_versions = [version for version in self._running.versions if version < self._arrivals.oldest_base]
        for task in self._running.based_on(old_versions):
            self._learners.discard(task, self.why_late(task))
            self._end_task(task)
            self._balance.release(task.learner)
            if task.learner in self._learners.ready:
                self._warn_of_dropped(task)
        for task in self._arrivals.drop_old():
            self._emit(m.Drop(task, self._arrivals.why_too_old(task)))
            self._warn_of_dropped(task)

    def _warn_of_dropped(self, task: TaskId) -> None:
        limit = plural(self._newest - self._arrivals.oldest_base, "version")
        message = f"its work was dropped because it was more than {limit} old; raise protocol.asynchronous.maxStaleness"
        self._emit(m.Warn(WarningReason.UPDATE_REFUSED, message, task.learner, self._newest + 1))

    def _stop_waiting(self, now: float) -> None:
        """Stop waiting for learners that have been silent or lost for as long as all attempts at a version may take.

        They then no longer hold back the others, or keep old versions on disk. Their results still count if they return
        with them.
        """
        since = now - self._plan.max_attempts * self._plan.round_deadline
        for learner in self._balance.without_result(since):
            if self._plan.waits_for_work and self._learners.progress.is_working(learner, now):
                self._balance.keep_waiting(learner, now)
            else:
                self._balance.release(learner)
        long_lost = list(takewhile(lambda name: self._lost_at[name] < since, self._lost_at))
        for learner in long_lost:
            del self._lost_at[learner]
            for task in self._running.of(learner):
                self._running.discard(task)

    def _end_task(self, task: TaskId) -> None:
        self._running.discard(task)
        self._maybe_idle.add(task.learner)

    def _give_work(self, learner: str, now: float) -> None:
        """Ask an idle learner for missing metrics that its next training would not report, or else to train from the
        newest version, unless it is resting."""
        self._expect_update(learner, now)
        is_resting = learner in self._balance.resting
        if self._evaluations.lacks(learner) and (is_resting or self._evaluations.version != self._newest):
            self._evaluations.ask(learner, self._newest + 1)
            return
        if is_resting:
            self._emit(m.Wait(learner, "waiting for slower learners, without which another update would hardly count"))
            return

        self._attempts[learner] += 1
        task = self._learners.task(Kind.TRAIN, self._newest, learner, self._attempts[learner])
        self._running.add(task)
        self._learners.selector.took_part(learner, self._newest + 1)
        self._dispatch(task)

    def _dispatch(self, task: TaskId, *, resend: bool = False) -> None:
        """Send a training task with its own seed. It also asks for the metrics of its version if they are missing."""
        evaluate = self._evaluations.lacks(task.learner) and self._evaluations.version == task.base_version
        # With the same order of examples, training twice from one version would create the same update twice.
        seed = (task.base_version * _ATTEMPTS + task.attempt) % _SEEDS
        self._emit(m.Dispatch(task, task.base_version + 1, evaluate=evaluate, seed=seed, resend=resend))

    # ---- metrics

    def reported(self, learner: str, version: int, report: EvaluationReport) -> None:
        self._evaluations.reported(learner, version, report)

    def settled_evaluation(self, now: float, *, closing: bool) -> SettledEvaluation | None:
        """Return the open evaluation if it has ended. New versions do not wait for it, so `closing` has no effect."""
        evaluation = self._evaluations.close(now)
        if evaluation is None:
            return None
        return SettledEvaluation(evaluation, enough=len(evaluation.reports) >= self._plan.min_learners)


def _buffering_for(plan: Plan, buffering: Buffering) -> Buffering:
    """Return the settings to train with. If each training costs privacy, learners take turns with every formula.

    A version then has at most one update for each learner, because further ones would not move the model any further.
    """
    if not plan.learners_spend_privacy:
        return buffering
    size = buffering.size
    if plan.group_sizes is not None:
        size = min(size, max(sum(plan.group_sizes.values()), plan.min_updates))
    return replace(buffering, size=size, holds_learners=True)


def _balance_for(plan: Plan) -> Balance:
    return EqualTurns() if plan.learners_spend_privacy else Balance()


def _parse_task_id(text: str) -> TaskId | None:
    try:
        return TaskId.parse(text)
    except ValueError:
        return None
