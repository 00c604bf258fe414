"""Training in rounds with masked updates.

Every attempt at a round is a session of secure aggregation with new keys, and therefore has new tasks: each task has
exactly one masked update. The training for an earlier task is used for the new one.

Until its sum is stored, a round stays open across sessions, and replaces missing participants like a round in the
clear. After that, only the same contributors may repeat it.

With a codec, the previous sum decides how updates are packed. The first round of a controller, and a round that is
repeated, are not packed. So a round wraps at most once.

If the spec sets no range, nothing is clipped. Each round begins with the smallest range, which is the most precise. If
an update does not fit, the same updates are masked again with the next range and new keys. The earlier sum is never
opened, because it would differ from the later one by that update.
"""

from collections.abc import Callable, Collection, Mapping, Set

from metisfl.api.reasons import RunReason
from metisfl.api.warnings import WarningReason
from metisfl.logs import logger
from metisfl.secure_aggregation.packing import Shifts
from metisfl.secure_aggregation.quantisation import RANGES
from metisfl.secure_aggregation.weights import relative_weight
from metisfl.text import listed
from metisfl.time_limits import LONG_WORK_SECONDS, RECONNECT_SECONDS
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import Learners, by_number
from metisfl_controller.rounds.bookkeeping.participation import OpenRound, Standing
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.training.interface import BeginAgain, Close, GiveUp, Step
from metisfl_controller.rounds.training.masked import messages as masks
from metisfl_controller.rounds.training.masked.key_exchange import KeyExchange
from metisfl_controller.rounds.training.masked.opening import ANSWER_SECONDS, Opening
from metisfl_controller.rounds.training.synchronous.protocol import RoundProtocol
from metisfl_controller.rounds.training.synchronous.training import RoundTraining
from metisfl_controller.rounds.values.evaluation import EvaluationReport
from metisfl_controller.rounds.values.tasks import Kind, TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport

_GROWTH = 2
"""A learner that reports more examples than it announced may report this many times more in the next round."""


class MaskedTraining(RoundTraining):
    """Trains in rounds with masked updates. A round closes in two steps: its masked sum is stored, and then opened
    (`opening`)."""

    def __init__(
        self, plan: Plan, protocol: RoundProtocol, learners: Learners, emit: Callable[[m.Command], None]
    ) -> None:
        super().__init__(plan, protocol, learners, emit)
        self._exchange: KeyExchange | None = None
        self._opening: Opening | None = None
        self._opened: m.CommitRound | None = None
        """The command that commits the round, from when the opening has enough shares until it is emitted."""
        self._reports: dict[TaskId, TrainingReport] = {}
        self._without_keys: set[str] = set()
        """Learners that missed the exchange, or were restarted after it: they cannot deliver in this attempt."""
        self._readmitted_in: OpenRound | None = None
        """The latest round whose keys were exchanged again for a restarted learner."""
        self._reported_examples: dict[str, int] = {}
        """The examples in each learner's last report. Some learners, such as Flower's clients, only know their number
        after training."""
        self._last_tasks: dict[str, str] = {}
        """The task that each learner was last given in this round, in any session."""
        self._sessions = 0
        """Number of key exchanges that were started. Each has its own tasks."""
        self._attempts = 0
        """Number of attempts at a round that has to be repeated because its sum could not be opened."""
        self._round_to_repeat: OpenRound | None = None
        """The round that has to be repeated, if this controller ran it."""
        self._required_contributors: frozenset[str] = frozenset()
        """The contributors of an earlier sum of this round, if there was one. See `_repeat`."""
        self._shifts: Shifts = ()
        self._wrapped: m.CommitRound | None = None
        """The round whose sum has wrapped, until the next step."""
        self._widenings = 0
        """How often the range was widened in this round."""
        self._exceeding: set[str] = set()
        """Learners whose updates do not fit into the session's range."""

    # ---- a round's course

    def _repeat(self, unopened: m.CommitRound) -> None:
        """Prepare to repeat a round whose sum could not be unmasked, with exactly the same contributors.

        The first sum can still become known, because its shares may arrive late or may have reached an earlier
        controller. Training is repeatable, so comparing it with a sum of other learners would reveal single updates.
        """
        self._required_contributors = frozenset(unopened.contributors)
        self._attempts = unopened.attempts
        self._round_to_repeat = self.round
        self.round = None
        self._closed = True

    def committed(self, version: int) -> None:
        super().committed(version)
        self._attempts = 0
        self._round_to_repeat = None
        self._required_contributors = frozenset()
        self._last_tasks.clear()

    @property
    def _eligible(self) -> Set[str]:
        if self._required_contributors:
            return super()._eligible & self._required_contributors
        return super()._eligible

    def _remembered_contributors(self, number: int) -> frozenset[str]:
        """Return who must repeat a round that was opened after the backup from which this controller was restored.

        The result is empty for a new round, and if too few of its contributors can return.
        """
        remembered = (rounds for ready in self._learners.ready.values() for rounds in ready.opened)
        aliases = next((rounds.contributors for rounds in remembered if number in rounds.numbers), None)
        if aliases is None:
            return frozenset()
        names = self._plan.names_by_alias
        returning = frozenset(filter(self._plan.may_return, (names[alias] for alias in aliases & names.keys())))

        if len(returning) == len(aliases):
            how = "with the same contributors; the backup does not know who has left or was revoked since"
        else:
            how = "without a site that is gone; destroy the lost run's later models, which would show its updates"
        message = f"the run was restored from a backup, and repeats rounds {how}"
        self._emit(m.Warn(WarningReason.ROUND_REPEATED, message, round=number))
        return returning if len(returning) >= self._plan.min_updates else frozenset()

    def _choose(self, number: int) -> list[str]:
        self._required_contributors = self._required_contributors or self._remembered_contributors(number)
        if not self._required_contributors:
            return super()._choose(number)
        self._learners.dismiss_others(self._eligible, number)
        return by_number(self._eligible)

    def _open_round(
        self, version: int, chosen: Set[str], reports: Mapping[str, EvaluationReport], now: float
    ) -> OpenRound:
        """Open a round, and begin its key exchange. A repeated round keeps its start time and its evaluation."""
        opened = super()._open_round(version, chosen, reports, now)
        opened.attempt = self._attempts + 1
        if self._round_to_repeat is not None:
            opened.started_at = self._round_to_repeat.started_at
            opened.evaluation = self._round_to_repeat.evaluation
        self._widenings = 0
        self._begin_session(opened, now)

        # A repeated round also waits for those of its earlier contributors that are absent.
        for learner in self._required_contributors - chosen:
            opened.assign(self._task(opened, learner))
            opened.stands(learner, Standing.LOST)
        return opened

    def next_step(self, now: float, *, last: bool) -> Step | None:
        """Advance the key exchange or the unmasking, and return what to do with the round, or None to keep waiting."""
        if self._wrapped is not None:
            return self._repeat_wrapped(self._wrapped)
        if self._opening is not None:
            return self._next_opening_step(self._opening, now)

        open_round = self._open
        exchange = self._exchange
        assert open_round is not None
        assert exchange is not None

        if self._exceeding and not last:
            return self._widen(open_round, now)

        # Advance the key exchange, and begin another one if this one cannot lead to a quorum.
        if exchange.shared is None:
            self._advance_exchange(open_round, exchange, now)
        if not last and self._exchange_needs_others(open_round, exchange):
            return self._exchange_with_others(open_round, now)
        if not last and (exchange.failed or self._needs_learners_without_keys(open_round, exchange)):
            self._restart_session(open_round, now)

        step = super().next_step(now, last=last)
        if isinstance(step, GiveUp):
            return self._explained(step, open_round)
        if not isinstance(step, Close):
            return step

        # The protocol would close the round. Its sum must also be possible to open, and be weighted correctly.
        if not exchange.can_open(self._reports):
            # In a sparse graph, this depends on who has delivered, and not only on how many.
            open_round.min_updates = open_round.done + 1
            return super().next_step(now, last=last)
        largest_weight = max(map(self._plan.weigh, self._reports.values()))
        if largest_weight > exchange.largest_examples:
            return None if last else self._weigh_again(open_round, now)
        return step

    def _ask_again(self, open_round: OpenRound, now: float) -> None:
        """Start another attempt with new keys.

        All updates have to be masked and sent again, so participants that have left after delivering are replaced, too.
        Participants that only wait for the others' keys are not replaced.
        """
        delivered = [name for name in open_round.having(Standing.DONE) if name in self._learners.ready]
        staying = [*delivered, *self._waiting_for_keys(open_round)]
        added = self._next_attempt(open_round, staying, now)
        self._restart_session(open_round, now, added)

    def _explained(self, failure: GiveUp, open_round: OpenRound) -> GiveUp:
        """Return the failure of a round with a message that adds what went wrong in secure aggregation."""
        message = failure.message
        if waiting := self._waiting_for_keys(open_round):
            message = open_round.without_quorum(waiting, "exchanged keys", self._plan.round_deadline)
        if self._required_contributors:
            message += (
                "; an earlier sum of this round could not be unmasked, and only the same contributors may repeat it"
            )
        return GiveUp(failure.reason, message)

    def _weigh_again(self, open_round: OpenRound, now: float) -> GiveUp | None:
        """Start a new session with larger example counts, or give up if no time is left.

        A relative weight is at most 1. So a learner that has more examples than expected counts too little in the
        current sum.
        """
        why = f"round {open_round.number}: learners report more examples than their train_examples"
        if not self._plan.on_request:
            open_round.deadline.at = now + self._plan.round_deadline
        elif now >= max(self._plan.overtime_until, open_round.deadline.at):
            return GiveUp(
                RunReason.SECURE_AGGREGATION_FAILED, f"{why}, and no time is left to weigh their updates again"
            )
        logger(__name__).info("%s, so updates are weighed and sent again; set train_examples to avoid that", why)
        self._restart_session(open_round, now)
        return None

    # ---- the range

    def _widen(self, open_round: OpenRound, now: float) -> GiveUp | None:
        """Start a new session with the next range, or give up if there is none."""
        if self._widenings + 1 == len(RANGES):
            return GiveUp(
                RunReason.SECURE_AGGREGATION_FAILED,
                f"round {open_round.number}: values at {listed(by_number(self._exceeding))} changed by more than "
                f"{RANGES[-1]:g}, which masks do not hold by default; lower the learning rate, scale the inputs and "
                "the target, or set a larger privacy.secureAggregation.clippingRange",
            )
        self._widenings += 1
        if not self._plan.on_request:
            open_round.deadline.at = now + self._plan.round_deadline
        self._restart_session(open_round, now)
        return None

    # ---- sessions

    def _begin_session(self, open_round: OpenRound, now: float) -> None:
        """Start a new key exchange for the round, and forget the reports of the previous one."""
        assert self._plan.min_contributors is not None
        self._sessions += 1
        session = str(self._task(open_round, "all"))
        # Shifts suit only the range of the sum that they were measured on.
        shifts = () if self._required_contributors or self._widenings else self._shifts
        self._exchange = KeyExchange(
            session=session,
            min_contributors=self._plan.min_contributors,
            largest_examples=self._largest_examples,
            emit=self._emit,
            now=now,
            shifts=shifts,
            clipping_range=None if self._plan.clipping_range else RANGES[self._widenings],
        )
        self._reports = {}
        self._exceeding = set()
        self._without_keys = set()
        open_round.min_updates = max(self._plan.min_updates, len(self._required_contributors))
        if open_round.evaluation is not None and open_round.evaluation.settled:
            open_round.evaluation = None

    def _restart_session(self, open_round: OpenRound, now: float, added: Set[str] = frozenset()) -> None:
        """Discard the sum, and exchange new keys. Participants keep what they have trained."""
        active = {*open_round.having(Standing.DONE, Standing.PENDING, Standing.LOST), *self._without_keys, *added}
        self._begin_session(open_round, now)
        self._emit(m.BeginRound(open_round.number))

        # Absent participants get new tasks, too: an upload with the old masks must never be added to the new sum.
        for learner in by_number(open_round.participants.keys() | added):
            if learner not in active:
                open_round.renew(self._task(open_round, learner), open_round.participants[learner].standing)
            elif learner in self._learners.ready:
                self._assign(open_round, learner)
            else:
                open_round.assign(self._task(open_round, learner))
                self.lost(learner)

    def _readmit(self, open_round: OpenRound, now: float) -> bool:
        """Exchange new keys for a participant that has lost its own in a crash. Returns whether that was done.

        Nobody has been asked to open the discarded sum, so the masks stay as strong as they were. All participants
        upload again, so it happens once in a round, and only if the round has none to spare and loses no update.
        """
        if self._readmitted_in is open_round or self._plan.learners_spend_privacy or self._plan.over_select:
            return False
        if any(name not in self._learners.ready for name in open_round.having(Standing.DONE)):
            return False

        self._readmitted_in = open_round
        if not self._plan.on_request:
            open_round.deadline.at = now + self._plan.round_deadline
        self._restart_session(open_round, now)
        return True

    def _task(self, open_round: OpenRound, learner: str) -> TaskId:
        return self._learners.task(Kind.TRAIN, open_round.base_version, learner, self._sessions)

    def _waiting_for_keys(self, open_round: OpenRound) -> list[str]:
        """The participants that cannot deliver only because others have not done their part of the exchange."""
        assert self._exchange is not None
        pending = (open_round.participants[name].task for name in open_round.having(Standing.PENDING))
        return [task.learner for task in pending if self._exchange.waits_for_others(task)]

    def _exchange_needs_others(self, open_round: OpenRound, exchange: KeyExchange) -> bool:
        """Whether so many participants have failed or were removed that the rest cannot complete the exchange."""
        if exchange.roster is not None:
            return exchange.failed and open_round.count(Standing.FAILED) > 0

        remaining = open_round.count(Standing.PENDING, Standing.LOST)
        are_too_few = 0 < remaining < self._plan.min_updates
        if not are_too_few or open_round.attempt >= self._plan.max_attempts:
            return False

        # Another exchange only helps if a failed learner or a new one can be asked.
        failed = open_round.having(Standing.FAILED)
        return any(name in failed or name not in open_round.participants for name in self._eligible)

    def _exchange_with_others(self, open_round: OpenRound, now: float) -> GiveUp | None:
        """Exchange keys again, with replacements for the participants that are missing. This counts as an attempt,
        because learners that refuse one roster usually refuse the next one, too."""
        if open_round.attempt >= self._plan.max_attempts:
            return GiveUp(
                RunReason.QUORUM_NOT_REACHED,
                f"round {open_round.number}: too few learners exchanged keys in {open_round.attempt} attempts "
                f"({open_round.failures})",
            )
        added = self._next_attempt(open_round, open_round.having(Standing.PENDING), now)
        self._restart_session(open_round, now, added)
        return None

    def _needs_learners_without_keys(self, open_round: OpenRound, exchange: KeyExchange) -> bool:
        """Whether a quorum is out of reach without the learners that have no keys."""
        if not self._without_keys:
            return False
        others = {*open_round.having(Standing.DONE, Standing.PENDING, Standing.LOST)} - self._without_keys
        possible_updates = sum(exchange.takes_part(open_round.participants[name].task) for name in others)
        return possible_updates < open_round.quorum

    def _advance_exchange(self, open_round: OpenRound, exchange: KeyExchange, now: float) -> None:
        """Advance the key exchange, exclude those who missed it, and require enough updates to open the sum."""
        at_work = {open_round.participants[name].task for name in open_round.having(Standing.PENDING)}
        exchange.advance(at_work, now)
        for task in at_work:
            if not exchange.takes_part(task):
                self._exclude(open_round, task, "it did not exchange keys in time")
        if exchange.roster is not None and exchange.roster.graph.complete:
            open_round.min_updates = max(open_round.min_updates, exchange.roster.graph.threshold)

    def _exclude(self, open_round: OpenRound, task: TaskId, why: str) -> None:
        """Exclude a learner that has no keys from this session, and tell it to discard its task."""
        open_round.stands(task.learner, Standing.EXCLUDED, why)
        self._without_keys.add(task.learner)
        self._learners.discard(task, why)

    # ---- closing a round

    @property
    def closing(self) -> bool:
        return self._opening is not None or self._wrapped is not None

    def commit(self) -> None:
        """Close the round and store its masked sum at the first call. At the second, commit the unmasked sum."""
        if self._opened is None:
            super().commit()
        else:
            self._emit(self._opened)
            self._opening = self._opened = None

    def abandon(self, reason: str) -> None:
        super().abandon(reason)
        self._opening = None

    def _next_opening_step(self, opening: Opening, now: float) -> Step | None:
        """Close the round if its sum can be unmasked. If that has failed, repeat the round or give up."""
        self._opened = opening.next_step(now)
        if self._opened is not None:
            return Close()
        if not opening.failure:
            return None

        commit = opening.masked.commit
        self._opening = None
        message = f"round {commit.number}: the sum of the masked updates could not be unmasked: {opening.failure}"
        if commit.attempts >= self._plan.max_attempts:
            return GiveUp(RunReason.SECURE_AGGREGATION_FAILED, message)
        message += "; the round begins again with the same contributors"
        self._emit(m.Warn(WarningReason.ROUND_REPEATED, message, round=commit.number))
        self._repeat(commit)
        return BeginAgain()

    def _repeat_wrapped(self, commit: m.CommitRound) -> BeginAgain:
        """Begin a round again with 32 bits, because its sum of 16-bit values has overflowed.

        The controller knows that sum except for its highest bits, so the contributors must stay the same, as `_repeat`
        explains. Nobody has failed, so the round is repeated even after its last attempt.
        """
        message = (
            f"round {commit.number}: the sum of the masked updates grew too much for 16 bits, and was discarded; the "
            "round begins again with 32 bits and the same contributors"
        )
        self._emit(m.Warn(WarningReason.ROUND_REPEATED, message, round=commit.number))
        self._wrapped = None
        self._repeat(commit)
        return BeginAgain()

    def _closing_command(self, closed: OpenRound) -> m.Command:
        """Return the command that stores the round's masked sum, which must happen before it is unmasked."""
        exchange = self._exchange
        commit = self._commit_round(closed)
        assert exchange is not None
        assert exchange.roster is not None
        assert exchange.shared is not None
        masked = masks.MaskedSum(
            commit=commit,
            roster=exchange.roster,
            tasks=exchange.tasks,
            shared=exchange.shared,
            reports={task: self._reports[task] for task in commit.tasks},
            largest_examples=exchange.largest_examples,
            shifts=exchange.shifts,
            clipping_range=self._plan.clipping_range or RANGES[self._widenings],
        )
        return masks.StoreSum(masked)

    # ---- what learners do

    def handle(self, event: m.SummationEvent, now: float) -> None:
        match event:
            case masks.KeysAnnounced(task) | masks.SecretsShared(task) if self._exchange and self.expects(task):
                self._exchange.handle(event)
            case masks.RangeExceeded(task) if self._plan.clipping_range:
                self.failed(task, "it did not clip its update to clippingRange")
            case masks.RangeExceeded(task) if self.expects(task):
                self._exceeding.add(task.learner)
            case masks.SumStored(masked):
                # If the sum is not opened, all contributors have to train again.
                is_long = self._plan.waits_for_work and now - masked.commit.started_at >= LONG_WORK_SECONDS
                seconds = RECONNECT_SECONDS if is_long else ANSWER_SECONDS
                self._opening = Opening(masked, self._learners.ready, self._emit, now + seconds, self._plan.is_site)
            case masks.SumDiscarded(commit):
                self._repeat(commit)
            case masks.SumMeasured(shifts):
                self._shifts = shifts
            case masks.SumWrapped(commit):
                self._wrapped = commit
            case masks.ContributorsConfirmed(task, signature) if self._opening:
                self._opening.confirmed(task, signature)
            case masks.SharesOpened(task, shares) if self._opening:
                self._opening.answered(task, shares)
            case _:
                pass  # A reply to a step that is over.

    def failed(self, task: TaskId, why: str) -> None:
        super().failed(task, why)
        if self._opening is not None:
            self._opening.failed(task)

    def appeared(self, learner: str, now: float) -> bool:
        """Resume the work of a learner that has become ready, and return whether it has a task.

        A learner that has restarted after the roster was fixed has lost its keys, and needs a new key exchange.
        """
        if self._opening is not None:
            return self._opening.appeared(learner)
        participant = self._open.participants.get(learner) if self._open else None
        if self._open is None or self._exchange is None or participant is None:
            return False

        restarted = str(participant.task) not in self._learners.ready[learner].tasks
        is_roster_fixed = self._exchange.roster is not None
        if is_roster_fixed and (restarted or not self._exchange.takes_part(participant.task)):
            # The learner has no keys for this session, so it only gets a task if the keys are exchanged again.
            if participant.standing is not Standing.DONE:
                self.lost(learner)
                self._without_keys.add(learner)
            if restarted and participant.standing is Standing.LOST:
                return self._readmit(self._open, now)
            return False

        if restarted:
            self._exchange.withdraw(participant.task)
        return super().appeared(learner, now)

    def delivered(self, task: TaskId, report: TrainingReport, now: float) -> None:
        self._reports[task] = report
        self._reported_examples[task.learner] = report.examples
        super().delivered(task, report, now)

    def _weigh(self, report: TrainingReport) -> float:
        """Return the relative weight with which the learner has scaled its update before masking it."""
        assert self._exchange is not None
        return relative_weight(report.examples, self._exchange.largest_examples)

    def _largest_examples(self, tasks: Collection[TaskId]) -> int:
        """Return the number of examples that gets relative weight 1: the most that any of these learners is expected to
        report.
        """
        announced_examples = self._learners.selector.examples
        reported_examples = self._reported_examples
        members = {task.learner for task in tasks}

        # Learners that have not reported yet are expected to be like the others that are connected.
        all_have_reported = members <= reported_examples.keys()
        comparable = members if all_have_reported else reported_examples.keys() & self._learners.ready.keys()

        # A learner that has reported more examples than it announced may report even more next time.
        sizes = [announced_examples(learner) for learner in members]
        sizes += [
            _GROWTH * reported_examples[learner]
            for learner in comparable
            if reported_examples[learner] > announced_examples(learner)
        ]
        weights = [int(self._plan.weigh(TrainingReport(examples=size))) for size in sizes]
        return max(1, *weights)

    def _assign(self, open_round: OpenRound, learner: str) -> None:
        """Give a ready learner its task for this attempt, with the earlier task that it continues."""
        assert self._exchange is not None
        reported = self._learners.take_reported(learner)
        task = self._task(open_round, learner)
        task_id = str(task)
        previous_id = self._last_tasks.get(learner, "")
        self._last_tasks[learner] = task_id
        open_round.assign(task)
        self._learners.selector.took_part(learner, open_round.number)

        # The learner already has this task, and may hold its result.
        if task_id in reported.tasks:
            if task_id != reported.running:
                self._dispatch(open_round, task, resend=True)
            self._exchange.repeat(task)
            self._learners.discard_others(task_id, reported)
            return

        # The new task reuses the training of a task that the learner holds, or else of the one that it was last given.
        usable_ids = (kept_id for kept_id in reported.tasks if self._usable(kept_id, learner, None))
        fallback_id = previous_id if previous_id != task_id else ""
        continues = next(usable_ids, fallback_id)
        self._dispatch(open_round, task, continues=continues)
        self._learners.discard_others(continues, reported)
