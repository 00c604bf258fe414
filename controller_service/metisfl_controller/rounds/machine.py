"""The state machine for rounds. It receives events with the current time, and returns commands.

    gathering → initialising → (between → training → committing)* → evaluating → ended

Most faults of a federation are faults of order: an update arrives after its deadline, or a learner returns while its
round is being committed. Code that awaits sockets and disks can be interrupted at every `await`, so such orders are
hard to see and to repeat. The machine therefore has no I/O, clock or threads, and decides everything about one event
before it gets the next. Tests can play random orders without waiting, and the simulator runs the same machine with
a simulated clock. The price is that slow work takes two steps: a command, and a later event with its result.

The machine stores nothing either. A restarted controller builds a new one from the last committed version, and learners
say which results they have kept. A crash thus costs at most the open round, and needs no log of events.

Round r creates version r from version r - 1. Learners evaluate a version when they receive it for training, which saves
a download, so only the last version needs the phase `evaluating`, unless unselected learners evaluate too. A training
that needs the learners again before its commit, as with masks, adds the phase `closing`. While a federation has only
evaluators, `validation` decides instead.

This module has the phases and their transitions. `start`, `training` and `evaluation` implement the phases, so that a
protocol or an evaluation adds no branches here. `sources` decides when a round is due, and `Stages` how the learners
train in it.
"""

from collections.abc import Callable, Collection, Mapping, Sequence, Set

from metisfl.api.reasons import RunReason
from metisfl.extensions.loading import ExtensionError
from metisfl.faults import Fault
from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import Learners, SelectionFaultError, by_number
from metisfl_controller.rounds.bookkeeping.participation import Participant
from metisfl_controller.rounds.bookkeeping.progress import Progress
from metisfl_controller.rounds.bookkeeping.selector import Selector
from metisfl_controller.rounds.bookkeeping.sites import Sites
from metisfl_controller.rounds.bookkeeping.stages import Stages
from metisfl_controller.rounds.bookkeeping.termination import Termination
from metisfl_controller.rounds.evaluation.choice import EvaluationChoice
from metisfl_controller.rounds.evaluation.evaluators import Evaluators
from metisfl_controller.rounds.evaluation.interface import CurrentEvaluation, End, Finish, Resume
from metisfl_controller.rounds.evaluation.judge import EvaluationJudge
from metisfl_controller.rounds.evaluation.masked import TotalWait
from metisfl_controller.rounds.evaluation.masked_losses import LossMasking
from metisfl_controller.rounds.phases import Phase, Resumed
from metisfl_controller.rounds.plan import Plan, quorum_of
from metisfl_controller.rounds.policies.parameters import Validating
from metisfl_controller.rounds.policies.termination.conclusion import STOPPED_WITHOUT_MODEL, Conclusion
from metisfl_controller.rounds.policies.termination.work import Work, one_round_each
from metisfl_controller.rounds.sources import Due, RequestedRounds, RoundSource
from metisfl_controller.rounds.start.gathering import Gathering
from metisfl_controller.rounds.start.initial_model import InitialModelRequest
from metisfl_controller.rounds.training.choice import training_of
from metisfl_controller.rounds.training.interface import BeginAgain, Close, GiveUp, RoundStatus, SettledEvaluation, Step
from metisfl_controller.rounds.training.synchronous.training import RoundTraining
from metisfl_controller.rounds.validation import Validation
from metisfl_controller.rounds.values.evaluation import EvaluationReport
from metisfl_controller.rounds.values.tasks import Kind, TaskId

_NEEDS_LEARNERS = frozenset({Phase.GATHERING, Phase.INITIALISING, Phase.BETWEEN, Phase.TRAINING})


class Machine:
    """Decides the course of one federation's rounds: `handle` takes an event, and returns the commands to execute."""

    def __init__(
        self,
        plan: Plan,
        federation: str,
        incarnation: int,
        resumed: Resumed,
        now: float,
        affords: Callable[[Plan, int], bool] = lambda plan, version: True,
        training: type[RoundTraining] = RoundTraining,
        work: Work = one_round_each,
        progress: Progress | None = None,
    ) -> None:
        """Start in the phase that `resumed` describes.

        `affords` says whether the controller's privacy budget allows a round from a given version. `training` is the
        class that runs rounds, which depends on how updates are protected. `work` measures the patience of termination.
        The caller keeps `progress` current.
        """
        self._affords = affords
        self.plan = plan
        self._next_plan: Plan | None = None
        self.phase = resumed.phase
        self.version = resumed.version
        self.started_at = resumed.started_at
        self.active_seconds = resumed.active_seconds
        """Time since the first round began, without that in which the run was paused, ended or had no controller."""
        self._commands: list[m.Command] = []
        self._learners = Learners(
            federation=federation,
            incarnation=incarnation,
            inherited=resumed.version,
            emit=self._commands.append,
            selector=Selector(plan.selection, resumed.learners),
            sites=Sites(plan, resumed.learners),
            progress=progress or Progress(),
        )
        self._learners.accept = plan.accept
        self._gathering = Gathering(self._learners, plan)
        self._initial = InitialModelRequest(self._learners)
        self._training = training_of(training, plan, self._learners, self._commands.append, resumed)
        self.stages = Stages(plan, resumed.stage, self._commands.append)
        self.termination = Termination(plan, resumed.observed, work)
        self.evaluators = Evaluators(self._learners, self._commands.append, resumed.version)
        self.evaluators.criteria = plan.required_metrics.get(MetricSource.EVALUATORS, {})
        self._judging = EvaluationJudge(self.termination, self.evaluators, self._commands.append)
        self._total = TotalWait(self._commands.append)
        self.loss_masking = LossMasking()
        self._unjudged: SettledEvaluation | None = None
        """The open round's evaluation, while its masked total is being added up."""
        self.validation = Validation(self.evaluators, self.termination, self._commands.append)
        self._source = RequestedRounds(self._commands.append, resumed.request) if plan.on_request else RoundSource()
        self._evaluations = EvaluationChoice(
            self._learners, self.evaluators, self.termination, self._judging, self._total, self._source.ended
        )
        self._evaluation: CurrentEvaluation | None = None
        """The work of the phase `evaluating`; None in other phases."""
        self._returning = resumed.version is not None
        """The controller was restarted, and learners are reconnecting."""
        self._early_reports: dict[str, EvaluationReport] = {}
        """Metrics of the current version that reconnecting learners reported before its round began."""
        self._now = now
        self.paused = False
        """A user has paused the run, so no round begins."""
        self._stopped = False
        self._summing = m.Summing()
        self._budget_spent: Conclusion | None = None
        self._steps = {
            Phase.GATHERING: self._gather,
            Phase.INITIALISING: self._watch_initialisation,
            Phase.BETWEEN: self._between,
            Phase.TRAINING: self._watch_round,
            Phase.CLOSING: self._watch_closing,
            Phase.EVALUATING: self._watch_evaluation,
        }
        if resumed.version is not None:
            self.stages.resume(resumed.version, has_open_sum=resumed.summation is not None)
        if resumed.summation is not None:
            self._apply(resumed.summation)

    @property
    def ready(self) -> Mapping[str, m.LearnerReady]:
        """The learners that are connected and can work."""
        return self._learners.ready

    @property
    def round(self) -> RoundStatus | None:
        """The current round, until it is committed or abandoned."""
        return self._training.status

    @property
    def begun_rounds(self) -> int:
        """The number of the latest round that has begun."""
        is_open = self.phase in (Phase.TRAINING, Phase.CLOSING, Phase.COMMITTING)
        return (self.version or 0) + is_open

    @property
    def why_idle(self) -> str:
        """Why no round is due; empty if one is due or in progress."""
        return self._source.why_idle if self.phase is Phase.BETWEEN else ""

    @property
    def awaited(self) -> Sequence[str]:
        """The absent sites that a sum, the current round or the next round is waiting for."""
        if self.phase is Phase.BETWEEN and not (self.paused or self._gathering.enough):
            return self._learners.sites.awaited()
        return self._awaited_by_work

    @property
    def _awaited_by_work(self) -> Sequence[str]:
        """The absent sites that the start, a sum or an open round is waiting for."""
        if self.phase in (Phase.TRAINING, Phase.CLOSING):
            return self._training.awaited
        if self.phase is not Phase.GATHERING:
            return ()
        if self._summing.awaited:
            return self._summing.awaited
        if self.plan.starts_with_all_sites:
            external = filter(self.plan.is_site, self._learners.sites.awaited())
            return [site for site in external if site not in self._summing.present]
        return ()

    def waits_if_absent(self, learner: str) -> bool:
        """Whether no deadline limits the wait for this learner while it is absent."""
        return self._learners.sites.includes(learner) and self.plan.may_return(learner)

    @property
    def participants(self) -> Mapping[str, Participant]:
        """The participants of the current round."""
        return self._training.participants

    @property
    def versions(self) -> Set[int]:
        """The model versions that learners and evaluators may request."""
        newest = set() if self.version is None else {self.version}
        return newest | self._training.versions | self.evaluators.versions

    @property
    def _is_active(self) -> bool:
        is_idle = self.phase is Phase.ENDED or (self.paused and self.phase is Phase.BETWEEN)
        return self.started_at is not None and not is_idle

    def inactive_seconds(self, now: float) -> float:
        """Return the time from the start of the first round until `now` that `active_seconds` leaves out."""
        if self.started_at is None:
            return 0.0
        counted_until = self._now if self._is_active else now
        return max(0.0, counted_until - self.started_at - self.active_seconds)

    def handle(self, event: m.Event, now: float) -> list[m.Command]:
        """Process an event at time `now` (seconds, never decreasing). Returns the commands to execute."""
        if self._is_active:
            self.active_seconds += now - self._now
        self._now = now

        self._learners.selector.observe(event)
        self._learners.sites.observe(event)
        if self.phase is not Phase.ENDED:
            self.stages.observe(event)
            self.evaluators.handle(event)
            if self._evaluation is not None:
                self._evaluation.handle(event)
            try:
                self._apply(event)
                self._advance()
            except SelectionFaultError as error:
                self._fail(RunReason.SELECTION_FAILED, error.stop.message, error.stop.fault)
            except ExtensionError as error:
                self._fail(RunReason.SELECTION_FAILED, str(error))
        commands = self._commands.copy()
        self._commands.clear()
        return commands

    def expects(self, task: TaskId) -> bool:
        """Whether this task's result would count if it arrived now."""
        return self._initial.expects(task) if task.kind is Kind.INITIALISE else self._training.expects(task)

    def will_expect(self, task: TaskId) -> bool:
        """Whether this task's result may count in the next round."""
        return self.phase in (Phase.BETWEEN, Phase.COMMITTING) and self._training.will_expect(task, self.version)

    def why_late(self, task: TaskId) -> str:
        """Return the reason to give a learner whose result for this task no longer counts."""
        return self._training.why_late(task)

    # ---- events

    def _apply(self, event: m.Event) -> None:
        """Pass an event to the part that it concerns. `_advance` then makes the transitions that follow from it."""
        match event:
            case m.LearnerReady(learner):
                self._learners.appeared(event)
                if not self._give_task(learner):
                    self._commands.append(m.Wait(learner, self._why_wait()))
            case m.LearnerLost(learner):
                self._learners.ready.pop(learner, None)
                self._training.lost(learner)
            case m.InitialModelVerified(task) if self.expects(task):
                self._initial.arrived()
                self.phase = Phase.COMMITTING
                self._commands.append(m.AdoptInitialModel(task))
            case m.InitialModelUnusable(message, fault):
                self._fail(RunReason.INITIAL_MODEL_FAILED, message, fault)
            case m.UpdateVerified(task, report) if self.expects(task):
                self._training.delivered(task, report, self._now)
            case m.UpdateRejected(task, why) if self.expects(task):
                self._training.rejected(task, why)
            case m.TaskFailed(task, why, update) if update and task.kind is Kind.MERGE:
                self._training.refused(task, update, why)
            case m.TaskFailed(task, why):
                self._initial.failed(task)
                self._training.failed(task, why)
            case m.BudgetSpent(learner):
                self._out_of_budget(f"another training would exceed the privacy budget of {learner}")
            case m.Evaluated(learner, _, report):
                self.loss_masking.note(learner, report)
                self._evaluated_by(event)
            case m.MetricsSummed(total, lead):
                self._total.summed({"": total})  # It counts like one learner's report.
                self.termination.lead = lead
            case m.LossesSummed(reports):
                self._total.summed(reports)
            case m.SummationEvent():
                self._training.handle(event, self._now)
                if self._training.closing:
                    self.phase = Phase.CLOSING
            case m.SummationFailed(reason, message):
                self._fail(reason, message)
            case m.Committed(version):
                self.version = version
                self._early_reports = {}
                self._training.committed(version)
                self.phase = Phase.BETWEEN
            case m.AggregationFailed(message):
                self._fail_round(RunReason.AGGREGATION_FAILED, message)
            case m.RoundRequested(request) if self.version is not None:
                if self._source.accept(request):
                    self._interrupt("another model has been given")
            case m.EndRequested(complete, message):
                self._end(Conclusion(RunReason.PARENT_ENDED, message, complete))
            case m.Summing():
                self._summing = event
            case m.Concluded(complete, reason, message, fault):
                self._end(Conclusion(reason, message, complete, fault))
            case m.PlanChanged(plan):
                self._next_plan = plan
                # Also during a round, which would otherwise wait for learners that were removed by scaling down.
                self._training.update_members(plan.may_return, self._now)
                self._relax(plan)
            case m.Paused(paused):
                self.paused = paused
            case m.Stopped():
                self._stopped = True
            case _:
                pass

    def _relax(self, edited: Plan) -> None:
        """Apply an edit's easier waits to the work in progress, which might otherwise never end."""
        if self.phase in (Phase.TRAINING, Phase.CLOSING):
            self._training.relax(edited)
        self.plan = self.plan.relaxed_by(edited)
        self.termination.relax(self.plan)

    def _give_task(self, learner: str) -> bool:
        """Offer a learner to the work of the current phase. Returns whether it has a task now."""
        if self.phase is Phase.INITIALISING:
            return self._initial.returned(learner)
        if self.phase.has_training:
            return self._training.appeared(learner, self._now)
        return self._evaluation is not None and self._evaluation.appeared(learner, self._now)

    def _out_of_budget(self, message: str) -> None:
        """Handle a learner whose privacy budget is spent.

        A round that a parent has requested fails, and so does a run without a trained version. Any other run ends with
        its newest version.
        """
        reason = RunReason.PRIVACY_BUDGET_SPENT
        if self.plan.on_request:
            if self.phase is Phase.TRAINING:
                self._fail_round(reason, message)
        elif self.version == 0 and self.phase is Phase.TRAINING:
            self._fail(reason, f"{message} in the first round: raise epsilon or noiseMultiplier, or train less")
        else:
            self._budget_spent = Conclusion(reason, message)

    def _evaluated_by(self, event: m.Evaluated) -> None:
        """Pass a learner's metrics to the open round. Between rounds, also keep them for the next one."""
        if self.phase is Phase.BETWEEN and event.version == self.version:
            self._early_reports[event.learner] = event.report
        self._training.reported(event.learner, event.version, event.report)

    # ---- progress

    def _advance(self) -> None:
        """Make all transitions that are possible now."""
        previous_work = None
        while self.phase is not Phase.ENDED and (self.phase, self._evaluation) != previous_work:
            previous_work = self.phase, self._evaluation
            if self._next_plan is not None and self.phase in (Phase.GATHERING, Phase.BETWEEN):
                self._adopt(self._next_plan)
            if self.plan.validating is None:
                self._step_rounds()
            else:
                self._step_validation(self.plan.validating)

    def _step_validation(self, plan: Validating) -> None:
        result = self.validation.step(plan, self.phase, self.version, self._now, stopped=self._stopped)
        if isinstance(result, Conclusion):
            self._end(result)
        else:
            self.phase = result

    def _step_rounds(self) -> None:
        self._watch_evaluators()
        self._watch_ready_learners()
        if step := self._steps.get(self.phase):
            step()

    def _adopt(self, plan: Plan) -> None:
        """Put a changed plan into effect. This only happens between rounds; see `_relax` for an open one."""
        self.plan = plan
        self._next_plan = None
        self._gathering.plan = plan
        self.stages.plan = plan
        self._learners.selector.policy = plan.selection
        self._learners.accept = plan.accept
        self.evaluators.criteria = plan.required_metrics.get(MetricSource.EVALUATORS, {})
        self.termination.adopt(plan)
        self._training.adopt(plan)
        self._commands.append(m.PlanAdopted())

    def _gather(self) -> None:
        """Ask for the initial model, once enough learners are there."""
        if self._stopped:
            self._end(STOPPED_WITHOUT_MODEL)
            return
        if not self._gathering.done(self._now) or self._awaited_by_work:
            return

        if self.plan.initial_model_is_given:
            self.phase = Phase.INITIALISING
            self._commands.append(m.AdoptGivenModel(by_number(self.ready)[0]))
        elif self._initial.ask(self.plan.deadline(self._now)):
            self.phase = Phase.INITIALISING
        else:
            self._fail(
                RunReason.INITIAL_MODEL_FAILED, "no learner could provide initial weights; see the learners' logs"
            )

    def _watch_initialisation(self) -> None:
        """Go back to gathering if the run was stopped, or the initial model is no longer under way."""
        if self.plan.initial_model_is_given:
            return
        if self._stopped or not self._initial.under_way(self._now):
            self.phase = Phase.GATHERING

    def _interrupt(self, why: str) -> None:
        """Abandon the current round or evaluation. A commit in progress is completed."""
        if self.phase in (Phase.TRAINING, Phase.CLOSING, Phase.EVALUATING):
            self._training.abandon(why)
            self._return_to_rounds()

    def _between(self) -> None:
        """Start what is due between two rounds: another round, an evaluation, or the commit of a supplied model."""
        assert self.version is not None
        match self._source.next(self.version, self._now):
            case Due.ROUND:
                self._begin_round(self.version)
            case Due.EVALUATION:
                self._evaluate_last(None)
            case Due.COMMIT:
                self.phase = Phase.COMMITTING
            case Due.TIMEOUT if self.awaited:
                self._source.extend(self._now)
            case Due.TIMEOUT if self.plan.waits_for_work and any(self._learners.progress.loading(self._now)):
                self._source.extend(self._now)
            case Due.TIMEOUT:
                self._fail_round(RunReason.TOO_FEW_LEARNERS, f"{self._why_wait()} at the deadline")
            case Due.NOTHING:
                pass

    def _begin_round(self, version: int) -> None:
        """Begin the round that is due, unless the run ends, is paused or has too few learners."""
        ending = self.termination.by_rounds(version) or self._ending or self._by_budget(version)
        ending = ending or self.stages.conclusion(version)
        if ending is not None:
            self._evaluate_last(ending)
            return
        if self.paused:
            return
        # After a restart, the other learners get some time to reconnect.
        has_learners = self._gathering.done(self._now) if self._returning else self._gathering.enough
        if not has_learners:
            return
        if evaluation := self._evaluations.between_rounds(self.plan, version, self._now, returning=self._returning):
            self._evaluate(evaluation)
            return

        self._returning = False
        if self.started_at is None:
            self.started_at = self._now
        self.phase = Phase.TRAINING
        self.stages.begin(version + 1)
        self._training.adopt(self._source.plan(self.plan, self._now))
        self._training.begin(version, self._early_reports, self._now)

    def _by_budget(self, version: int) -> Conclusion | None:
        """Return why the run ends if the privacy budget allows no round from this version, or else None."""
        if self._affords(self.plan, version):
            return None
        message = f"round {version + 1} would exceed the privacy budget"
        return Conclusion(RunReason.PRIVACY_BUDGET_SPENT, message, complete=version > 0)

    def _watch_round(self) -> None:
        """Take the next step of the open round, unless the metrics of its base version or a limit end the run."""
        if self._judge(self._training.settled_evaluation(self._now, closing=False)):
            return

        ending = self._ending
        step = self._training.next_step(self._now, last=ending is not None)
        if isinstance(step, Close) and self._judge(self._training.settled_evaluation(self._now, closing=True)):
            return
        if self._unjudged is not None and not isinstance(step, GiveUp):
            return  # The total may end the run, and learners hold only the metrics of their latest evaluation.
        if ending is not None and not isinstance(step, Close):
            self._evaluate_last(ending)
        else:
            self._take_step(step)

    def _watch_closing(self) -> None:
        self._take_step(self._training.next_step(self._now, last=self._ending is not None))

    def _take_step(self, step: Step | None) -> None:
        """Close, restart or fail the round, as the training has decided. None means to keep waiting."""
        match step:
            case Close():
                self._training.commit()
                self.phase = Phase.CLOSING if self._training.closing else Phase.COMMITTING
            case BeginAgain():
                if self.plan.waits_for_work:
                    self._source.extend(self._now)
                self.phase = Phase.BETWEEN
            case GiveUp(reason, message):
                self._fail_round(reason, message)

    def _judge(self, settled_evaluation: SettledEvaluation | None) -> bool:
        """Process the final metrics of a version. Returns whether they end the federation."""
        settled_evaluation = self._unjudged = settled_evaluation or self._unjudged
        if settled_evaluation is None or self._total.waits_for(settled_evaluation.evaluation):
            return False
        self._unjudged = None
        if conclusion := self._judging.record(settled_evaluation.evaluation, settled_evaluation.enough):
            self._conclude(conclusion, settled_evaluation.evaluation.version)
        return conclusion is not None

    def _watch_evaluators(self) -> None:
        """End the run if the evaluators' new metrics say so. They wait during a commit or an evaluation."""
        if self.phase in (Phase.BETWEEN, Phase.TRAINING) and (verdict := self._judging.by_evaluators()):
            self._conclude(verdict.conclusion, verdict.version)

    def _watch_ready_learners(self) -> None:
        """End the run if it needs learners now, and the termination policy finds that too few are present."""
        awaited = self._awaited_by_work
        present: Collection[str] = self.ready
        if self.phase is Phase.GATHERING and self._summing.present:
            # Learners that take part in sums over their tables are present, although they are not ready yet.
            present = self._summing.present

        needs_learners = self.phase in _NEEDS_LEARNERS or bool(awaited)
        if not needs_learners:
            return
        if conclusion := self.termination.by_ready_learners(present, self._now, awaited):
            self._end(conclusion)

    # ---- evaluations without training

    def _evaluate(self, evaluation: CurrentEvaluation) -> None:
        self.phase = Phase.EVALUATING
        self._evaluation = evaluation

    def _return_to_rounds(self) -> None:
        self.phase = Phase.BETWEEN
        self._evaluation = None

    def _watch_evaluation(self) -> None:
        """Take the next step of the current evaluation, and do what follows once it is over."""
        assert self._evaluation is not None
        match self._evaluation.step(self.plan, self._now, self._ending):
            case Resume(metrics):
                self._return_to_rounds()
                if metrics is not None:
                    quorum = quorum_of(len(self.ready), self.plan.quorum_percent)
                    self._judge(SettledEvaluation(metrics, enough=len(metrics.reports) >= quorum))
            case Finish() as finish:
                self._finish(finish)
            case End(conclusion, published):
                self._end(conclusion, published)

    # ---- the end

    def _conclude(self, conclusion: Conclusion, version: int) -> None:
        """End the run, and publish `version`. If that is the newest version, its final evaluation comes first."""
        if version == self.version:
            self._evaluate_last(conclusion)
        else:
            self._finish(Finish(conclusion, version, self.plan.evaluators_deadline(self._now)))

    def _evaluate_last(self, conclusion: Conclusion | None) -> None:
        """Evaluate the newest version without training.

        `conclusion` says why the run ends afterwards. It is None if a parent has only requested an evaluation.
        """
        assert self.version is not None
        self._training.abandon(conclusion.message if conclusion else "the model is only evaluated")
        plan = self._source.plan(self.plan, self._now)
        final = self._evaluations.final(
            conclusion, plan, self.version, self._early_reports, self._now, returning=self._returning
        )
        self._evaluate(final)

    def _finish(self, finish: Finish) -> None:
        """End the run, after the evaluations that its result may still need."""
        assert self.version is not None
        self._training.abandon("the federation has ended")
        if evaluation := self._evaluations.before_end(finish, self.plan, self.version, self._now):
            self._evaluate(evaluation)
        else:
            self._end(finish.conclusion, finish.published)

    def _fail_round(self, reason: RunReason, message: str) -> None:
        """Handle a round that creates no version. Its source decides whether that ends the federation."""
        if self._source.failed(message):
            self._training.abandon(message)
            self.phase = Phase.BETWEEN
        else:
            self._fail(reason, message)

    def _fail(self, reason: RunReason, message: str, fault: Fault | None = None) -> None:
        self._end(Conclusion(reason, message, complete=False, fault=fault))

    def _end(self, conclusion: Conclusion, published: int | None = None) -> None:
        """End the federation, and publish the newest version unless another one is given."""
        self._training.abandon("the federation has ended")
        self.phase = Phase.ENDED
        self._evaluation = None
        version = self.version if published is None else published
        self._commands.append(
            m.End(conclusion.complete, conclusion.reason, conclusion.message, version, conclusion.fault)
        )

    @property
    def _ending(self) -> Conclusion | None:
        """Why the run must end now with its newest version; None if it continues."""
        if self._stopped:
            return Conclusion(RunReason.STOPPED, f"a user stopped the run at version {self.version}")
        return self._budget_spent or self.termination.by_time(self.started_at, self._now, self.active_seconds)

    def _why_wait(self) -> str:
        """Return the reason to give a learner for which there is no task now."""
        if self.why_idle:
            return self.why_idle
        if self.phase in (Phase.GATHERING, Phase.BETWEEN):
            return f"waiting for learners: {len(self.ready)} ready, {self.plan.min_learners} needed"
        return "waiting for the next round"
