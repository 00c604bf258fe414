"""Training in a swarm: a round collects encrypted updates as usual, and then a learner merges them.

If that learner is lost, late or fails, the next one gets the same updates, so nobody trains again. A restarted
controller asks the learners for their updates again, as in any round that was not committed.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from metisfl.api.reasons import RunReason
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import Learners, by_number
from metisfl_controller.rounds.bookkeeping.participation import OpenRound, Standing
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.training.interface import BeginAgain, Close, GiveUp, RoundStatus, Step
from metisfl_controller.rounds.training.swarm import messages as swarm
from metisfl_controller.rounds.training.swarm.turns import Turns
from metisfl_controller.rounds.training.synchronous.protocol import RoundProtocol
from metisfl_controller.rounds.training.synchronous.training import RoundTraining
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.evaluation import EvaluationReport
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport


class SwarmTraining(RoundTraining):
    """Implements `Training` for a swarm, whose rounds close when a learner has merged their updates."""

    def __init__(
        self, plan: Plan, protocol: RoundProtocol, learners: Learners, emit: Callable[[m.Command], None]
    ) -> None:
        super().__init__(plan, protocol, learners, emit)
        self._turns = Turns(plan.max_attempts)
        self._weights: dict[TaskId, float] = {}
        """The weights of the round's updates."""
        self._closing = False
        self._closed_at = 0.0
        self._merge_task: TaskId | None = None
        """The task of the learner whose turn it is."""
        self._merged = False
        """Whether the result of the MERGE task has arrived."""
        self._merge_task_count = 0
        """Number of MERGE tasks so far, which makes their ids unique."""
        self._deadline: Deadline | None = None
        """The deadline of the MERGE task or, without one, of the wait for a learner that may merge."""
        self._last_failure = ""

    @property
    def status(self) -> RoundStatus | None:
        status = super().status
        if status is None or self._deadline is None:
            return status
        return replace(
            status, merger=self._merge_task.learner if self._merge_task else "", deadline_at=self._deadline.at
        )

    @property
    def awaited(self) -> Sequence[str]:
        """While nobody has the turn to merge, the absent sites that could take it."""
        if not self._closing or self._merge_task is not None:
            return super().awaited
        return list(filter(self._plan.merging.allows, self._learners.sites.awaited()))

    @property
    def closing(self) -> bool:
        return self._closing

    def expects(self, task: TaskId) -> bool:
        return super().expects(task) or (task == self._merge_task and not self._merged)

    def why_late(self, task: TaskId) -> str:
        return "the turn to merge has ended" if task.kind is Kind.MERGE else super().why_late(task)

    # ---- a round's course

    def begin(self, version: int, reports: Mapping[str, EvaluationReport], now: float) -> None:
        self._turns.begin_round()
        self._weights = {}
        self._last_failure = ""
        super().begin(version, reports, now)

    def next_step(self, now: float, *, last: bool) -> Step | None:
        """Collect updates as in any round. Afterwards, let learners take turns until one has merged them."""
        if not self._closing:
            self._closed_at = now
            return super().next_step(now, last=last)

        assert self.round is not None
        if self._merged:
            return Close()
        if (task := self._merge_task) is not None:
            assert self._deadline is not None
            if not self._deadline.has_passed(now, lambda: self._learners.progress.is_working(task.learner, now)):
                return None
            self._miss_turn(f"it did not merge within {self._plan.merging.deadline:g} s (mergeDeadlineSeconds)")

        if last and self._last_failure:
            self.abandon("the run is ending")
            return BeginAgain()
        return self._next_turn(self.round, now)

    def _next_turn(self, closed: OpenRound, now: float) -> GiveUp | None:
        """Ask the next learner to merge, or give up if too few updates or no suitable learners are left."""
        if not closed.has_quorum:
            message = f"round {closed.number}: {closed.done} usable updates are left, and {closed.quorum} are needed"
            return GiveUp(RunReason.QUORUM_NOT_REACHED, f"{message} ({closed.failures})")

        candidates = [name for name in self._learners.ready if self._plan.merging.allows(name)]
        merger = self._turns.next(closed.number, candidates, set(closed.having(Standing.DONE)))
        if merger is None and not candidates:
            # Wait for a learner that may merge to connect. The deadline does not run while a site is awaited.
            self._last_failure = self._last_failure or "no learner that may merge is connected"
            if self._deadline is None or self.awaited:
                self._deadline = self._plan.merging.turn(now)
            if now < self._deadline.at:
                return None
        if merger is None:
            message = f"round {closed.number}: no learner has merged the updates ({self._last_failure})"
            return GiveUp(RunReason.AGGREGATION_FAILED, message)

        self._merge_task_count += 1
        self._merge_task = self._learners.task(Kind.MERGE, closed.base_version, merger, self._merge_task_count)
        self._deadline = self._plan.merging.turn(now)
        self._ask_to_merge(now)
        return None

    def _ask_to_merge(self, now: float) -> None:
        """Ask the learner whose turn it is to merge the round's updates in the time that is left."""
        assert self._merge_task is not None
        assert self._deadline is not None
        # Floating-point sums depend on the order of their terms, which must not depend on who merges.
        task_of_learner = {task.learner: task for task in self._weights}
        ordered_tasks = [task_of_learner[name] for name in by_number(task_of_learner)]
        weights = {task: self._weights[task] for task in ordered_tasks}
        self._emit(swarm.AskToMerge(self._merge_task, weights, self._deadline.at - now))

    def _miss_turn(self, why: str) -> None:
        """End the current turn to merge without a result, and tell its learner to discard the task."""
        task = self._merge_task
        assert task is not None
        self._merge_task = self._deadline = None
        self._last_failure = f"{task.learner}: {why}"
        self._turns.missed(task.learner)
        self._emit(swarm.MergeFailed(task, why))
        self._learners.discard(task, why)

    def commit(self) -> None:
        """Stop accepting updates at the first call. At the second, commit the model that a learner has merged."""
        assert self.round is not None
        if not self._closing:
            self._close(self.round)
            self._closing = True
            return

        assert self._merge_task is not None
        self._closing = False
        self._turns.merged(self._merge_task.learner)
        commit = replace(
            self._commit_round(self.round),
            before_finish=swarm.TakeMerged(self._merge_task),
            merger=self._merge_task.learner,
            closed_at=self._closed_at,
        )
        self._emit(commit)

    def committed(self, version: int) -> None:
        super().committed(version)
        self._end_merging()

    def abandon(self, reason: str) -> None:
        super().abandon(reason)
        if self._merge_task is not None:
            self._learners.discard(self._merge_task, reason)
        self._end_merging()

    def _end_merging(self) -> None:
        self._merge_task = self._deadline = None
        self._closing = self._merged = False

    # ---- what learners do

    def _is_merging(self, learner: str) -> bool:
        return self._merge_task is not None and self._merge_task.learner == learner and not self._merged

    def appeared(self, learner: str, now: float) -> bool:
        if not self._is_merging(learner):
            return super().appeared(learner, now)
        self._ask_to_merge(now)
        return True

    def lost(self, learner: str) -> None:
        super().lost(learner)
        if self._is_merging(learner):
            self._miss_turn("it was lost in its turn to merge")

    def delivered(self, task: TaskId, report: TrainingReport, now: float) -> None:
        if task.kind is Kind.MERGE:
            self._merged = True
        else:
            super().delivered(task, report, now)

    def _adding_command(self, task: TaskId, report: TrainingReport) -> m.Command:
        self._weights[task] = self._plan.weigh(report)
        return swarm.KeepUpdate(task)

    def failed(self, task: TaskId, why: str) -> None:
        if task.kind is not Kind.MERGE:
            super().failed(task, why)
        elif self.expects(task):
            self._miss_turn(why)

    def refused(self, task: TaskId, update: str, why: str) -> None:
        """Drop an update that the merging learner cannot use. The other updates are merged without it."""
        refused_task = next((update_task for update_task in self._weights if str(update_task) == update), None)
        if refused_task is None or not self.expects(task):
            self.failed(task, why)
            return

        assert self.round is not None
        why = f"{task.learner} refused it: {why}"
        del self._weights[refused_task]
        self.round.renew(refused_task, Standing.EXCLUDED)
        self.round.participants[refused_task.learner].why = why
        self._merge_task = self._deadline = None
        self._emit(swarm.UpdateRefused(refused_task, why))
        self._emit(m.Drop(refused_task, why))
