"""The metrics of all evaluated versions."""

from collections.abc import Mapping

from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds.bookkeeping.termination import Observed
from metisfl_controller.rounds.messages import RecordMetrics
from metisfl_controller.rounds.values.evaluation import Mean, Total, totals
from metisfl_controller.state.history import HistoryReader
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.records import StoredVersion


class Evaluations:
    """What learners and evaluators have measured, as the federation's means and totals.

    Its coroutines raise StateError.
    """

    def __init__(self, store_thread: StoreThread) -> None:
        self._store_thread = store_thread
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
        self.by_examples: dict[MetricSource, set[str]] = {source: set() for source in MetricSource}
        """The metrics that some version has without a number of tokens. The study keeps that weighting for all later
        versions, so that they can be compared with it."""

    async def load(self, latest: StoredVersion | None) -> None:
        """Load the metrics of all versions, and each source's totals for the newest version that it evaluated."""
        read = self._store_thread.read
        self.version_metrics = await read(HistoryReader.metrics)
        self.evaluator_metrics = await read(lambda history: history.metrics(MetricSource.EVALUATORS))
        self.evaluators = await read(HistoryReader.evaluators)
        for source in MetricSource:
            await self._load_totals(source)
            for means in self.metrics_of(source).values():
                self._keep_weighting(source, means)
        if latest is not None:
            self.observed = await read(lambda history: history.observed(latest.version))

    async def _load_totals(self, source: MetricSource) -> None:
        version = max(self.metrics_of(source), default=None)
        if version is not None:
            found = await self._store_thread.read(lambda history: history.totals(version, source))
            self.totals[source] = version, found

    def _keep_weighting(self, source: MetricSource, means: Mapping[str, Mean]) -> None:
        self.by_examples[source].update(name for name, mean in means.items() if not mean.tokens)

    def metrics_of(self, source: MetricSource) -> dict[int, dict[str, Mean]]:
        return self.version_metrics if source is MetricSource.LEARNERS else self.evaluator_metrics

    async def record(self, known: RecordMetrics) -> bool:
        """Record a version's metrics in memory and in the history, and return whether they were taken.

        After a restart, the newest version is evaluated again. It keeps its metrics if some sites are not back yet.
        """
        version, source, panel = known.version, known.source, known.panel
        if panel is not None and version in self.metrics_of(source):
            read = self._store_thread.read
            if await read(lambda history: history.has_fuller_metrics(version, source, panel)):
                return False

        self.metrics_of(source)[version] = dict(known.means)
        self._keep_weighting(source, known.means)
        if source is MetricSource.EVALUATORS and panel is not None:
            for name, examples in panel.sizes.items():
                self.evaluators.setdefault(name, {})[version] = examples

        # Totals are only kept in memory for the newest version that the source has evaluated.
        is_newest = source not in self.totals or version >= self.totals[source][0]
        if is_newest:
            self.totals[source] = version, totals(known.reports.values())

        await self._store_thread.run(
            lambda store: store.record_metrics(version, known.means, source, known.conclusive, known.reports, panel)
        )
        return True
