"""Passes events to the state machine, and executes its commands.

The machine decides without I/O, so something must connect it to learners, kernels and the disk. All of that runs on one
event loop, which is why no state here needs a lock. In return, nothing may block the loop: arithmetic goes to the
engine's thread, and writes go to the store's. Each thread works in order, so the folds of a round precede its commit.
Events go through a queue, because a command can cause an event while the machine's other commands are still pending.
A failed background task ends the process, since a restart from the last version is safer than a half-executed command.

A synchronous round takes these steps. Each event goes through `_handle`, and each command through `_execute`.

1. The machine commands BeginRound, which resets the sums, and a Dispatch for each participant, which sends its task.
2. A learner downloads the newest version, reports its metrics (`evaluated`), trains, and uploads its update.
3. The validator checks the whole upload first, because a sum cannot be undone, and reports UpdateVerified. The machine
   commands Fold, which adds it to the sums at once, so that memory does not grow with the number of learners.
4. When enough updates have arrived, or a Tick finds that the deadline has passed, the machine commands CommitRound.
5. `_commit` stores the new version, and only then reports Committed, so that no learner trains on a version that a
   crash could lose. The machine then begins the next round, or ends the run.
"""

import asyncio
import time
from contextlib import suppress
from dataclasses import dataclass, field
from typing import assert_never

from metisfl.api.documents import LearnerState
from metisfl.api.pods import PodsReport
from metisfl.federation.terms import required_capabilities
from metisfl.logs import ContextLogger
from metisfl.spec import Federation
from metisfl.spec.gradient_steps import exclusion_note, planned_steps
from metisfl_controller.clock import Clock
from metisfl_controller.conductor.background import Background
from metisfl_controller.conductor.compilation import Compilation
from metisfl_controller.conductor.ending import Ending
from metisfl_controller.conductor.event_queue import EventQueue
from metisfl_controller.conductor.handover import Handover
from metisfl_controller.conductor.initial_model import InitialModelAdoption
from metisfl_controller.conductor.learners.code_check import CodeCheck
from metisfl_controller.conductor.learners.connections import Connections
from metisfl_controller.conductor.learners.dispatcher import Dispatcher
from metisfl_controller.conductor.learners.source_check import SourceCheck
from metisfl_controller.conductor.masked_metrics import MaskedMetrics
from metisfl_controller.conductor.monitoring.active_time import ActiveTime
from metisfl_controller.conductor.monitoring.gauges import update_gauges, update_learner_metrics, update_model_metrics
from metisfl_controller.conductor.monitoring.long_work import LongWork
from metisfl_controller.conductor.monitoring.monitor import Monitor
from metisfl_controller.conductor.monitoring.wait import Wait
from metisfl_controller.conductor.privacy.spending import PrivacyAccount
from metisfl_controller.conductor.requests.round_requests import RoundRequests
from metisfl_controller.conductor.specs import Specs
from metisfl_controller.conductor.summation.base import Summation
from metisfl_controller.conductor.tables.table_work import TableWork
from metisfl_controller.conductor.versions.upload_validation import UploadValidator
from metisfl_controller.conductor.versions.versions import Versions
from metisfl_controller.conductor.volume import VolumeCheck
from metisfl_controller.configuration import Configuration
from metisfl_controller.metrics import ControllerMetrics
from metisfl_controller.output.delivery import Delivery
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.phases import Phase
from metisfl_controller.rounds.values.names import group_of
from metisfl_controller.rounds.values.tasks import Kind
from metisfl_controller.settings import TICK_SECONDS
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.records import StateError
from metisfl_controller.state.registry import Learner, Registry
from metisfl_controller.tracking.trackers import Trackers
from metisfl_controller.transfers.frozen import FrozenUploads
from metisfl_controller.transfers.uploads import Uploads

IDLE_SECONDS = 20.0
IDLE_TICK_SECONDS = 2.0
"""The interval of ticks once a run has waited for sites for IDLE_SECONDS. It may go on waiting for weeks."""

CLOSE_SECONDS = 20.0


@dataclass(eq=False, repr=False, kw_only=True)
class Conductor:
    """Runs one federation. `assemble_conductor` builds it, and `run` drives it until it is cancelled."""

    events: EventQueue
    machine: Machine
    """Decides what happens next. It does no I/O."""
    dispatcher: Dispatcher
    """Sends tasks to learners."""
    validator: UploadValidator
    """Checks complete uploads, and reports them as events."""
    versions: Versions
    """Adds up the updates of a round, and commits the result as a version."""
    summation: Summation
    """Takes the additional steps that masks, encryption or noise need."""
    committed: CommittedState
    """Holds what is stored in the state directory."""
    initial_model: InitialModelAdoption
    volume: VolumeCheck
    ending: Ending

    # The learners and their transfers.
    registry: Registry
    connections: Connections
    code_check: CodeCheck
    source_check: SourceCheck
    uploads: Uploads
    frozen: FrozenUploads

    # These parts do nothing unless the spec has differential privacy, a table, a parent, or masked metrics.
    privacy: PrivacyAccount
    tables: TableWork
    requests: RoundRequests
    masked_metrics: MaskedMetrics

    # These parts report on the run, and pass its results on.
    monitor: Monitor
    long_work: LongWork
    wait: Wait = field(default_factory=Wait)
    active_time: ActiveTime
    trackers: Trackers
    delivery: Delivery
    handover: Handover
    metrics: ControllerMetrics

    uid: str
    specs: Specs
    compilation: Compilation
    resumed_sum: m.SummationEvent | None
    """The last step that an earlier controller took with the sum of an uncommitted round, such as storing it."""
    background: Background
    clock: Clock
    log: ContextLogger

    def __post_init__(self) -> None:
        self.events.receiver = self._handle

    # ---- rounds

    async def run(self) -> None:
        """Let time pass for the state machine until cancelled. Raises errors of background tasks, such as a full disk.

        All other events come from the learners' calls, and from the tasks that execute commands.
        """
        update_model_metrics(self.metrics, self.committed)
        last_active_at = time.monotonic()
        while True:
            update_gauges(self.metrics, self.machine, self.connections, ended=self.committed.outcome is not None)
            awaited = self.machine.awaited
            self.wait.update(self.clock(), is_waiting=bool(awaited), has_round=self.machine.round is not None)
            self.metrics.awaited_learners(awaited, self.wait.seconds(self.clock()))
            if not self._waits_for_sites:
                last_active_at = time.monotonic()
            is_idle = time.monotonic() - last_active_at > IDLE_SECONDS
            await self.background.watch(IDLE_TICK_SECONDS if is_idle else TICK_SECONDS)
            if self.uploads.failure is not None:
                raise self.uploads.failure
            self.connections.end_expired()
            self.long_work.watch()
            # These sums are for statistics and analyses, not for a round's updates.
            if (sums := self.tables.sums) is not None:
                self.events.put(m.Summing(frozenset(sums.rounds.present), sums.rounds.awaited))
            self.tick()
            self._save_changes()

    @property
    def _waits_for_sites(self) -> bool:
        """Whether too few sites have joined for the run to begin, or it needs a site that is away."""
        plan = self.machine.plan
        if (
            self.machine.phase is Phase.GATHERING
            and plan.external_groups
            and len(self.registry.present()) < plan.min_learners
        ):
            return True
        return bool(self.machine.awaited)

    def _handle(self, event: m.Event) -> None:
        """Pass an event to the state machine, and execute the commands with which it answers."""
        self.monitor.observe(event)
        self.masked_metrics.observe(event)
        if isinstance(event, m.LearnerReady | m.LearnerLost) and self.machine.phase is not Phase.ENDED:
            self._note_member(event)
        elif isinstance(event, m.Committed) and event.version == 0 and self._invited:
            self._handle(m.PlanChanged(self.specs.latest_plan(self.committed)))

        before = (self.machine.phase, self.machine.version)
        for command in self.machine.handle(event, self.clock()):
            self._execute(command)

        # Updates that have waited for a version may already fill the next one, in the same phase.
        if (self.machine.phase, self.machine.version) != before:
            self.validator.phase_changed()
            self.versions.serving.keep(self.machine.versions)

    def _execute(self, command: m.Command) -> None:
        """Execute a command. One that takes time runs in the background, and reports its result as another event."""
        match command:
            # The steps of a round, in their order.
            case m.BeginRound(number):
                assert self.machine.started_at is not None
                self.background.start(self.versions.begin(number, self.machine.started_at))
                self.background.start(self.summation.begin())
            case m.Dispatch():
                if command.task.kind is Kind.INITIALISE:
                    self.background.start(self.volume.check_model_of(self.registry.learners[command.task.learner]))
                self.dispatcher.send_task(command)
            case m.Fold():
                self.background.start(self.versions.fold(command))
            case m.SumMetrics():
                self.masked_metrics.begin(command)
            case m.RecordMetrics():
                self.background.start(self._record_metrics(command))
            case m.SummationCommand():
                self.summation.execute(command)
            case m.CommitRound():
                self.background.start(self._commit(command))

            # Learners and results that a round does not need.
            case m.Wait(learner, reason):
                self.dispatcher.send_wait(learner, reason)
            case m.Discard(learner, task_id, reason):
                self.dispatcher.send_discard(learner, task_id, reason)
            case m.Drop(task, reason):
                self.validator.drop(task, reason)

            # Before, between and after the rounds.
            case m.AdoptInitialModel(task):
                self.background.start(self.initial_model.adopt_upload(task))
            case m.AdoptGivenModel(learner):
                self.background.start(self._adopt_given(self.registry.learners[learner]))
            case m.PlanAdopted():
                self._put_latest_spec_into_effect()
            case m.RecordStage(stage):
                self.background.start(self.committed.in_store(lambda: self.committed.store.record_stage(stage)))
            case m.TakeModel() | m.RequestEnded():
                self.requests.execute(command)
            case m.FindEarlierResults():
                self.background.start(self.ending.find_earlier_results())
            case m.FindResult(published):
                self.background.start(self.ending.find_result(published))
            case m.End():
                self.background.start(self.ending.end(command))

            # Reports for users.
            case m.Warn():
                self.monitor.warn(command)
            case m.VersionsMissed():
                self._report_missed_versions(command)
            case _:
                assert_never(command)

    async def _adopt_given(self, learner: Learner) -> None:
        await self.volume.check_model_of(learner)
        await self.initial_model.adopt_given(learner)

    async def _commit(self, command: m.CommitRound) -> None:
        """Turn the round's sums into the next version, and report Committed or a failure to the state machine."""
        versions_in_use = self.machine.versions
        closed_at = command.closed_at or self.clock()
        failure = await self.summation.before_finish(command)
        if failure is None:
            self.events.put(await self.versions.commit(command, versions_in_use, closed_at))
        else:
            self.events.put(failure)
        # A failure of this kind, such as a masked sum that has overflowed, makes the machine repeat the round.
        is_repeated = isinstance(failure, m.SummationEvent)
        if not is_repeated:
            self.monitor.after_round(command)
        self.delivery.notify()  # It copies committed versions to the output destination.

    async def _record_metrics(self, command: m.RecordMetrics) -> None:
        """Store the metrics of a version, and show them in the gauges and the log."""
        self.monitor.evaluated(command)
        update_learner_metrics(self.metrics, command.reports)
        await self.committed.record_metrics(command)
        if criterion := self.federation.spec.evaluation.best:
            self.committed.check_best_metric(command, criterion)
        update_model_metrics(self.metrics, self.committed)
        rounded_means = {name: round(mean.value, 6) for name, mean in command.means.items()}
        self.log.info("evaluated", extra={"version": command.version, "by": command.source, **rounded_means})

    def _report_missed_versions(self, missed: m.VersionsMissed) -> None:
        span = f"version {missed.first}" if missed.first == missed.last else f"versions {missed.first} to {missed.last}"
        self.log.warning(
            "evaluator was busy or not connected: it skips %s", span, extra={"evaluator": missed.evaluator}
        )
        self.monitor.versions_missed(self.federation.spec, missed)
        self.metrics.evaluations_missed.inc(missed.last - missed.first + 1)

    def _note_member(self, event: m.LearnerReady | m.LearnerLost) -> None:
        """Record that a learner has come or gone. The plan changes when an invited site joins, and when a site leaves
        for good or joins again."""
        members = self.committed.members
        had_left = members.get(event.learner).has_left
        is_new = event.learner not in members.known
        was_invited = is_new and group_of(event.learner) in self._invited
        learner = self.registry.learners.get(event.learner)
        if was_invited and learner is not None and learner.departure == LearnerState.REFUSED:
            return  # It stays invited. As a member, it would count for the quorum, and the others would wait for it.
        self.monitor.note_member(event)
        if was_invited or members.get(event.learner).has_left != had_left:
            # The machine needs this before the event.
            self._handle(m.PlanChanged(self.specs.latest_plan(self.committed)))

    @property
    def _invited(self) -> frozenset[str]:
        # The plan of a simulation has no external groups, whatever its spec says.
        return self.specs.invited(self.committed) if self.machine.plan.external_groups else frozenset()

    def note_return(self, learner: str) -> None:
        """Count on a site again that joins after it has left or declined. In analyses, it never reports to be ready."""
        members = self.committed.members
        if members.get(learner).has_left and self.machine.phase is not Phase.ENDED:
            members.put(learner, members.get(learner)._replace(has_left=False, has_declined=False))
            self.events.put(m.PlanChanged(self.specs.latest_plan(self.committed)))

    def note_pods(self, report: PodsReport) -> None:
        self.wait.reasons = report.reasons
        self.events.put(m.PodsReported(frozenset(report.failing), frozenset(report.held_up)))

    def _save_changes(self) -> None:
        """Begin to store what also changes between commits, such as the warnings, the members and the active time."""
        if self.committed.warnings.has_new_entries:
            self.background.start(self.committed.save_warnings())
        if self.committed.code.changed:
            self.background.start(self.committed.save_code())
        if self.committed.members.have_changed:
            self.background.start(self.committed.save_members())
        if self.committed.data_sizes.have_changed:
            self.background.start(self.committed.save_data_sizes())
        if self.active_time.is_due:
            self.background.start(self.active_time.save())

    def tick(self) -> None:
        """Tell the state machine that time has passed, so that it checks its deadlines."""
        self.events.put(m.Tick())

    async def settle(self) -> None:
        """Wait until all commands have been executed. A simulation calls this instead of `run`, and gets its errors."""
        await self.background.settle()

    # ---- what users ask for

    @property
    def federation(self) -> Federation:
        """The federation in effect. Changes take effect in the next round."""
        return self.specs.federation

    def pause(self, paused: bool) -> None:
        """Pause the run after the current round, or resume it."""
        self.events.put(m.Paused(paused))

    def stop(self) -> None:
        """End the federation with the newest version."""
        self.log.info("stopped by a user")
        self.events.put(m.Stopped())

    def amend(self, configuration: Configuration) -> None:
        """Apply a changed configuration.

        Changes to which learners may take part apply immediately, and so do those that relax a wait. All others apply
        from the next round on.
        """
        if self.committed.store.has_earlier_defaults:
            configuration = configuration.with_earlier_defaults()
        configuration = configuration.with_stored_defaults(self.committed.store.fixed_values)
        self.specs.configuration = configuration
        self.registry.amend(configuration.sources)
        self.background.start(self.privacy.divide(self.registry.sources))
        self.events.put(m.PlanChanged(self.specs.latest_plan(self.committed)))
        self.connections.end_removed()
        self.trackers.amend(configuration.federation)
        self.delivery.notify()

    def _put_latest_spec_into_effect(self) -> None:
        latest = self.specs.configuration
        earlier_spec = self.specs.in_effect()
        # The plan also changes when a site leaves.
        if self.specs.federation is not latest.federation:
            self.log.info("the changed spec is now in effect", extra={"configuration": latest.digest})
            self.background.start(self.committed.keep_spec(latest.federation.spec))
        self.specs.federation = latest.federation

        spec = latest.federation.spec
        self.committed.store.keep_versions = spec.controller.keep_versions
        self.committed.store.best_by = spec.best
        self.background.start(self.committed.find_best())
        self.connections.require_capabilities(required_capabilities(spec))
        self.connections.renew_outdated()
        if self.machine.stages.steps and not planned_steps(earlier_spec):
            self.connections.renew_all("learners must now be able to take gradient steps")
        if (note := exclusion_note(spec)) and not exclusion_note(earlier_spec):
            self.log.info("%s", note)

    # ---- starting and closing

    async def start(self) -> None:
        """Serve the newest version that an earlier controller committed, or prepare for the first one. Raises
        StateError."""
        if note := exclusion_note(self.federation.spec):
            self.log.info("%s", note)
        await self.volume.start()
        await self.compilation.wait_for_engine()
        await self.privacy.start(self.registry.sources, is_group=self.federation.spec.parent is not None)
        if self.tables.sums is not None:
            await self.tables.sums.start()
        await self._prepare_model()
        if self.tables.given_preparation is not None:
            self.background.start_cancellable(self.tables.given_preparation.read(self.initial_model.given))
        self.delivery.start()
        self.trackers.amend(self.specs.configuration.federation)

    async def _prepare_model(self) -> None:
        """Prepare for the first version in a new run, or resume serving the newest version after a restart."""
        layout = self.committed.layout
        has_ended = self.committed.outcome is not None
        if layout is None and self.tables.analyses is None:
            # The kernels are compiled, and the initial model is fetched, while the learners connect.
            if self.federation.spec.kind.facts.has_rounds:
                self.background.start(self.compilation.compile_usual())
            if not has_ended:
                self.initial_model.start_fetching()
        elif layout is not None and not has_ended:
            await self.compilation.compile_for(layout)
            await self.versions.resume()
            if self.resumed_sum is not None:
                await self.summation.resume(self.resumed_sum)
        elif self.committed.latest is not None:
            with suppress(StateError, OSError, ValueError):  # After the end, the names only label the confusion matrix.
                await self.committed.restore_input_names()

    async def close(self) -> None:
        """Wait for pending commits, then release threads and files."""
        self.handover.close()
        await asyncio.gather(self.delivery.close(), self.trackers.close())
        self.validator.close()
        self.background.start(self.committed.save_warnings())
        self.background.start(self.committed.save_members())
        self.background.start(self.committed.save_data_sizes())
        self.background.start(self.active_time.save())
        await self.background.finish(CLOSE_SECONDS)
        if self.versions.update_writer is not None:
            await self.versions.update_writer.close(CLOSE_SECONDS)
        self.versions.engine.close()
        self.uploads.close()
        self.frozen.drop()
        await self.committed.close()
