"""Training in rounds: gives each participant its task, and follows its progress. The protocol decides when a round
closes."""

import math
from collections.abc import Callable, Collection, Mapping, Sequence, Set

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import Learners, by_number
from metisfl_controller.rounds.bookkeeping.participation import OpenRound, Participant, Standing
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.training.interface import RoundStatus, SettledEvaluation, Step
from metisfl_controller.rounds.training.synchronous.protocol import AskAgain, RoundProtocol
from metisfl_controller.rounds.training.synchronous.site_wait import SiteWait
from metisfl_controller.rounds.training.synchronous.work_wait import WorkWait
from metisfl_controller.rounds.values.evaluation import Evaluation, EvaluationReport
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport


class RoundTraining:
    """Implements `Training`. Round r creates version r from version r - 1."""

    def __init__(
        self, plan: Plan, protocol: RoundProtocol, learners: Learners, emit: Callable[[m.Command], None]
    ) -> None:
        self.round: OpenRound | None = None
        """The current round, from its first task until it is committed or abandoned."""
        self._plan = plan
        self._is_member: Callable[[str], bool] = plan.may_return
        self._protocol = protocol
        self._learners = learners
        self._emit = emit
        self._closed = True
        """Whether no more learners can take part in the round."""
        self._site_wait = SiteWait(learners)
        self._work_wait = WorkWait(learners.progress)
        self._late_tasks: dict[str, TaskId] = {}
        """Tasks of the last round that were not finished when it closed. Their results count in the next round."""

    # ---- what is shown and what is expected

    @property
    def status(self) -> RoundStatus | None:
        if self.round is None:
            return None
        return RoundStatus(
            number=self.round.number,
            attempt=self.round.attempt,
            participants=len(self.round.participants),
            contributions=self.round.done,
            quorum=self.round.quorum,
            started_at=self.round.started_at,
            deadline_at=self.round.deadline.at,
            waited_until=max(self._site_wait.until, self._work_wait.until),
        )

    @property
    def awaited(self) -> Sequence[str]:
        return self._site_wait.awaited

    @property
    def participants(self) -> Mapping[str, Participant]:
        return self.round.participants if self.round is not None else {}

    @property
    def versions(self) -> Set[int]:
        versions = {task.base_version for task in self._late_tasks.values()}
        if self._open is not None:
            versions |= {participant.task.base_version for participant in self._open.participants.values()}
        return versions

    @property
    def _open(self) -> OpenRound | None:
        """The current round while it accepts updates, or else None."""
        return None if self._closed else self.round

    @property
    def closing(self) -> bool:
        return False

    def expects(self, task: TaskId) -> bool:
        return self._open is not None and self._open.expects(task)

    def will_expect(self, task: TaskId, version: int | None) -> bool:
        if self._late_tasks.get(task.learner) == task:
            return True
        return self.round is None and self._learners.trains_from(task, version)

    def why_late(self, task: TaskId) -> str:
        return "the round has closed"

    # ---- a round's course

    def adopt(self, plan: Plan) -> None:
        self._plan = self._protocol.plan = plan

    def relax(self, edited: Plan) -> None:
        """Also let a round with a quorum close once it is older than the edited deadline."""
        # The duration of a round with a secret sample is settled before the draw.
        if self.round is None or self._plan.sampling_rate is not None:
            return
        relaxed = self._plan.relaxed_by(edited)
        self.round.quorum_percent = relaxed.quorum_percent
        self.round.deadline.at += relaxed.round_deadline - self._plan.round_deadline
        self.round.deadline.waits_for_work = relaxed.waits_for_work
        is_shorter = edited.round_deadline < relaxed.round_deadline and not relaxed.on_request
        self.round.settles_at = self.round.started_at + edited.round_deadline if is_shorter else math.inf
        self.adopt(relaxed)

    def begin(self, version: int, reports: Mapping[str, EvaluationReport], now: float) -> None:
        chosen = self._choose(version + 1)
        self.round = self._open_round(version, set(chosen), reports, now)
        self._closed = False
        self._site_wait = SiteWait(self._learners)
        self._work_wait = WorkWait(self._learners.progress)
        self._emit(m.BeginRound(self.round.number))
        for learner in chosen:
            self._assign(self.round, learner)

    def _choose(self, number: int) -> list[str]:
        """Return the participants: the selected learners, and those that are still working on the previous round."""
        return self._learners.choose(
            number, self._plan.over_select, also=self._late_tasks.keys(), at_least=self._plan.min_updates
        )

    def _open_round(
        self, version: int, chosen: Set[str], reports: Mapping[str, EvaluationReport], now: float
    ) -> OpenRound:
        opened = self._protocol.open(version, chosen, now)
        if self._plan.evaluates(version) and not self._plan.evaluates_between_rounds:
            opened.evaluation = Evaluation(version, dict(reports))
        return opened

    def next_step(self, now: float, *, last: bool) -> Step | None:
        """Return the protocol's decision about the open round, or None to keep waiting. Further attempts start here."""
        assert self._open is not None
        self._site_wait.update(self._open, self._plan, now)
        if self._site_wait.awaited:
            step = self._step_without_sites(self._open, now)
        elif self._work_wait.extend(self._open, self._plan, now):
            step = self._step_while_working(self._open, now)
        else:
            step = self._protocol.next_step(self._open, self._eligible, now)

        if not isinstance(step, AskAgain):
            return step
        if not last:
            self._site_wait.awaited = ()
            self._ask_again(self._open, now)
        return None

    def _step_without_sites(self, open_round: OpenRound, now: float) -> Step | AskAgain | None:
        """Return AskAgain if other learners can replace the absent sites, or None to keep waiting for these.

        Replacements are allowed after the last attempt too, because absent sites do not make a round fail.
        """
        if self._site_wait.may_replace(open_round, now) and self._has_replacement(open_round):
            return AskAgain()
        return None

    def _step_while_working(self, open_round: OpenRound, now: float) -> AskAgain | None:
        """Return AskAgain if too few participants are working, and others can replace the lost or stalled ones."""
        expected_updates = open_round.done + len(self._work_wait.working(open_round, self._plan, now))
        may_ask = expected_updates < open_round.quorum and open_round.attempt < self._plan.max_attempts
        return AskAgain() if may_ask and self._has_replacement(open_round) else None

    def _has_replacement(self, open_round: OpenRound) -> bool:
        idle = self._eligible - open_round.participants.keys()
        done = open_round.having(Standing.DONE)
        return bool(idle and self._learners.selector.replacements(idle, open_round.number, 1, done))

    @property
    def _eligible(self) -> Set[str]:
        """The ready learners that may take part in the open round."""
        return self._learners.ready.keys()

    def _ask_again(self, open_round: OpenRound, now: float) -> None:
        """Start another attempt at the round, and send tasks to the learners that need one for it."""
        learners_to_ask = self._next_attempt(open_round, open_round.having(Standing.DONE), now)
        for learner in by_number(learners_to_ask):
            self._assign(open_round, learner)

    def _next_attempt(self, open_round: OpenRound, staying: Collection[str], now: float) -> set[str]:
        """Start another attempt, and return the learners that need a task for it.

        `staying` are the participants that need no replacement, besides those that are working. Participants that have
        failed are asked again only if there are too few replacements.
        """
        staying = list(dict.fromkeys([*staying, *self._work_wait.working(open_round, self._plan, now)]))
        eligible = self._eligible
        missing_count = open_round.wanted - len(staying)
        idle = eligible - open_round.participants.keys()
        replacements = self._learners.selector.replacements(idle, open_round.number, missing_count, staying)
        open_round.next_attempt(now + self._plan.round_deadline, len(replacements))

        failed = open_round.having(Standing.FAILED) if len(replacements) < missing_count else ()
        candidates = (*replacements, *failed, *open_round.having(Standing.LOST))
        return {name for name in candidates if name in eligible}

    def commit(self) -> None:
        assert self.round is not None
        self._emit(self._closing_command(self.round))
        self._close(self.round)

    def _close(self, closed: OpenRound) -> None:
        """Stop accepting updates. Unfinished tasks are discarded, unless their results may count in the next round."""
        self._closed = True
        if self._plan.late_updates:
            # A result that misses a second round is dropped.
            unfinished = {learner: closed.participants[learner].task for learner in self._unfinished(closed)}
            self._late_tasks = {
                learner: task for learner, task in unfinished.items() if task.base_version == closed.base_version
            }
        unready = [learner for learner in closed.having(Standing.LOST) if learner not in self._learners.ready]
        for learner in (*closed.having(Standing.PENDING), *unready):
            if learner not in self._late_tasks:
                self._learners.discard(closed.participants[learner].task, "the round closed without it")

    def _unfinished(self, closed: OpenRound) -> list[str]:
        """Participants that are working on their task, or were when they were lost."""
        return [*closed.having(Standing.PENDING, Standing.LOST)]

    def _closing_command(self, closed: OpenRound) -> m.Command:
        """Return the command that processes the updates of a closed round. Here, it commits them."""
        return self._commit_round(closed)

    def _commit_round(self, closed: OpenRound) -> m.CommitRound:
        """Return the command that commits a closed round. Every participant that has not delivered counts as lost."""
        done = closed.having(Standing.DONE)
        return m.CommitRound(
            number=closed.number,
            attempts=closed.attempt,
            started_at=closed.started_at,
            participants=tuple(by_number(closed.participants)),
            contributors=done,
            lost=closed.having(*(set(Standing) - {Standing.DONE})),
            tasks=tuple(closed.participants[learner].task for learner in done),
        )

    def committed(self, version: int) -> None:
        self.round = None

    def abandon(self, reason: str) -> None:
        tasks = list(self._late_tasks.values())
        if self._open is not None:
            tasks += [self._open.participants[name].task for name in self._open.having(Standing.PENDING)]
        for task in dict.fromkeys(tasks):
            self._learners.discard(task, reason)
        self._late_tasks.clear()
        self.round = None
        self._closed = True

    # ---- what learners do

    def appeared(self, learner: str, now: float) -> bool:
        """Give a learner that has become ready a task if the open round admits it, and return whether it does.

        A learner that still has its late task of the previous round is always admitted.
        """
        late_task = self._late_tasks.get(learner)
        has_late_task = late_task is not None and str(late_task) in self._learners.ready[learner].tasks
        if not has_late_task:
            self._late_tasks.pop(learner, None)
        if self._open is None:
            return False

        admitted = has_late_task or self._protocol.admits(self._open, learner)
        if admitted:
            self._assign(self._open, learner)
        return admitted

    def lost(self, learner: str) -> None:
        if self._open is not None and learner in self._open.participants:
            self._open.stands(learner, Standing.LOST)
            if self._open.evaluation is not None:
                self._open.evaluation.forget_offer(learner)
            if self._open.participants[learner].standing is Standing.LOST and not self._is_member(learner):
                self._open.release(learner)

    def update_members(self, is_member: Callable[[str], bool], now: float) -> None:
        self._is_member = is_member
        if self._open is None:
            return
        for learner in self._open.having(Standing.LOST, Standing.RELEASED):
            released = self._open.participants[learner].standing is Standing.RELEASED
            if not released and not is_member(learner):
                self._open.release(learner)
            elif released and is_member(learner):
                self._open.restore(learner)
                if learner in self._learners.ready:
                    self.appeared(learner, now)

    def delivered(self, task: TaskId, report: TrainingReport, now: float) -> None:
        assert self._open is not None
        self._late_tasks.pop(task.learner, None)
        self._open.delivered(task.learner)
        self._work_wait.delivered(self._open, now)
        self._protocol.delivered(task.learner, report)
        self._emit(self._adding_command(task, report))

    def _adding_command(self, task: TaskId, report: TrainingReport) -> m.Command:
        """Return the command that processes an accepted update. Here, it adds the update to the sums."""
        return m.Fold(task, self._weigh(report), report.batches)

    def _weigh(self, report: TrainingReport) -> float:
        # The model of an only learner becomes the next version as it is. Any other weight would round float64 values.
        return 1.0 if self._plan.has_one_learner else self._plan.weigh(report)

    def handle(self, event: m.SummationEvent, now: float) -> None:
        """Do nothing, because updates are sent in the clear, so that there are no such events."""

    def rejected(self, task: TaskId, why: str) -> None:
        self._stands(task.learner, Standing.EXCLUDED, why)

    def failed(self, task: TaskId, why: str) -> None:
        if self._late_tasks.get(task.learner) == task:
            del self._late_tasks[task.learner]
        elif self.expects(task):
            self._stands(task.learner, Standing.FAILED, why)

    def refused(self, task: TaskId, update: str, why: str) -> None:
        self.failed(task, why)

    def _stands(self, learner: str, standing: Standing, why: str = "") -> None:
        if self._open is not None:
            self._open.stands(learner, standing, why)

    def _assign(self, open_round: OpenRound, learner: str) -> None:
        """Give a ready learner its task: one that it already holds or works on, its earlier one, or a new one."""
        reported = self._learners.take_reported(learner)
        late_task = self._late_tasks.pop(learner, None)
        participant = open_round.participants.get(learner)
        earlier_task = participant.task if participant else late_task
        usable_ids = (task_id for task_id in reported.tasks if self._usable(task_id, learner, earlier_task))
        usable_id = next(usable_ids, None)

        if usable_id:
            task = TaskId.parse(usable_id)
        elif earlier_task and (earlier_task == late_task or earlier_task.base_version == open_round.base_version):
            task = earlier_task
        else:
            task = self._learners.task(Kind.TRAIN, open_round.base_version, learner, open_round.attempt)
        open_round.assign(task)
        self._learners.selector.took_part(learner, open_round.number)

        # Nothing is sent for a task that the learner is still running. A result that it holds is requested again.
        if usable_id is None and task != late_task:
            self._dispatch(open_round, task)
        elif usable_id is not None and usable_id != reported.running:
            self._dispatch(open_round, task, resend=True)
        self._learners.discard_others(usable_id, reported)

    def _dispatch(self, open_round: OpenRound, task: TaskId, *, resend: bool = False, continues: str = "") -> None:
        self._emit(
            m.Dispatch(
                task,
                open_round.number,
                evaluate=open_round.evaluation is not None,
                deadline=open_round.deadline.at,
                steps=self._protocol.steps(task.learner),
                resend=resend,
                continues=continues,
            )
        )

    def _usable(self, text: str, learner: str, before: TaskId | None) -> bool:
        """Return whether the task with the id `text`, which `learner` has reported, can be used for this round.

        It can if it is the task `before`, or a training task of this learner from the round's base version, even one
        of an earlier controller.
        """
        try:
            task = TaskId.parse(text)
        except ValueError:
            return False
        assert self.round is not None
        return task == before or (task.learner == learner and self._learners.trains_from(task, self.round.base_version))

    # ---- metrics

    def reported(self, learner: str, version: int, report: EvaluationReport) -> None:
        if self.round is not None and self.round.evaluation is not None and self.round.evaluation.awaits(version):
            self.round.reported(learner, report)

    def settled_evaluation(self, now: float, *, closing: bool) -> SettledEvaluation | None:
        """Return the base version's metrics once, when all participants have reported or the round is `closing`."""
        evaluation = self.round.evaluation if self.round is not None else None
        if self.round is None or evaluation is None or evaluation.settled:
            return None
        # A masked total needs every site, so a lost participant has as long to return as the round gives it.
        awaits_lost = self._plan.masks_metrics and len(evaluation.reports) < len(self.round.participants)
        if not closing and (awaits_lost or not self.round.all_evaluated):
            return None
        evaluation.settled = True
        return SettledEvaluation(evaluation, enough=len(evaluation.reports) >= self.round.quorum)
