"""Warns if a run has no best version although its spec asks for one, or if another version may be better."""

from dataclasses import dataclass

from metisfl import text
from metisfl.api import BestVersion
from metisfl.api.warnings import WarningReason
from metisfl.metrics.bounds import bounded_names
from metisfl.spec.best import BestSpec
from metisfl.spec.termination import MetricSource
from metisfl_controller.rounds.messages import RecordMetrics
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.evaluations import Evaluations
from metisfl_controller.state.parts.results import Results
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.warnings import WarningList


@dataclass(eq=False, kw_only=True)
class BestVersionCheck:
    """Adds the warning BestVersionMissing. `Results` finds the best version."""

    store_thread: StoreThread
    checkpoints: Checkpoints
    evaluations: Evaluations
    results: Results
    warnings: WarningList

    def evaluated(self, known: RecordMetrics, criterion: BestSpec) -> None:
        """Warn as soon as an evaluation shows that nobody reports the metric for the best version."""
        if self.results.best is not None or known.source is not criterion.source or not known.conclusive:
            return
        # A metric can be undefined at first, such as the precision of an untrained model.
        is_undefined = any(criterion.metric in report.may_follow for report in known.reports.values())
        if not is_undefined and criterion.metric not in self._reported_metrics(known.source):
            self._warn_of_unreported_metric(criterion)

    async def before_end(self) -> None:
        """Warn if the metric of `evaluation.best` was never reported, or if the best version may be another one."""
        criterion = self.checkpoints.best_by
        if criterion is None or self.checkpoints.latest is None:
            return
        best_ever = await self.store_thread.run(lambda store: store.best(stored=False))
        best = self.results.best
        if best_ever is None:
            self._warn_of_unreported_metric(criterion)
        elif best is None or best_ever.value != best.value:
            value = text.number(best_ever.value, 6)
            self._warn(f"version {best_ever.version} had the best {criterion.metric}, {value}, but is no longer stored")
        elif (peak := await self.store_thread.read(lambda history: history.earlier_peak(criterion))) is not None:
            self._warn(
                f"version {best.version} is only the best since the evaluating sites changed; before that, "
                f"{criterion.metric} was best in version {peak}, which may be the better model"
            )
        elif criterion.source is MetricSource.LEARNERS and not self.results.has_personal_tensors:
            self._warn_of_unequal_examples(best)

    def _warn_of_unequal_examples(self, best: BestVersion) -> None:
        """Warn if the best version has beaten the last one on fewer examples, as with a selection of learners."""
        examples = {
            version: means[best.metric].examples
            for version, means in self.evaluations.version_metrics.items()
            if best.metric in means
        }
        last = max(examples, default=0)
        if best.version in examples and examples[best.version] < examples[last]:
            self._warn(
                f"version {best.version} may only have the best {best.metric} because its held-out examples were "
                f"easier: it was evaluated on {examples[best.version]:,}, and version {last} on {examples[last]:,}; "
                "compare both on the same data, or add an evaluator and set evaluation.best.source to Evaluators"
            )

    def _warn_of_unreported_metric(self, criterion: BestSpec) -> None:
        message = f"there is no best version: {criterion.source.lower()} have not reported {criterion.metric}"
        reported = self._reported_metrics(criterion.source)
        if criterion.metric in reported:
            message += " for a trained version"
        elif reported:
            message += f"; reported metrics: {', '.join(sorted(reported))}"
        self._warn(message)

    def _reported_metrics(self, source: MetricSource) -> set[str]:
        names = {name for means in self.evaluations.metrics_of(source).values() for name in means}
        return names | bounded_names(names)

    def _warn(self, message: str) -> None:
        self.warnings.add(WarningReason.BEST_VERSION_MISSING, message)
