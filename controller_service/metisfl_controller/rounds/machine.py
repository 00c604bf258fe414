"""The state machine for rounds. It receives events with the current time, and returns commands. No I/O, no clock, no
threads.

    gathering → initialising → (between → training → committing)* → evaluating → ended

With secure aggregation, `opening` comes between training and committing.

Round r creates model version r from version r - 1. Version 0 is the initial model. Learners report the metrics of a
version when they receive it for training, and those of the last version in a separate evaluation.

This module contains the phases and their transitions. Other modules implement the phases: `gathering`, `initial_model`,
`training` with the protocol of the federation, `opening` and `final_evaluation`.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import replace

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import Learners, by_number
from metisfl_controller.rounds.bookkeeping.participation import Participant
from metisfl_controller.rounds.bookkeeping.selector import Selector
from metisfl_controller.rounds.bookkeeping.termination import Termination
from metisfl_controller.rounds.evaluation.evaluators import Evaluators
from metisfl_controller.rounds.evaluation.final import FinalEvaluation
from metisfl_controller.rounds.evaluation.judge import EvaluationJudge
from metisfl_controller.rounds.phases import Phase, Resumed
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion
from metisfl_controller.rounds.requests import Request
from metisfl_controller.rounds.start.gathering import Gathering
from metisfl_controller.rounds.start.initial_model import InitialModel
from metisfl_controller.rounds.training.choice import training_of
from metisfl_controller.rounds.training.interface import BeginAgain, Close, GiveUp, RoundStatus, SettledEvaluation
from metisfl_controller.rounds.training.masked.opening import Opening
from metisfl_controller.rounds.training.masked.training import MaskedTraining
from metisfl_controller.rounds.values.evaluation import Evaluation, EvaluationReport
from metisfl_controller.rounds.values.tasks import Kind, TaskId


class Machine:
    """The rounds of one federation."""

    def __init__(self, plan: Plan, federation: str, incarnation: int, resumed: Resumed, now: float) -> None:
        self.plan = plan
        self._next_plan: Plan | None = None
        self.phase = resumed.phase
        self.version = resumed.version
        self.started_at = resumed.started_at
        self._out: list[m.Command] = []
        self._learners = Learners(
            federation, incarnation, resumed.version, self._out.append, Selector(plan.selection, resumed.learners)
        )
        self._gathering = Gathering(self._learners, plan)
        self._initial = InitialModel(self._learners, plan.round_deadline)
        self._training = training_of(plan, self._learners, self._out.append, resumed)
        self.termination = Termination(plan, resumed.observed)
        self._judging = EvaluationJudge(self.termination, self._out.append)
        self.evaluators = Evaluators(self._learners, self._out.append, resumed.version)
        self._final: FinalEvaluation | None = None
        self._opening: Opening | None = None
        self._request = resumed.request
        """Rounds on request: the one under way."""
        if resumed.masked is not None:
            self._opening = Opening(resumed.masked, self.ready, self._out.append, now)
        elif resumed.unopened is not None and isinstance(self._training, MaskedTraining):
            self._training.repeat(resumed.unopened)
        self._returning = resumed.version is not None
        """The controller was restarted, and learners are reconnecting."""
        self._early: dict[str, EvaluationReport] = {}
        """Metrics of the current version that reconnecting learners reported before its round began."""
        self._now = now
        self.paused = False
        """No round begins, as a user wishes."""
        self._stopped = False

    @property
    def ready(self) -> Mapping[str, m.LearnerReady]:
        """The learners that are connected and can work."""
        return self._learners.ready

    @property
    def round(self) -> RoundStatus | None:
        """The current round, until it is committed or abandoned."""
        return self._training.status

    @property
    def waits_for_request(self) -> bool:
        """Rounds on request: there is nothing to do."""
        return self.plan.on_request and self.phase is Phase.BETWEEN and self._request is None

    @property
    def participants(self) -> Mapping[str, Participant]:
        """The participants of the current round."""
        return self._training.participants

    @property
    def versions(self) -> Set[int]:
        """The model versions that learners and evaluators may request."""
        newest = set() if self.version is None else {self.version}
        return newest | self._training.versions | self.evaluators.versions

    def handle(self, event: m.Event, now: float) -> list[m.Command]:
        """Process an event at time `now` (seconds, never decreasing). Returns the commands to execute."""
        self._now = now
        self._learners.selector.observe(event)
        if self.phase is not Phase.ENDED:
            self.evaluators.take(event)
            self._take(event)
            self._advance()
        commands = self._out.copy()
        self._out.clear()
        return commands

    def expects(self, task: TaskId) -> bool:
        """Whether this task's result would count if it arrived now."""
        return self._initial.expects(task) if task.kind is Kind.INITIALISE else self._training.expects(task)

    def will_expect(self, task: TaskId) -> bool:
        """Whether this task's result may count in the next round."""
        return self.phase in (Phase.BETWEEN, Phase.COMMITTING) and self._training.will_expect(task, self.version)

    def why_late(self, task: TaskId) -> str:
        """Why the result of a task that is not expected does not count."""
        return self._training.why_late(task)

    # ---- events

    def _take(self, event: m.Event) -> None:
        match event:
            case m.LearnerReady():
                self._learner_ready(event)
            case m.LearnerLost(learner):
                self._learners.ready.pop(learner, None)
                self._training.lost(learner)
                self._drop_displaced()
            case m.InitialModelVerified(task) if self.expects(task):
                self._initial.arrived()
                self.phase = Phase.COMMITTING
                self._out.append(m.AdoptInitialModel(task))
            case m.InitialModelUnusable(message):
                self._fail("InitialModelFailed", message)
            case m.UpdateVerified(task, report) if self.expects(task):
                self._training.delivered(task, report, self._now)
            case m.UpdateRejected(task, why) if self.expects(task):
                self._training.rejected(task, why)
            case m.TaskFailed(task, why):
                self._task_failed(task, why)
            case m.Evaluated():
                self._evaluated_by(event)
            case m.KeysAnnounced() | m.SecretsShared():
                self._training.exchanged(event)
            case m.SumStored(masked):
                self._opening = Opening(masked, self.ready, self._out.append, self._now)
                self.phase = Phase.OPENING
            case m.ContributorsConfirmed(task, signature) if self._opening is not None:
                self._opening.confirmed(task, signature)
            case m.SharesOpened(task, shares) if self._opening is not None:
                self._opening.answered(task, shares)
            case m.SumNotOpened(why):
                self._fail("SecureAggregationFailed", f"the sum of the masked updates could not be opened: {why}")
            case m.Committed(version):
                self.version, self._early = version, {}
                self._training.committed(version)
                self._opening = None
                self.phase = Phase.BETWEEN
            case m.AggregationFailed(message):
                self._fail_round("AggregationFailed", message)
            case m.RoundRequested(request) if self.version is not None:
                self._take_request(request)
            case m.EndRequested(complete, message):
                self._request = None
                self._end(Conclusion("ParentEnded", message, complete))
            case m.PlanChanged(plan):
                self._next_plan = plan
                self._drop_displaced()
            case m.Paused(paused):
                self.paused = paused
            case m.Stopped():
                self._stopped = True
            case _:
                pass

    def _drop_displaced(self) -> None:
        """Uses the latest plan, even during a round. Otherwise, a round would wait for learners that no longer exist
        after scaling down."""
        self._training.drop_displaced((self._next_plan or self.plan).has_place)

    def _learner_ready(self, event: m.LearnerReady) -> None:
        learner = event.learner
        self._learners.ready[learner] = event
        match self.phase:
            case Phase.INITIALISING if self._initial.returned(learner):
                pass
            case Phase.OPENING if self._opening and self._opening.appeared(learner):
                pass
            case phase if phase.has_training and self._training.appeared(learner, self._now):
                pass
            case Phase.EVALUATING if self._final and self._final.appeared(learner, self._now):
                pass
            case _:
                self._out.append(m.Wait(learner, self._why_wait()))

    def _task_failed(self, task: TaskId, why: str) -> None:
        self._initial.failed(task)
        self._training.failed(task, why)
        if self._opening is not None:
            self._opening.failed(task)
        if self._final is not None:
            self._final.failed(task)

    def _evaluated_by(self, event: m.Evaluated) -> None:
        if self.phase is Phase.BETWEEN and event.version == self.version:
            self._early[event.learner] = event.report
        self._training.reported(event.learner, event.version, event.report)
        if self._final is not None:
            self._final.reported(event.learner, event.version, event.report)

    # ---- progress

    def _advance(self) -> None:
        """Make all transitions that are possible now."""
        steps = {
            Phase.GATHERING: self._gather,
            Phase.INITIALISING: self._watch_initialisation,
            Phase.BETWEEN: self._between,
            Phase.TRAINING: self._watch_round,
            Phase.OPENING: self._watch_opening,
            Phase.EVALUATING: self._watch_final_evaluation,
        }
        before = None
        while self.phase is not before:
            before = self.phase
            if self._next_plan is not None and self.phase in (Phase.GATHERING, Phase.BETWEEN):
                self._adopt(self._next_plan)
            self._apply_evaluations()
            self._watch_ready_learners()
            step = steps.get(self.phase)
            if step:
                step()

    def _adopt(self, plan: Plan) -> None:
        """Only between rounds, so that a round is never judged by two plans."""
        self.plan, self._next_plan = plan, None
        self._gathering.plan, self._initial.deadline = plan, plan.round_deadline
        self._learners.selector.policy = plan.selection
        self.termination.adopt(plan)
        self._training.adopt(plan)
        self._out.append(m.PlanAdopted())

    def _gather(self) -> None:
        if self._stopped:
            self._fail("Stopped", "a user stopped the run before there was a model")
            return
        if not self._gathering.done(self._now):
            return
        if self.plan.initial_model_is_given:
            self.phase = Phase.INITIALISING
            self._out.append(m.AdoptGivenModel(by_number(self._learners.ready)[0]))
        elif self._initial.ask(self._now):
            self.phase = Phase.INITIALISING
        else:
            self._fail("InitialModelFailed", "no learner could provide initial weights; see the learners' logs")

    def _watch_initialisation(self) -> None:
        if self.plan.initial_model_is_given:
            return
        if self._stopped or not self._initial.under_way(self._now):
            self.phase = Phase.GATHERING

    def _take_request(self, request: Request) -> None:
        """Also in the middle of another one's round. What is being committed is waited for."""
        self._request = request
        if self.phase in (Phase.TRAINING, Phase.OPENING, Phase.EVALUATING):
            self._training.abandon("another model has been given")
            self._final = self._opening = None
            self.phase = Phase.BETWEEN

    def _begin_request(self) -> bool:
        """Rounds on request: take the next step that leads to a round; says whether that can begin."""
        assert self.version is not None
        request = self._request
        if request is None:
            return False
        if request.base_version is None:
            self._request = replace(request, base_version=self.version + 1)
            self.phase = Phase.COMMITTING
            self._out.append(m.TakeModel(self._request))
        elif request.base_version < self.version:
            self._end_request()
        elif self._now >= request.deadline_at:
            self._end_request(f"{self._why_wait()} at the deadline")
        elif not request.train:
            # The evaluation ends the request, not the federation, so it needs no conclusion.
            self._evaluate_last(Conclusion("", ""))
        else:
            self._training.adopt(request.plan(self.plan, self._now))
            return True
        return False

    def _end_request(self, failure: str = "") -> None:
        assert self._request is not None
        self._out.append(m.RequestEnded(self._request, failure))
        self._request = None
        self.phase = Phase.BETWEEN

    def _between(self) -> None:
        assert self.version is not None
        if self.plan.on_request and not self._begin_request():
            return
        ending = self.termination.by_rounds(self.version) or self._ending
        if ending is not None:
            self._evaluate_last(ending)
        elif self.paused:
            return
        elif self._gathering.done(self._now) if self._returning else self._gathering.enough:
            self._returning = False
            self.started_at = self._now if self.started_at is None else self.started_at
            self.phase = Phase.TRAINING
            self._training.begin(self.version, self._early, self._now)

    def _watch_round(self) -> None:
        if self._judge(self._training.settled_evaluation(self._now, closing=False)):
            return
        ending = self._ending
        match self._training.next_step(self._now, last=ending is not None):
            case Close():
                if not self._judge(self._training.settled_evaluation(self._now, closing=True)):
                    self.phase = Phase.COMMITTING
                    self._training.commit()
            case _ if ending is not None:
                self._evaluate_last(ending)
            case BeginAgain():
                self.phase = Phase.BETWEEN
            case GiveUp(reason, message):
                self._fail_round(reason, message)

    def _watch_opening(self) -> None:
        assert self._opening is not None
        if commit := self._opening.next_step(self._now):
            self.phase = Phase.COMMITTING
            self._out.append(commit)
        elif self._opening.why_not:
            self._begin_again(self._opening.why_not)

    def _begin_again(self, why: str) -> None:
        """The round's sum could not be opened: repeat the round with new keys."""
        assert self._opening is not None
        assert isinstance(self._training, MaskedTraining)
        commit, self._opening = self._opening.masked.commit, None
        message = f"round {commit.number}: the sum of the masked updates could not be opened: {why}"
        if commit.attempts >= self.plan.max_attempts:
            self._fail_round("SecureAggregationFailed", message)
        else:
            self._out.append(m.LogWarning(f"{message}; the round begins again with the same contributors"))
            self._training.repeat(commit)
            self.phase = Phase.BETWEEN

    def _judge(self, settled_evaluation: SettledEvaluation | None) -> bool:
        """Process the final metrics of a version. Returns whether they end the federation."""
        if settled_evaluation is None:
            return False
        if conclusion := self._judging.record(settled_evaluation.evaluation, settled_evaluation.enough):
            self._conclude(conclusion, settled_evaluation.evaluation.version)
        return conclusion is not None

    def _apply_evaluations(self) -> None:
        """The evaluators' metrics can end the federation, but not while a version is being committed."""
        if self.phase not in (Phase.BETWEEN, Phase.TRAINING, Phase.EVALUATING):
            return
        for observed in self.evaluators.conclusive():
            conclusion = self.termination.observe(observed)
            if conclusion is not None and self._final is not None:
                self._final.conclusion = conclusion
            elif conclusion is not None:
                self._conclude(conclusion, observed.version)

    def _watch_ready_learners(self) -> None:
        watched = self.phase in (Phase.GATHERING, Phase.INITIALISING, Phase.BETWEEN, Phase.TRAINING)
        if watched and (conclusion := self.termination.by_ready_learners(self.ready, self._now)):
            self._end(conclusion)

    # ---- the end

    def _conclude(self, conclusion: Conclusion, version: int) -> None:
        """End with this version. If its metrics are incomplete, it is evaluated first."""
        if version == self.version:
            self._evaluate_last(conclusion)
        else:
            self._end(conclusion, version)

    def _evaluate_last(self, conclusion: Conclusion) -> None:
        assert self.version is not None
        self._training.abandon(conclusion.message)
        self.phase = Phase.EVALUATING
        missing = None if self._judging.knows(self.version) else Evaluation(self.version, dict(self._early))
        plan = self._request.plan(self.plan, self._now) if self._request else self.plan
        self._final = FinalEvaluation.begin(
            conclusion, plan, missing, self._learners, self.evaluators, self.version, self._now, self._returning
        )

    def _watch_final_evaluation(self) -> None:
        assert self._final is not None
        if not self._final.done(self._now):
            return
        part = self._final.learners_part
        if part is not None and (conclusion := self._judging.record(part.evaluation, conclusive=True)):
            self._final.conclusion = conclusion
        if self._request is None:
            self._end(self._final.full_conclusion(self.termination.remark))
        else:
            self._final = None
            self._end_request()

    def _fail_round(self, reason: str, message: str) -> None:
        """No version comes of the round. One that was requested is the aggregator's to repeat."""
        if self._request is None:
            self._fail(reason, message)
        else:
            self._training.abandon(message)
            self._end_request(message)

    def _fail(self, reason: str, message: str) -> None:
        self._end(Conclusion(reason, message, complete=False))

    def _end(self, conclusion: Conclusion, published: int | None = None) -> None:
        """Publish the newest version, unless another one is given."""
        self._training.abandon("the federation has ended")
        self.phase = Phase.ENDED
        version = self.version if published is None else published
        self._out.append(m.End(conclusion.complete, conclusion.reason, conclusion.message, version))

    @property
    def _ending(self) -> Conclusion | None:
        """Why the run is to end with what it has, if it is."""
        if self._stopped:
            return Conclusion("Stopped", f"a user stopped the run at version {self.version}")
        return self.termination.by_time(self.started_at, self._now)

    def _why_wait(self) -> str:
        if self.waits_for_request:
            return "waiting for the next model from the aggregator's parent"
        if self.phase in (Phase.GATHERING, Phase.BETWEEN):
            return f"waiting for learners: {len(self.ready)} ready, {self.plan.min_learners} needed"
        return "waiting for the next round"
