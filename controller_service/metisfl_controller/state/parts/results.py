"""Which version is the best one, which is the run's result, and how the run has ended."""

import asyncio
from functools import partial

from metisfl.api import BestVersion
from metisfl.api.documents import ValidationDocument
from metisfl.api.warnings import WarningReason
from metisfl.result import choose_result
from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds.messages import RecordMetrics
from metisfl_controller.rounds.values.evaluation import Mean, Total
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.metric_details import MetricDetails
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.evaluations import Evaluations
from metisfl_controller.state.parts.membership import Membership
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.parts.stored_warnings import StoredWarnings
from metisfl_controller.state.records import Outcome, StoredVersion
from metisfl_controller.state.store import Store
from metisfl_controller.state.weights import ModelWeights


class Results:
    """Follows the best version, and records the run's outcome. Its coroutines raise StateError."""

    def __init__(
        self,
        store_thread: StoreThread,
        checkpoints: Checkpoints,
        evaluations: Evaluations,
        membership: Membership,
        warnings: StoredWarnings,
    ) -> None:
        self._store_thread = store_thread
        self._checkpoints = checkpoints
        self._evaluations = evaluations
        self._membership = membership
        self._warnings = warnings
        self.has_personal_tensors = False
        """Whether a learner has reported personal tensors, which the global model lacks."""

        # The best version so far.
        self.best: BestVersion | None = None
        self.best_version: StoredVersion | None = None
        """The file of `best`."""
        self._best_totals: dict[MetricSource, dict[str, Total]] = {}
        self._best_weights = ModelWeights(membership.weights.weighing)
        self._finding_best = asyncio.Lock()

        # These are set when the run ends.
        self.outcome: Outcome | None = None
        self.published_version: StoredVersion | None = None
        self.result_details: dict[MetricSource, MetricDetails] = {}
        """The result's metrics whose counts sites have kept back."""
        self.result_validations: list[ValidationDocument] = []

    async def load(self, outcome: Outcome | None) -> None:
        """Find the best version and the result of an earlier controller, which has stored this `outcome`."""
        self.outcome = outcome
        self.published_version = await self.published()
        self.has_personal_tensors = await self._store_thread.read(HistoryReader.has_personal_tensors)
        await self.find_best()
        if outcome is not None:
            await self._load_result_details()

    # ---- the best version

    async def record_metrics(self, known: RecordMetrics) -> None:
        """Record a version's metrics, as `Evaluations.record` does, and determine the best version again."""
        if not await self._evaluations.record(known):
            return
        await self.find_best()
        if self.best is not None and self.outcome is None:
            self._warnings.withdraw(WarningReason.BEST_VERSION_MISSING, "")

    async def find_best(self, ending: Outcome | None = None) -> None:
        """Set `best` and `best_version` from the history. `ending` is an outcome that has not been recorded yet."""
        async with self._finding_best:
            best, best_version = await self._store_thread.run(partial(_best_with_file, ending or self.outcome))
            if best is not None:
                best_totals = await self._store_thread.read(partial(_totals_by_source, best.version))
                self._best_weights = await self._membership.advanced(self._best_weights, best.version)
                self._best_totals = best_totals
            self.best, self.best_version = best, best_version

    async def uncompared_results(self, source: MetricSource) -> list[int]:
        """Return the earlier results that can be the result again once this source has evaluated them anew."""
        criterion = self._checkpoints.best_by
        if criterion is None or criterion.source is not source or self.has_personal_tensors:
            return []
        return await self._store_thread.read(lambda history: history.uncompared_results(source))

    def note_personal_tensors(self) -> bool:
        """Note that the model has personal tensors. If that is new, this returns True, and the caller has to store it
        with `save_personal_tensors`."""
        is_new = not self.has_personal_tensors
        self.has_personal_tensors = True
        return is_new

    async def save_personal_tensors(self) -> None:
        await self._store_thread.run(Store.record_personal_tensors)

    # ---- the result

    @property
    def result(self) -> StoredVersion | None:
        """The version that is the run's result so far."""
        last = self.published_version or self._checkpoints.latest
        return choose_result(last=last, best=self.best_version, has_personal_tensors=self.has_personal_tensors)

    @property
    def result_weights(self) -> ModelWeights:
        """The learners' shares in the run's result so far."""
        best = self._best_weights if self.best else None
        return choose_result(last=self._membership.weights, best=best, has_personal_tensors=self.has_personal_tensors)

    def result_metrics(self, version: int) -> dict[str, Mean]:
        """Return the learners' metrics of the result `version`, with those from its masked total."""
        details = self.result_details.get(MetricSource.LEARNERS)
        return self._evaluations.version_metrics.get(version, {}) | (details.metrics if details else {})

    def result_totals(self, version: int) -> dict[MetricSource, tuple[int, dict[str, Total]]]:
        """Return the totals of the result `version`, in the form of `Evaluations.totals`."""
        if self.best is not None and self.best.version == version:
            found = dict(self._best_totals)
        else:
            newest_totals = self._evaluations.totals
            found = {source: totals for source, (newest, totals) in newest_totals.items() if newest == version}
        for source, details in self.result_details.items():
            found[source] = found.get(source, {}) | details.totals
        return {source: (version, totals) for source, totals in found.items()}

    # ---- the end

    async def publishable(self, wanted: int | None, message: str) -> tuple[int | None, str]:
        """Return the version to publish, and the message for the run's outcome.

        If the file of the `wanted` version is no longer kept, the newest version is published, and the message says so.
        """
        versions = await self._store_thread.read(HistoryReader.versions)
        if wanted is None or not versions:
            return wanted, message
        if any(record.version == wanted and record.stored for record in versions):
            return wanted, message
        newest = versions[-1].version
        if newest == wanted:  # without checkpoints there are no files
            return wanted, message
        return newest, f"{message}; that version is no longer stored, so version {newest} is the final model"

    async def record_outcome(self, outcome: Outcome) -> None:
        """End the run. All unsaved changes are stored before its outcome is."""
        await self._membership.save_members()
        await self._membership.save_data_sizes()
        await self._membership.save_code()
        if (number := outcome.published_version) is not None:
            self.published_version = await self._store_thread.read(lambda history: history.version(number))
        await self._load_result_details()
        await self._warnings.save()
        await self._store_thread.run(lambda store: store.record_outcome(outcome))
        self.outcome = outcome

    async def published(self) -> StoredVersion | None:
        """Read the published version, if the federation has ended."""
        number = self.outcome.published_version if self.outcome else None
        return None if number is None else await self._store_thread.read(lambda history: history.version(number))

    async def _load_result_details(self) -> None:
        if (result := self.result) is None:
            return
        read = self._store_thread.read
        for source in MetricSource:
            if details := await read(partial(HistoryReader.details, version=result.version, source=source)):
                self.result_details[source] = details
        self.result_validations = await read(lambda history: history.validations(result.version))


def _best_with_file(outcome: Outcome | None, store: Store) -> tuple[BestVersion | None, StoredVersion | None]:
    last = None if outcome is None else outcome.published_version
    if outcome is not None and last is None:
        last = store.history.newest_number()
    best = store.best(last=last)
    if best is None:
        return None, None
    return best, store.history.version(best.version)


def _totals_by_source(version: int, history: HistoryReader) -> dict[MetricSource, dict[str, Total]]:
    return {source: history.totals(version, source) for source in MetricSource}
