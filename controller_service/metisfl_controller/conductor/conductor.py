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

import time
from contextlib import suppress
from dataclasses import dataclass
from typing import assert_never

from metisfl.api.pods import PodsReport
from metisfl.federation.terms import required_capabilities
from metisfl.spec import Federation
from metisfl.spec.gradient_steps import exclusion_note, planned_steps
from metisfl_controller.conductor.ending import Ending
from metisfl_controller.conductor.learners.learners import Learners
from metisfl_controller.conductor.masked_metrics import MaskedMetrics
from metisfl_controller.conductor.models import Models
from metisfl_controller.conductor.monitoring.monitoring import Monitoring
from metisfl_controller.conductor.outputs import Outputs
from metisfl_controller.conductor.privacy.spending import PrivacyAccount
from metisfl_controller.conductor.requests.round_requests import RoundRequests
from metisfl_controller.conductor.runtime import Runtime
from metisfl_controller.conductor.specs import Specs
from metisfl_controller.conductor.tables.table_work import TableWork
from metisfl_controller.configuration import Configuration
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.machine import Machine
from metisfl_controller.rounds.phases import Phase
from metisfl_controller.rounds.values.tasks import Kind
from metisfl_controller.settings import TICK_SECONDS
from metisfl_controller.state.committed import CommittedState
from metisfl_controller.state.records import StateError
from metisfl_controller.state.registry import Registry

IDLE_SECONDS = 20.0
IDLE_TICK_SECONDS = 2.0
"""The interval of ticks once a run has waited for sites for IDLE_SECONDS. It may go on waiting for weeks."""

CLOSE_SECONDS = 20.0


@dataclass(eq=False, repr=False, kw_only=True)
class Conductor:
    """Runs one federation. `assemble_conductor` builds it, and `run` drives it until it is cancelled."""

    uid: str
    specs: Specs
    runtime: Runtime
    machine: Machine
    """Decides what happens next. It does no I/O."""
    committed: CommittedState
    """Holds what is stored in the state directory."""
    registry: Registry
    """Knows the learners that have joined this controller, and their leases."""

    # These parts execute the machine's commands.
    learners: Learners
    """Admits learners, and sends them tasks."""
    models: Models
    """Turns uploads into versions."""
    monitoring: Monitoring
    """Reports on the run."""
    outputs: Outputs
    """Passes the results on."""
    ending: Ending

    # These parts do nothing unless the spec has differential privacy, a table, a parent, or masked metrics.
    privacy: PrivacyAccount
    tables: TableWork
    requests: RoundRequests
    masked_metrics: MaskedMetrics

    def __post_init__(self) -> None:
        self.runtime.events.receiver = self._handle

    # ---- rounds

    async def run(self) -> None:
        """Let time pass for the state machine until cancelled. Raises errors of background tasks, such as a full disk.

        All other events come from the learners' calls, and from the tasks that execute commands.
        """
        self.monitoring.show_model_metrics()
        last_active_at = time.monotonic()
        while True:
            has_ended = self.committed.results.outcome is not None
            self.monitoring.show_progress(self.machine, self.learners.connections, ended=has_ended)
            if not self._waits_for_sites:
                last_active_at = time.monotonic()
            is_idle = time.monotonic() - last_active_at > IDLE_SECONDS
            await self.runtime.background.watch(IDLE_TICK_SECONDS if is_idle else TICK_SECONDS)
            if self.models.uploads.failure is not None:
                raise self.models.uploads.failure
            self.learners.connections.end_expired()
            self.monitoring.long_work.watch()
            # These sums are for statistics and analyses, not for a round's updates.
            if (sums := self.tables.sums) is not None:
                self.runtime.events.put(m.Summing(frozenset(sums.rounds.present), sums.rounds.awaited))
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
        self.monitoring.monitor.observe(event)
        self.masked_metrics.observe(event)
        if (plan_changed := self.learners.attendance.observe(event)) is not None:
            self._handle(plan_changed)

        before = (self.machine.phase, self.machine.version)
        for command in self.machine.handle(event, self.runtime.clock()):
            self._execute(command)

        # Updates that have waited for a version may already fill the next one, in the same phase.
        if (self.machine.phase, self.machine.version) != before:
            self.models.validator.phase_changed()
            self.models.versions.serving.keep(self.machine.versions)

    def _execute(self, command: m.Command) -> None:
        """Execute a command. One that takes time runs in the background, and reports its result as another event."""
        start = self.runtime.background.start
        models, dispatcher = self.models, self.learners.dispatcher
        match command:
            # The steps of a round, in their order.
            case m.BeginRound(number):
                assert self.machine.started_at is not None
                start(models.versions.begin(number, self.machine.started_at))
                start(models.summation.begin())
            case m.Dispatch():
                if command.task.kind is Kind.INITIALISE:
                    start(models.volume.check_model_of(self.registry.learners[command.task.learner]))
                dispatcher.send_task(command)
            case m.Fold():
                start(models.versions.fold(command))
            case m.SumMetrics():
                self.masked_metrics.begin(command)
            case m.RecordMetrics():
                start(self._record_metrics(command))
            case m.SummationCommand():
                models.summation.execute(command)
            case m.CommitRound():
                start(self._commit(command))

            # Learners and results that a round does not need.
            case m.Wait(learner, reason):
                dispatcher.send_wait(learner, reason)
            case m.Discard(learner, task_id, reason):
                dispatcher.send_discard(learner, task_id, reason)
            case m.Drop(task, reason):
                models.validator.drop(task, reason)

            # Before, between and after the rounds.
            case m.AdoptInitialModel(task):
                start(models.initial_model.adopt_upload(task))
            case m.AdoptGivenModel(learner):
                start(models.adopt_given(self.registry.learners[learner]))
            case m.PlanAdopted():
                self._put_latest_spec_into_effect()
            case m.RecordStage(stage):
                start(self.committed.store_thread.run(lambda store: store.record_stage(stage)))
            case m.TakeModel() | m.RequestEnded():
                self.requests.execute(command)
            case m.FindEarlierResults():
                start(self.ending.find_earlier_results())
            case m.FindResult(published):
                start(self.ending.find_result(published))
            case m.End():
                start(self.ending.end(command))

            # Reports for users.
            case m.Warn():
                self.monitoring.monitor.warn(command)
            case m.VersionsMissed():
                self.monitoring.versions_missed(self.federation.spec, command)
            case _:
                assert_never(command)

    async def _commit(self, command: m.CommitRound) -> None:
        """Turn the round's sums into the next version, and report Committed or a failure to the state machine."""
        versions_in_use = self.machine.versions
        closed_at = command.closed_at or self.runtime.clock()
        failure = await self.models.summation.before_finish(command)
        if failure is None:
            self.runtime.events.put(await self.models.versions.commit(command, versions_in_use, closed_at))
        else:
            self.runtime.events.put(failure)
        # A failure of this kind, such as a masked sum that has overflowed, makes the machine repeat the round.
        is_repeated = isinstance(failure, m.SummationEvent)
        if not is_repeated:
            self.monitoring.monitor.after_round(command)
        self.outputs.delivery.notify()  # It copies committed versions to the output destination.
        await self.committed.checkpoints.take_checksums()

    async def _record_metrics(self, command: m.RecordMetrics) -> None:
        """Store the metrics of a version, and show them in the gauges and the log."""
        self.monitoring.metrics_arrived(command)
        await self.committed.results.record_metrics(command)
        self.monitoring.metrics_stored(self.federation.spec, command)

    def note_pods(self, report: PodsReport) -> None:
        self.monitoring.wait.reasons = report.reasons
        self.runtime.events.put(m.PodsReported(frozenset(report.failing), frozenset(report.held_up)))

    def _save_changes(self) -> None:
        """Begin to store what also changes between commits, such as the warnings, the members and the active time."""
        start = self.runtime.background.start
        warnings, membership = self.committed.warnings, self.committed.membership
        if warnings.has_new_entries:
            start(warnings.save())
        if membership.code.changed:
            start(membership.save_code())
        if membership.members.have_changed:
            start(membership.save_members())
        if membership.data_sizes.have_changed:
            start(membership.save_data_sizes())
        if self.monitoring.active_time.is_due:
            start(self.monitoring.active_time.save())

    def tick(self) -> None:
        """Tell the state machine that time has passed, so that it checks its deadlines."""
        self.runtime.events.put(m.Tick())

    async def settle(self) -> None:
        """Wait until all commands have been executed. A simulation calls this instead of `run`, and gets its errors."""
        await self.runtime.background.settle()

    # ---- what users ask for

    @property
    def federation(self) -> Federation:
        """The federation in effect. Changes take effect in the next round."""
        return self.specs.federation

    def pause(self, paused: bool) -> None:
        """Pause the run after the current round, or resume it."""
        self.runtime.events.put(m.Paused(paused))

    def stop(self) -> None:
        """End the federation with the newest version."""
        self.runtime.log.info("stopped by a user")
        self.runtime.events.put(m.Stopped())

    def amend(self, configuration: Configuration) -> None:
        """Apply a changed configuration.

        Changes to which learners may take part apply immediately, and so do those that relax a wait. All others apply
        from the next round on.
        """
        if self.committed.found.has_earlier_defaults:
            configuration = configuration.with_earlier_defaults()
        configuration = configuration.with_stored_defaults(self.committed.found.fixed_values)
        self.specs.configuration = configuration
        self.registry.amend(configuration.sources)
        self.runtime.background.start(self.privacy.divide(self.registry.sources))
        self.runtime.events.put(m.PlanChanged(self.specs.latest_plan()))
        self.learners.connections.end_removed()
        self.outputs.amend(configuration.federation)

    def _put_latest_spec_into_effect(self) -> None:
        latest = self.specs.configuration
        earlier_spec = self.specs.in_effect()
        # The plan also changes when a site leaves.
        if self.specs.federation is not latest.federation:
            self.runtime.log.info("the changed spec is now in effect", extra={"configuration": latest.digest})
            self.runtime.background.start(self.committed.keep_spec(latest.federation.spec))
        self.specs.federation = latest.federation

        spec = latest.federation.spec
        self.committed.checkpoints.keep_as_specified(spec)
        self.runtime.background.start(self.committed.results.find_best())
        connections = self.learners.connections
        connections.require_capabilities(required_capabilities(spec))
        connections.renew_outdated()
        if self.machine.stages.steps and not planned_steps(earlier_spec):
            connections.renew_all("learners must now be able to take gradient steps")
        if (note := exclusion_note(spec)) and not exclusion_note(earlier_spec):
            self.runtime.log.info("%s", note)

    # ---- starting and closing

    async def start(self) -> None:
        """Serve the newest version that an earlier controller committed, or prepare for the first one. Raises
        StateError."""
        if note := exclusion_note(self.federation.spec):
            self.runtime.log.info("%s", note)
        await self.models.start()
        latest = self.committed.checkpoints.latest
        await self.privacy.start(
            self.registry.sources,
            newest_version=latest.version if latest else None,
            is_group=self.federation.spec.parent is not None,
        )
        if self.tables.sums is not None:
            await self.tables.sums.start()
        await self._prepare_model()
        if self.tables.given_preparation is not None:
            reading = self.tables.given_preparation.read(self.models.initial_model.given)
            self.runtime.background.start_cancellable(reading)
        self.outputs.start(self.specs.configuration.federation)

    async def _prepare_model(self) -> None:
        """Prepare for the first version in a new run, or resume serving the newest version after a restart."""
        layout = self.committed.model_format.layout
        has_ended = self.committed.results.outcome is not None
        if layout is None and self.tables.analyses is None:
            # The kernels are compiled, and the initial model is fetched, while the learners connect.
            if self.federation.spec.kind.facts.has_rounds:
                self.runtime.background.start(self.models.compilation.compile_usual())
            if not has_ended:
                self.models.initial_model.start_fetching()
        elif layout is not None and not has_ended:
            await self.models.resume(layout)
        elif self.committed.checkpoints.latest is not None:
            with suppress(StateError, OSError, ValueError):  # After the end, the names only label the confusion matrix.
                await self.committed.checkpoints.restore_input_names()

    async def close(self) -> None:
        """Wait for pending commits, then release threads and files."""
        await self.outputs.close()
        self.models.validator.close()
        background = self.runtime.background
        background.start(self.committed.warnings.save())
        background.start(self.committed.membership.save_members())
        background.start(self.committed.membership.save_data_sizes())
        background.start(self.monitoring.active_time.save())
        await background.finish(CLOSE_SECONDS)
        await self.models.close(CLOSE_SECONDS)
        await self.committed.close()
