"""Creates model versions from verified uploads: executes the state machine's commands to begin, fold and commit.

Each command runs as a task. Tasks take turns in the order in which they were created, and so does the engine. So all
folds of a round come after its beginning and before its commit.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, MutableMapping, Set
from dataclasses import dataclass, field, replace
from typing import Any, BinaryIO

from metisfl.api.warnings import WarningReason
from metisfl.logs import ContextLogger
from metisfl.tables.preparation import change_of
from metisfl.wire.codecs import CodecError, Encoding
from metisfl.wire.layout import Buffer, Layout, LayoutError
from metisfl.wire.model_files import ModelOrigin, origin_in, preparation_in
from metisfl.wire.tensor_files import read_header
from metisfl.wire.unsent import UnsentTensors
from metisfl_controller.aggregation.engine import Engine
from metisfl_controller.aggregation.kept_by_rule import state_view
from metisfl_controller.aggregation.mapped import is_mapped
from metisfl_controller.aggregation.memory import is_large
from metisfl_controller.aggregation.rule import Rule, Staged
from metisfl_controller.aggregation.rules.custom import Custom
from metisfl_controller.clock import Clock
from metisfl_controller.conductor.versions.fold_order import ArrivalOrder, FoldOrder
from metisfl_controller.conductor.versions.serving import Serving
from metisfl_controller.conductor.versions.update_writer import UpdateWriter
from metisfl_controller.metrics import ControllerMetrics
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport
from metisfl_controller.state.given_model import read_given_model
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.membership import Membership
from metisfl_controller.state.parts.model_format import ModelFormat
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.records import RoundRecord, StateError, StoredVersion, TaskWeight
from metisfl_controller.state.rule_states import StoredState
from metisfl_controller.state.store import Store
from metisfl_controller.state.warnings import WarningList
from metisfl_controller.transfers.admission import Use
from metisfl_controller.transfers.downloads import GlobalModel
from metisfl_controller.transfers.uploads import Upload, Uploads


@dataclass(eq=False)
class Versions:
    """Creates and commits versions. `accepted` has the reports of accepted updates that are not in a committed version
    yet."""

    engine: Engine
    uploads: Uploads
    accepted: MutableMapping[TaskId, TrainingReport]
    model_format: ModelFormat
    checkpoints: Checkpoints
    membership: Membership
    store_thread: StoreThread
    warnings: WarningList
    serving: Serving
    metrics: ControllerMetrics
    clock: Clock
    log: ContextLogger
    rule_of: Callable[[Encoding], Rule]
    """Creates the rule once the encoding of uploads is known."""
    order_of: Callable[[Rule], FoldOrder]
    update_writer: UpdateWriter | None
    """The writer of updates, if they are stored after they were folded."""
    compile_for: Callable[[Layout], Awaitable[None]]
    """Prepares the kernels for models with this layout."""
    _turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    _rule: Rule | None = None
    _order: FoldOrder | None = None
    _round: int = 0
    _task_weights: dict[str, TaskWeight] = field(default_factory=dict)
    """The weights of the round's updates, if they do not follow from the learners' reports."""
    _federation_started_at: float = 0.0
    _bytes_at_begin: tuple[int, int] = (0, 0)

    @property
    def frees_on_arrival(self) -> bool:
        """Whether an update is folded and its slot is freed without waiting for other updates or for the disk."""
        return isinstance(self._order, ArrivalOrder) and self.update_writer is None

    def rule_state(self) -> Mapping[str, Any]:
        """Return a read-only view of the state that a user's rule has left with the newest version."""
        return state_view(self._rule.state()) if isinstance(self._rule, Custom) else state_view({})

    async def adopt(self, task: TaskId) -> m.Committed | m.AggregationFailed:
        """Commit an upload as version 0. Its layout becomes that of the federation."""
        upload = self.uploads.of(task)
        layout = upload.sections.model.layout
        model = self.uploads.keep(upload)
        try:
            self.model_format.take_layout(layout, upload.unsent)
            await self._commit_initial(layout, model, upload.unsent, ModelOrigin.UNTRAINED, task.learner)
        except (CodecError, LayoutError) as error:
            return m.AggregationFailed(f"the initial model: {error}")
        del self.accepted[task]
        return m.Committed(0)

    async def adopt_given(
        self, files: list[BinaryIO], layout: Layout, unsent: UnsentTensors, ties: Mapping[str, str]
    ) -> m.Committed | m.InitialModelUnusable:
        """Commit safetensors files as version 0, with the layout of a learner's model: see `read_given_model`."""
        try:
            self.model_format.take_layout(layout, unsent)
            model, unsent, skipped_tensors, file_input_names = await self.store_thread.run(
                lambda store: read_given_model(files, layout, unsent, ties, self.model_format.allocate, store.frozen)
            )

            if differences := file_input_names.difference(self.model_format.input_names):
                raise ValueError(f"the learners have other input names than the file: {'; '.join(differences)}")
            self.model_format.take_input_names(file_input_names.extended_by(self.model_format.input_names))

            metadata = read_header(files[0]).metadata or {}
            file_preparation = preparation_in(metadata)
            if file_preparation and self.checkpoints.preparation:
                change = change_of(file_preparation, self.checkpoints.preparation)
                if change:
                    self.warnings.add(WarningReason.SCALING_CHANGED, f"spec.initialModel {change}")
            if skipped_tensors:
                self.warnings.add(WarningReason.TENSORS_SKIPPED, f"skipped in spec.initialModel: {skipped_tensors}")

            # Reading the file may have changed what is known about the unsent tensors.
            self.model_format.take_layout(layout, unsent)
            await self._commit_initial(layout, model, unsent, origin_in(metadata) or ModelOrigin.GIVEN)
        except ValueError as error:  # also CodecError and LayoutError
            return m.InitialModelUnusable(f"the initial model does not fit the learners' model: {error}")
        return m.Committed(0)

    async def _commit_initial(
        self, layout: Layout, model: Buffer, unsent: UnsentTensors, origin: str, learner: str = ""
    ) -> None:
        """Compile the kernels, commit version 0, and serve it. Raises CodecError and LayoutError."""
        await self.compile_for(layout)
        rule = await self._make_rule()
        version = await self.serving.encode(0, model, rule.control())
        await self.checkpoints.commit_initial(layout, model, unsent, origin)
        self.serving.begin(version, keep_base=rule.needs_base)
        self.log.info("initial model committed", extra={"learner": learner, "parameters": layout.parameters})

    async def take(self, number: int, model: Buffer, keep: Set[int]) -> m.Committed | m.AggregationFailed:
        """Commit a model from the aggregator as the next version, in a round without learners.

        `keep` are the earlier versions whose files are still needed.
        """
        rule = self._rule
        started_at = self.clock()
        assert self.model_format.layout is not None
        assert rule is not None
        layout = self.model_format.layout

        # Updates that an abandoned round had accepted are not in any version.
        self.accepted.clear()
        try:
            version = await self.serving.encode(number, model, rule.control(), given=True)
        except CodecError as error:
            return m.AggregationFailed(f"the given model: {error}")

        stored = await self.store_thread.run(
            lambda store: store.write_model(number, layout, model, self.model_format.input_names)
        )
        record = RoundRecord(
            number=number,
            version=number,
            started_at=started_at,
            ended_at=self.clock(),
            attempts=1,
            train_seconds=0.0,
            aggregate_seconds=0.0,
            commit_seconds=0.0,
            bytes_received=0,
            bytes_sent=0,
            contributed={},
        )
        await self.checkpoints.commit_round(stored, record, None, keep)
        self.serving.begin(version, keep_base=rule.needs_base)
        return m.Committed(number)

    async def resume(self) -> None:
        """Serve the newest version that an earlier controller committed, in a run that has not ended. Raises
        StateError."""
        stored = self.checkpoints.latest
        if stored is None:
            return
        rule = await self._make_rule()
        state = await self.checkpoints.read_rule_state()
        try:
            if state:
                await self.engine.run(lambda: rule.restore(state))
            version = await self.serving.encode(stored.version, await self.checkpoints.read_latest(), rule.control())
            await self.checkpoints.restore_input_names()
        except (OSError, ValueError) as error:
            raise StateError(f"cannot continue from version {stored.version}: {error}") from error
        self.serving.begin(version, keep_base=rule.needs_base)
        self.log.info("resumed at model version %d", stored.version)

    async def _make_rule(self) -> Rule:
        """Create and keep the aggregation rule and its fold order, and return the rule."""
        assert self.model_format.layout is not None
        encoding = self.model_format.transport.upload(self.model_format.layout)
        # In the engine's thread, because the rule's memory may be in files on a slow file system.
        self._rule = rule = await self.engine.run(lambda: self.rule_of(encoding))
        self._order = self.order_of(rule)
        return rule

    async def begin(self, number: int, started_at: float) -> None:
        """Begin a round with empty sums. `started_at` is when the first round of the federation began."""
        assert self._rule is not None
        self.abandon()
        self._round = number
        self._federation_started_at = started_at
        self._task_weights = {}
        self._bytes_at_begin = (self.metrics.bytes_sent, self.metrics.bytes_received)
        self.log.info("round begins", extra={"round": number})

        async with self._turn:
            # A rule may then delete what it has kept for the version before, and reuse the newest one's memory.
            await self.store_thread.wait_for_background()
            beginning = self.engine.begin(self._rule, self.serving.base)
        await self.store_thread.run(lambda store: store.record_start(started_at))
        await beginning

    async def fold(self, fold: m.Fold) -> None:
        """Pass an upload to the rule and free its slot. It may have to wait for other uploads."""
        assert self._order is not None
        self._order.arrived(fold)
        if self.membership.weights.weighing.is_asynchronous:
            self._task_weights[str(fold.task)] = TaskWeight(fold.weight, fold.scale)

        async with self._turn:
            running_folds = [await self._queue(due) for due in self._order.due()]
        if self._order.holds(fold):
            self.uploads.of(fold.task).slot.set_use(Use.PARKED)
        # Usually there is one fold, for which `gather` would cost another turn of the event loop.
        await (running_folds[0] if len(running_folds) == 1 else asyncio.gather(*running_folds))

    async def _queue(self, fold: m.Fold) -> asyncio.Future[None]:
        """Pass an upload to the engine. The returned future is done when it has been added and its slot is free."""
        upload = self.uploads.of(fold.task)
        folded = self.engine.fold(await self._staged(fold))
        folded.add_done_callback(lambda _: self._release_upload(upload))
        return folded

    def _release_upload(self, upload: Upload) -> None:
        """Free the slot of an upload that has been added to the sums, or pass it on to be stored."""
        if self.update_writer is None:
            self.uploads.drop(upload)
        elif self.uploads.hand_over(upload):
            self.update_writer.take(upload)

    async def _staged(self, fold: m.Fold) -> Staged:
        """Wait until an upload is stored, and return it in the form that the rule expects.

        Its memory is not reused until the upload is dropped.
        """
        upload = self.uploads.of(fold.task)
        slot = upload.slot
        slot.set_use(Use.IN_USE)
        await slot.settled()
        report = self.accepted.get(fold.task) or TrainingReport()
        return Staged(
            content=slot.buffer,
            weight=fold.weight,
            learner=fold.task.learner,
            steps=fold.steps,
            scale=fold.scale,
            round=self._round,
            examples=report.examples,
            metrics=report.metrics,
            undefined_metrics=report.undefined_metrics,
            model=upload.report.model,
            values=upload.report.values,
        )

    def abandon(self) -> None:
        """Free the slots of the uploads that were waiting for the current round, which will not be committed."""
        if self._order is not None:
            for fold in self._order.reset():
                self.uploads.drop(self.uploads.of(fold.task))

    async def _finish(self) -> Buffer:
        """Add the round's remaining uploads, and return the new model.

        Raises ValueError if the rule cannot compute one.
        """
        assert self._order is not None
        async with self._turn:
            remaining_folds = self._order.rest()
            finishing = self.engine.finish([await self._staged(fold) for fold in remaining_folds])
        try:
            return await finishing
        finally:
            for fold in remaining_folds:
                self._release_upload(self.uploads.of(fold.task))

    async def in_turn(self, call: Callable[[], None]) -> None:
        """Run `call` in the engine's thread, between the folds that were commanded before and after this."""
        async with self._turn:
            calling = self.engine.run(call, after_folds=True)
        await calling

    async def after_all_folds(self, read: Callable[[], Buffer]) -> Buffer:
        """Fold the round's remaining uploads, and then call `read` in the engine's thread."""
        assert self._order is not None
        async with self._turn:
            folds = [await self._queue(fold) for fold in self._order.rest()]
            reading = self.engine.run(read, after_folds=True)
        await asyncio.gather(*folds)
        return await reading

    async def commit(
        self, command: m.CommitRound, keep: Set[int], closed_at: float
    ) -> m.Committed | m.AggregationFailed:
        """Compute the round's model, commit it as the newest version, and serve it.

        `keep` are the earlier versions whose files are still needed. `closed_at` is the time at which the round stopped
        waiting for learners.

        In a simulation, this returns before the version is stored, so that workers can train meanwhile. The simulation
        keeps none of their results before that. Instructions are read from the stored files, so they have to wait.
        """
        assert self.model_format.layout is not None
        assert self._rule is not None
        layout = self.model_format.layout
        rule = self._rule

        previous = self.serving.served.newest
        await self.serving.make_room()
        try:
            model = await self._finish()
        except ValueError as error:
            return m.AggregationFailed(f"round {command.number}: {error}")
        aggregated_at = self.clock()
        may_hide_change = await self.serving.may_hide_change(model)
        named_models = rule.take_named_models()

        # Learners need a large version on disk, but not its SHA-256. A mapped file is hashed in the same pass.
        hashes_later = is_large(layout) and not is_mapped(model) and not self.serving.in_process

        def write_files(store: Store) -> tuple[StoredVersion, StoredState | None]:
            if is_large(layout):
                store.make_room(keep)
            stored = store.write_model(
                command.number,
                layout,
                model,
                self.model_format.input_names,
                beside_named_models=bool(named_models),
                hashes_later=hashes_later,
            )
            return stored, store.write_rule_state(command.number, rule.state())

        # Unless they are left to the background, the files are written while the version is encoded for the learners.
        in_background = self.serving.in_process and named_models is None
        writing = None if in_background else asyncio.ensure_future(self.store_thread.run(write_files))
        try:
            version = await self.serving.encode(command.number, model, rule.control())
            await self.serving.check_named(named_models or {})
        except CodecError as error:
            if writing is not None:
                await writing
            return m.AggregationFailed(f"round {command.number}: {error}")
        # With instructions, learners may make progress in other models, or in what they keep themselves.
        if not may_hide_change and named_models is None:
            await self._warn_if_unchanged(version.travelling, previous)

        if writing is None:
            await self.membership.save_code()
            record = self._record_of(command, closed_at, aggregated_at)
            self.serving.begin(version, keep_base=rule.needs_base)
            self.checkpoints.commit_in_background(write_files, record, keep)
        else:
            stored, state = await writing
            named = await self._write_named(command.number, layout, named_models)
            record = self._record_of(command, closed_at, aggregated_at)
            if self.metrics.secret_rounds:
                stored = replace(stored, created_at=self._federation_started_at)
            await self.checkpoints.commit_round(stored, record, state, keep, named)
            self.serving.begin(version, keep_base=rule.needs_base)

        for task in command.tasks:
            staleness = command.number - 1 - task.base_version
            self.metrics.update_staleness.observe(staleness)
            del self.accepted[task]
        self._log_round(record)
        return m.Committed(command.number)

    async def _write_named(
        self, number: int, layout: Layout, models: Mapping[str, Buffer] | None
    ) -> list[StoredVersion] | None:
        """Write the files of a version's named models, if the rule has any."""
        if models is None:
            return None
        names = self.model_format.input_names
        return await self.store_thread.run(lambda store: store.write_named_models(number, layout, models, names))

    def _record_of(self, command: m.CommitRound, closed_at: float, aggregated_at: float) -> RoundRecord:
        """Return the record of a round that ends now, without what would reveal secret participants."""
        ended_at = self.clock()
        sent_before, received_before = self._bytes_at_begin
        record = RoundRecord(
            number=command.number,
            version=command.number,
            started_at=command.started_at,
            ended_at=ended_at,
            attempts=command.attempts,
            train_seconds=closed_at - command.started_at,
            aggregate_seconds=aggregated_at - closed_at,
            commit_seconds=ended_at - aggregated_at,
            bytes_received=self.metrics.bytes_received - received_before,
            bytes_sent=self.metrics.bytes_sent - sent_before,
            contributed=self._reports_by_learner(command.tasks),
            lost=command.lost,
            tasks=tuple(map(str, command.tasks)),
            merger=command.merger,
            task_weights=self._task_weights,
        )
        if command.secret:
            record = replace(record, contributed={}, tasks=(), bytes_received=0, bytes_sent=0)
        if self.metrics.secret_rounds:
            # A round lasts as long as its slowest participant, so all times are the start of the federation.
            start = self._federation_started_at
            record = replace(record, started_at=start, ended_at=start)
            record = replace(record, train_seconds=0.0, aggregate_seconds=0.0, commit_seconds=0.0)
        return record

    async def _warn_if_unchanged(self, new: GlobalModel, previous: GlobalModel | None) -> None:
        if previous is not None and await new.has_weights_of(previous):
            self.warnings.add(
                WarningReason.MODEL_UNCHANGED,
                "training did not change the model; check the learning rate, and that train() returns the new weights",
                round=new.version,
            )

    def _reports_by_learner(self, tasks: Iterable[TaskId]) -> dict[str, TrainingReport]:
        """Return the training report of each learner. The reports of a learner with several tasks are combined."""
        reports: dict[str, TrainingReport] = {}
        for task in tasks:
            earlier_report = reports.get(task.learner)
            report = self.accepted[task]
            reports[task.learner] = report if earlier_report is None else earlier_report.combined_with(report)
        return reports

    def _log_round(self, record: RoundRecord) -> None:
        seconds = record.ended_at - record.started_at
        self.metrics.rounds_committed.inc()
        self.metrics.round_seconds.observe(seconds)
        self.metrics.aggregation_seconds.observe(self.engine.seconds)
        self.metrics.commit_seconds.observe(record.commit_seconds)
        self.log.info(
            "round committed",
            extra={
                "round": record.number,
                "seconds": round(seconds, 3),
                "contributors": len(record.contributed),
                "lost": len(record.lost),
            },
        )
