"""The committed state for the servers, and the thread that stores it."""

import asyncio
from collections.abc import Callable, Sequence, Set
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import BinaryIO

from metisfl import text
from metisfl.api import BestVersion
from metisfl.api.documents import ValidationDocument
from metisfl.api.warnings import WarningReason
from metisfl.host.disks import disk_errors
from metisfl.logs import logger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.result import choose_result
from metisfl.spec import FederationSpec
from metisfl.spec.best import BestSpec
from metisfl.spec.termination import MetricSource
from metisfl.wire.input_names import NO_NAMES, InputNames
from metisfl.wire.layout import Buffer, Layout
from metisfl.wire.model_choice import ModelId
from metisfl.wire.model_files import input_names_in
from metisfl.wire.sections import Sections
from metisfl.wire.transport import Transport
from metisfl.wire.unsent import ALL_SENT, UnsentTensors
from metisfl.wire.wrapped_names import wrapped_name
from metisfl_controller.aggregation.mapped import mapped_zeros
from metisfl_controller.aggregation.memory import ModelMemory
from metisfl_controller.open_files import wait_for_free_files
from metisfl_controller.rounds.bookkeeping.selector import History
from metisfl_controller.rounds.bookkeeping.termination import Observed
from metisfl_controller.rounds.messages import RecordMetrics
from metisfl_controller.rounds.values.evaluation import Mean, Total, totals
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.state.data_sizes import DataSizes
from metisfl_controller.state.encryption import StoredEncryption
from metisfl_controller.state.frozen_replacement import finish_replacement, replace_frozen
from metisfl_controller.state.learner_code import CodeRecord
from metisfl_controller.state.members import Members
from metisfl_controller.state.metric_details import MetricDetails
from metisfl_controller.state.models import read_metadata
from metisfl_controller.state.records import DiskFailedError, Outcome, RoundRecord, Snapshot, StateError, StoredVersion
from metisfl_controller.state.rule_states import StoredState
from metisfl_controller.state.sources import CodeRevision
from metisfl_controller.state.store import Store
from metisfl_controller.state.warnings import WarningList
from metisfl_controller.state.weights import ModelWeights, Weighing


class CommittedState:
    """The committed state of one federation. The thread that uses the store executes calls in order."""

    def __init__(
        self, store: Store, memory: ModelMemory, transport: Transport, weighing: Weighing | None = None
    ) -> None:
        self.store = store
        self.transport = transport
        self.memory = memory
        store.encryption = StoredEncryption(transport.scheme) if transport.scheme.facts.encrypted else None
        self.incarnation = 0
        self.layout: Layout | None = None
        """The tensors that are sent in every round."""
        self.unsent = ALL_SENT
        self.input_names: InputNames = NO_NAMES
        """The names of the model's inputs, which must be the same at all learners. Each version's file stores them."""
        self.uploads: Sections | None = None
        """The sections of training results, once the layout is known."""
        self._initial_download: Sections | None = None
        self._downloads: Sections | None = None
        self.latest: StoredVersion | None = None
        self.best: BestVersion | None = None
        self.outcome: Outcome | None = None
        self.published_version: StoredVersion | None = None
        """Set together with the outcome."""
        self.best_version: StoredVersion | None = None
        """The file of `best`."""
        self._best_totals: dict[MetricSource, dict[str, Total]] = {}
        self.result_details: dict[MetricSource, MetricDetails] = {}
        """The result's metrics whose counts sites have kept back. Set together with the outcome."""
        self.result_validations: list[ValidationDocument] = []
        self.has_personal_tensors = False
        """Whether a learner has reported personal tensors, which the global model lacks."""
        self.code = CodeRecord()
        self.version_metrics: dict[int, dict[str, Mean]] = {}
        """Metrics of every evaluated version, from learners."""
        self.evaluator_metrics: dict[int, dict[str, Mean]] = {}
        """Metrics of every evaluated version, from evaluators."""
        self.totals: dict[MetricSource, tuple[int, dict[str, Total]]] = {}
        """For each source, the newest version that it has evaluated, and the totals of its pooled metrics."""
        self.evaluators: dict[str, dict[int, int]] = {}
        """The versions that each evaluator has evaluated, each with the number of its examples."""
        self.observed: list[Observed] = []
        """Conclusive metrics that earlier controllers recorded, except for their last version."""
        self.contributions: dict[str, int] = {}
        self.examples: dict[str, int] = {}
        """The largest number of examples that each learner has reported with an update."""
        self.learners: dict[str, History] = {}
        """The history of each learner in committed rounds."""
        self.members = Members()
        self.first_groups: frozenset[str] = frozenset()
        """The groups with which the training has begun, or will begin."""
        self.data_sizes = DataSizes()
        self.weights = ModelWeights(weighing or Weighing())
        """The learners' shares in the newest version or, after the end, in the published one."""
        self._best_weights = ModelWeights(self.weights.weighing)
        self._finding_best = asyncio.Lock()
        self.counted: dict[str, str] = {}
        """The latest task of each learner whose result is in a version."""
        self.warnings = WarningList(logger(__name__))
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="store")
        self._storing: Future[None] | None = None
        """The outcome of the last `commit_in_background`."""

    @property
    def unknown_privacy(self) -> str:
        """Why more privacy may have been spent than is recorded; empty if the record is complete."""
        warning = self.warnings.get(WarningReason.EARLIER_PRIVACY_UNKNOWN, "")
        return "" if warning is None else warning.message

    async def in_store[T](self, call: Callable[[], T]) -> T:
        """Run a blocking function in the store's thread, after all earlier ones, and when enough files can be opened.
        Raises StateError if the disk fails."""
        storing = self._storing

        def run() -> T:
            if storing is not None:
                storing.result()  # Nothing may be recorded about a version that could not be stored.
            wait_for_free_files()
            return call()

        with disk_errors(self.store.directory, DiskFailedError):
            return await asyncio.get_running_loop().run_in_executor(self._thread, run)

    async def keep_spec(self, spec: FederationSpec) -> None:
        """Record the code, the parameters and the groups with which the coming rounds train. Raises StateError."""
        await self.in_store(lambda: self.store.code_copies.record(spec))
        groups = [group.name for group in spec.training_groups]
        self.first_groups = await self.in_store(lambda: self.store.record_first_groups(groups))

    async def load(self) -> Snapshot:
        """Load the state of an earlier controller. Raises StateError."""
        await self.in_store(lambda: finish_replacement(self.store))
        snapshot = await self.in_store(self.store.snapshot)
        self.incarnation = snapshot.incarnation
        self.latest = snapshot.latest
        self.outcome = snapshot.outcome
        if snapshot.layout is not None:
            self.take_layout(snapshot.layout, snapshot.unsent)
        await self._restore_key_fingerprint()
        self.published_version = await self.published()
        self.has_personal_tensors = await self.in_store(self.store.history.has_personal_tensors)

        self.code = CodeRecord(await self.in_store(self.store.history.learner_code))
        self.warnings.restore(await self.in_store(self.store.history.warnings))
        if self.store.changed_fields:
            self.warnings.add(WarningReason.SETTINGS_CHANGED, "; ".join(self.store.changed_fields))
            await self.save_warnings()
        await self.find_best()
        if self.outcome is not None:
            await self._load_result_details()
        self._warn_of_changed_code(await self.in_store(self.store.history.sources))

        await self._load_metrics()
        for record in await self.in_store(self.store.history.rounds):
            self._account_for_round(record)

        self.data_sizes = DataSizes(await self.in_store(self.store.history.data_sizes))
        self.members = Members(await self.in_store(self.store.history.members))
        if self.outcome is None:
            self.members.mark_away({*self.members.known, *self.contributions})
        else:
            await self.weigh_up_to(self.outcome.published_version)
        return snapshot

    async def _load_metrics(self) -> None:
        """Load the metrics of all versions, and each source's totals for the newest version that it evaluated."""
        history = self.store.history
        self.version_metrics = await self.in_store(history.metrics)
        self.evaluator_metrics = await self.in_store(lambda: history.metrics(MetricSource.EVALUATORS))
        self.evaluators = await self.in_store(history.evaluators)
        for source in MetricSource:
            version = max(self.metrics_of(source), default=None)
            if version is not None:
                self.totals[source] = version, await self.in_store(partial(history.totals, version, source))
        if self.latest is not None:
            self.observed = await self.in_store(partial(history.observed, self.latest.version))

    async def weigh_up_to(self, version: int | None) -> None:
        """Make `weights` describe this version, if the run has ended with an earlier one than the newest."""
        newest = self.weights.newest
        if version is None or newest is None or version >= newest.version:
            return
        self.weights = await self._advanced(self.weights, version)

    async def _advanced(self, weights: ModelWeights, version: int) -> ModelWeights:
        """Add the rounds up to this version to `weights`, or to new ones if they are past it, and return the result."""
        if weights.version > version:
            weights = ModelWeights(weights.weighing)
        if weights.version < version:
            rounds = partial(self.store.history.rounds, weights.version, version - weights.version)
            for record in await self.in_store(rounds):
                weights.add(record)
        return weights

    async def _restore_key_fingerprint(self) -> None:
        """Read the fingerprint of the model key from the newest version, if versions are encrypted.

        Raises StateError if the file cannot be read or has another scheme.
        """
        encryption = self.store.encryption
        latest = self.latest
        if encryption is None or latest is None:
            return
        try:
            encryption.restore(latest.version, await self.in_store(lambda: read_metadata(self.store.path(latest))))
        except (OSError, ValueError) as error:
            raise StateError(f"cannot continue from version {latest.version}: {error}") from error

    @property
    def key_fingerprint(self) -> str:
        """The fingerprint of the learners' model key. It is empty without encryption, and until it is known."""
        return "" if self.store.encryption is None else self.store.encryption.key_fingerprint

    def _warn_of_changed_code(self, sources: list[CodeRevision]) -> None:
        """Warn if the run has used more than one revision of the learners' code, and otherwise withdraw the warning."""
        known_sources = [source for source in sources if source.sha256]
        if len(known_sources) < 2:
            self.warnings.withdraw(WarningReason.CODE_CHANGED, "")
            return
        revisions = ", ".join(f"{source.sha256[:10]} from round {source.first_round}" for source in known_sources)
        self.warnings.add(WarningReason.CODE_CHANGED, f"the learners' code has changed during the run: {revisions}")

    async def read_latest(self) -> Buffer:
        """Read the newest version from its file. Raises StateError."""
        assert self.latest is not None
        stored = self.latest
        layout = self.download_of(stored.version).model.layout
        await self.in_store(lambda: self.store.check_published(stored))
        return await self.in_store(lambda: self.store.read(stored, layout, self.allocate))

    async def restore_input_names(self) -> None:
        """Read the input names from the newest version's file. Raises StateError, OSError and ValueError."""
        assert self.latest is not None
        path = self.store.path(self.latest)
        self.input_names = input_names_in(await self.in_store(lambda: read_metadata(path)))

    async def read_rule_state(self) -> dict[str, Buffer]:
        """The state of the aggregation rule for the newest version. Raises StateError."""
        assert self.latest is not None
        stored = self.latest
        return await self.in_store(lambda: self.store.read_rule_state(stored, self.allocate))

    async def read_mapped(self, model: ModelId) -> Buffer | None:
        """Read a model from its file to a mapped file; None if it is not stored. Raises StateError and OSError."""
        if self.layout is None:
            return None
        layout = self.download_of(model.version).model.layout
        store = self.store

        def read() -> Buffer | None:
            version = store.history.version(model.version)
            record = store.models_of(version).get(model.name) if version and version.stored else None
            return None if record is None else store.read(record, layout, self.allocate_mapped)

        return await self.in_store(read)

    def allocate_mapped(self, nbytes: int) -> Buffer:
        """Allocate a buffer in a mapped file. Raises OSError if there is not enough disk space."""
        return mapped_zeros(self.memory.directory, nbytes)

    def allocate(self, nbytes: int) -> Buffer:
        """A buffer for data of the size of a model, in memory if the budget allows. Raises OSError if there is not
        enough disk space."""
        assert self.layout is not None
        return self.memory.allocator(self.layout)(nbytes)

    @property
    def wrapped_name(self) -> str:
        """The value of `JoinResponse.wrapped_name` for the federation's model; empty until there is one."""
        return "" if self.layout is None else wrapped_name(self.unsent.names(self.layout))

    @property
    def frozen_scales(self) -> bool:
        """The value of `JoinResponse.frozen_scales` for the federation's model; true until there is one."""
        return self.layout is None or self.unsent.has_scales

    @property
    def widens_16_bits(self) -> bool:
        """The value of `JoinResponse.widens_16_bits` for the federation's model; true until there is one."""
        return self.layout is None or not self.layout.trains_16_bits

    def take_layout(self, layout: Layout, unsent: UnsentTensors = ALL_SENT) -> None:
        """Set the federation's layout. Raises CodecError if the codec does not support it, and LayoutError if it cannot
        have control variates."""
        uploads = self.transport.upload_sections(layout)
        self._downloads = self.transport.download_sections(layout)
        self.uploads = uploads
        self._initial_download = self.transport.of_version(0).download_sections(layout)
        self.layout = layout
        self.unsent = unsent

    def download_of(self, version: int) -> Sections:
        """The sections in which a version is sent, once the layout is known."""
        sections = self._downloads if version else self._initial_download
        assert sections is not None
        return sections

    @property
    def without_ties(self) -> bool:
        """Whether a tied tensor, which has several names in the model, is sent under only one of them."""
        return self.layout is not None and bool(self.unsent.tied_to(tensor.name for tensor in self.layout.tensors))

    def tell(self, task: pb.Task) -> None:
        """Tell a learner, in its task, which tensors are not sent: tied ones, and the frozen ones by their checksum."""
        task.without_ties = self.without_ties
        task.frozen_sha256 = bytes.fromhex(self.unsent.frozen_sha256)

    async def commit_initial(
        self, layout: Layout, model: Buffer, unsent: UnsentTensors, origin: str = ""
    ) -> StoredVersion:
        return await self.in_store(lambda: self.store.commit_initial(layout, model, unsent, self.input_names, origin))

    async def replace_frozen(self, file: BinaryIO) -> None:
        """Replace the frozen tensors by those in the file: see `frozen_replacement`. Raises ValueError and
        StateError."""
        await self.in_store(lambda: replace_frozen(self.store, file))
        snapshot = await self.in_store(self.store.snapshot)
        self.unsent = snapshot.unsent
        self.latest = snapshot.latest

    async def commit_round(
        self,
        stored: StoredVersion,
        record: RoundRecord,
        state: StoredState | None,
        keep: Set[int],
        named_models: Sequence[StoredVersion] | None = None,
    ) -> None:
        """Commit a round with its version and any unsaved warnings. The files of the versions in `keep` stay."""
        await self.save_code()
        warnings = self.warnings.unsaved()
        await self.in_store(lambda: self.store.commit_round(stored, record, state, keep, warnings, named_models))
        self._account_for_round(record)

    def commit_in_background(
        self, write_files: Callable[[], tuple[StoredVersion, StoredState | None]], record: RoundRecord, keep: Set[int]
    ) -> None:
        """Count a round as committed at once, although a crash can still lose it. This is only for simulations.

        All later uses of the store wait until the round is stored, and raise its error if that fails.
        """
        warnings = self.warnings.unsaved()

        def commit() -> None:
            wait_for_free_files()
            stored, state = write_files()
            self.store.commit_round(stored, record, state, keep, warnings)
            self.latest = stored

        self._storing = self._thread.submit(commit)
        self._account_for_round(record)

    async def wait_until_stored(self) -> None:
        """Wait for the last `commit_in_background`, if there was one. Raises StateError if the disk has failed."""
        if self._storing is not None:
            await self.in_store(lambda: None)

    def metrics_of(self, source: MetricSource) -> dict[int, dict[str, Mean]]:
        return self.version_metrics if source is MetricSource.LEARNERS else self.evaluator_metrics

    async def record_metrics(self, known: RecordMetrics) -> None:
        """Record a version's metrics in memory and in the history, and determine the best version again.

        After a restart, the newest version is evaluated again. It keeps its metrics if some sites are not back yet.
        """
        if known.panel is not None and known.version in self.metrics_of(known.source):
            has_fuller_metrics = partial(
                self.store.history.has_fuller_metrics, known.version, known.source, known.panel
            )
            if await self.in_store(has_fuller_metrics):
                return

        self.metrics_of(known.source)[known.version] = dict(known.means)
        if known.source is MetricSource.EVALUATORS and known.panel is not None:
            for name, examples in known.panel.sizes.items():
                self.evaluators.setdefault(name, {})[known.version] = examples

        # Totals are only kept in memory for the newest version that the source has evaluated.
        is_newest = known.source not in self.totals or known.version >= self.totals[known.source][0]
        if is_newest:
            self.totals[known.source] = known.version, totals(known.reports.values())

        await self.in_store(
            lambda: self.store.record_metrics(
                known.version, known.means, known.source, known.conclusive, known.reports, known.panel
            )
        )
        await self.find_best()
        if self.best is not None and self.outcome is None:
            self.warnings.withdraw(WarningReason.BEST_VERSION_MISSING, "")

    async def find_best(self, ending: Outcome | None = None) -> None:
        """Set `best` and `best_version` from the history. `ending` is an outcome that has not been recorded yet."""
        async with self._finding_best:
            best, best_version = await self.in_store(partial(self._best_with_file, ending or self.outcome))
            if best is not None:
                best_totals = await self.in_store(partial(self._read_totals, best.version))
                self._best_weights = await self._advanced(self._best_weights, best.version)
                self._best_totals = best_totals
            self.best, self.best_version = best, best_version

    async def uncompared_results(self, source: MetricSource) -> list[int]:
        """Return the earlier results that can be the result again once this source has evaluated them anew."""
        criterion = self.store.best_by
        if criterion is None or criterion.source is not source or self.has_personal_tensors:
            return []
        return await self.in_store(lambda: self.store.history.uncompared_results(source))

    @property
    def result(self) -> StoredVersion | None:
        """The version that is the run's result so far."""
        last = self.published_version or self.latest
        return choose_result(last=last, best=self.best_version, has_personal_tensors=self.has_personal_tensors)

    @property
    def result_weights(self) -> ModelWeights:
        """The learners' shares in the run's result so far."""
        best = self._best_weights if self.best else None
        return choose_result(last=self.weights, best=best, has_personal_tensors=self.has_personal_tensors)

    async def _load_result_details(self) -> None:
        if (result := self.result) is not None:
            for source in MetricSource:
                if details := await self.in_store(partial(self.store.history.details, result.version, source)):
                    self.result_details[source] = details
            self.result_validations = await self.in_store(partial(self.store.history.validations, result.version))

    def result_metrics(self, version: int) -> dict[str, Mean]:
        """Return the learners' metrics of the result `version`, with those from its masked total."""
        details = self.result_details.get(MetricSource.LEARNERS)
        return self.version_metrics.get(version, {}) | (details.metrics if details else {})

    def result_totals(self, version: int) -> dict[MetricSource, tuple[int, dict[str, Total]]]:
        """Return the totals of the result `version`, in the form of `totals`."""
        if self.best is not None and self.best.version == version:
            found = dict(self._best_totals)
        else:
            found = {source: totals for source, (newest, totals) in self.totals.items() if newest == version}
        for source, details in self.result_details.items():
            found[source] = found.get(source, {}) | details.totals
        return {source: (version, totals) for source, totals in found.items()}

    def _read_totals(self, version: int) -> dict[MetricSource, dict[str, Total]]:
        return {source: self.store.history.totals(version, source) for source in MetricSource}

    async def save_personal_tensors(self) -> None:
        """Store that the model has personal tensors."""
        await self.in_store(self.store.record_personal_tensors)

    def _best_with_file(self, outcome: Outcome | None) -> tuple[BestVersion | None, StoredVersion | None]:
        last = None if outcome is None else outcome.published_version
        if outcome is not None and last is None:
            last = self.store.history.newest_number()
        best = self.store.best(last=last)
        if best is None:
            return None, None
        return best, self.store.history.version(best.version)

    async def warn_if_best_is_missing(self) -> None:
        """Warn if the metric of `evaluation.best` was never reported, or if the best version may be another one."""
        criterion = self.store.best_by
        if criterion is None or self.latest is None:
            return
        best_ever = await self.in_store(lambda: self.store.best(stored=False))
        if best_ever is None:
            self._warn_of_unreported_metric(criterion)
        elif self.best is None or best_ever.value != self.best.value:
            value = text.number(best_ever.value, 6)
            message = f"version {best_ever.version} had the best {criterion.metric}, {value}, but is no longer stored"
            self.warnings.add(WarningReason.BEST_VERSION_MISSING, message)
        elif (peak := await self.in_store(lambda: self.store.history.earlier_peak(criterion))) is not None:
            message = (
                f"version {self.best.version} is only the best since the evaluating sites changed; before that, "
                f"{criterion.metric} was best in version {peak}, which may be the better model"
            )
            self.warnings.add(WarningReason.BEST_VERSION_MISSING, message)
        elif criterion.source is MetricSource.LEARNERS and not self.has_personal_tensors:
            self._warn_of_unequal_examples(self.best)

    def _warn_of_unequal_examples(self, best: BestVersion) -> None:
        """Warn if the best version has beaten the last one on fewer examples, as with a selection of learners."""
        examples = {
            version: means[best.metric].examples
            for version, means in self.version_metrics.items()
            if best.metric in means
        }
        last = max(examples, default=0)
        if best.version in examples and examples[best.version] < examples[last]:
            message = (
                f"version {best.version} may only have the best {best.metric} because its held-out examples were "
                f"easier: it was evaluated on {examples[best.version]:,}, and version {last} on {examples[last]:,}; "
                "compare both on the same data, or add an evaluator and set evaluation.best.source to Evaluators"
            )
            self.warnings.add(WarningReason.BEST_VERSION_MISSING, message)

    def check_best_metric(self, known: RecordMetrics, criterion: BestSpec) -> None:
        """Warn as soon as an evaluation shows that nobody reports the metric for the best version."""
        if self.best is not None or known.source is not criterion.source or not known.conclusive:
            return
        # A metric can be undefined at first, such as the precision of an untrained model.
        is_undefined = any(criterion.metric in report.undefined for report in known.reports.values())
        if not is_undefined and criterion.metric not in self._reported_metrics(known.source):
            self._warn_of_unreported_metric(criterion)

    def _reported_metrics(self, source: MetricSource) -> set[str]:
        return {name for means in self.metrics_of(source).values() for name in means}

    def _warn_of_unreported_metric(self, criterion: BestSpec) -> None:
        message = f"there is no best version: {criterion.source.lower()} have not reported {criterion.metric}"
        reported = self._reported_metrics(criterion.source)
        if criterion.metric in reported:
            message += " for a trained version"
        elif reported:
            message += f"; reported metrics: {', '.join(sorted(reported))}"
        self.warnings.add(WarningReason.BEST_VERSION_MISSING, message)

    async def published(self) -> StoredVersion | None:
        """The published version, if the federation has ended."""
        number = self.outcome.published_version if self.outcome else None
        return None if number is None else await self.in_store(lambda: self.store.history.version(number))

    async def publishable(self, wanted: int | None, message: str) -> tuple[int | None, str]:
        """Return the version to publish, and the message for the run's outcome.

        If the file of the `wanted` version is no longer kept, the newest version is published, and the message says so.
        """
        versions = await self.in_store(self.store.history.versions)
        if wanted is None or not versions:
            return wanted, message
        if any(record.version == wanted and record.stored for record in versions):
            return wanted, message
        newest = versions[-1].version
        if newest == wanted:  # without checkpoints there are no files
            return wanted, message
        return newest, f"{message}; that version is no longer stored, so version {newest} is the final model"

    async def save_warnings(self) -> None:
        """Store changed warnings now, and not with the next round."""
        if (warnings := self.warnings.unsaved()) is not None:
            await self.in_store(lambda: self.store.record_warnings(warnings))

    async def save_code(self) -> None:
        """Store the digests of learners' code, if they have changed."""
        if self.code.changed:
            entries = list(self.code)
            self.code.changed = False
            await self.in_store(lambda: self.store.record_learner_code(entries))

    async def save_members(self) -> None:
        """Store the members that have changed."""
        if changed := self.members.unsaved():
            await self.in_store(lambda: self.store.record_members(changed))

    async def save_data_sizes(self) -> None:
        """Store the sizes of the learners' data that have changed."""
        if changed := self.data_sizes.unsaved():
            await self.in_store(lambda: self.store.record_data_sizes(changed))

    async def record_outcome(self, outcome: Outcome) -> None:
        await self.save_members()
        await self.save_data_sizes()
        await self.save_code()
        if (number := outcome.published_version) is not None:
            self.published_version = await self.in_store(lambda: self.store.history.version(number))
        await self._load_result_details()
        await self.save_warnings()
        await self.in_store(lambda: self.store.record_outcome(outcome))
        self.outcome = outcome

    async def close(self) -> None:
        self._storing = None
        await self.in_store(self.store.close)
        self._thread.shutdown()

    def _account_for_round(self, record: RoundRecord) -> None:
        """Add a committed round to what is known of each learner: its weight, contributions, history and last task."""
        self.weights.add(record)
        for learner, contribution in record.contributed.items():
            self.examples[learner] = max(self.examples.get(learner, 0), contribution.examples)
            self.contributions[learner] = self.contributions.get(learner, 0) + 1

        for learner in (*record.contributed, *record.lost):
            earlier_history = self.learners.get(learner, History())
            report = record.contributed.get(learner)
            self.learners[learner] = History(
                last_round=record.number,
                rounds=earlier_history.rounds + 1,
                metrics={**earlier_history.metrics, **report.metrics} if report else dict(earlier_history.metrics),
                seconds=report.seconds if report else earlier_history.seconds,
            )

        # In this order, each learner's latest task is assigned last.
        for task in sorted(map(TaskId.parse, record.tasks), key=lambda task: (task.base_version, task.attempt)):
            self.counted[task.learner] = str(task)
