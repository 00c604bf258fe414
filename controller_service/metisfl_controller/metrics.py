"""The controller's Prometheus metrics. The registry is passed in; there is no global state."""

import math
from collections.abc import Container, Iterable, Mapping, Sequence

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, Metric
from prometheus_client.registry import Collector

from metisfl.api.documents import WorkDocument
from metisfl.logs import ContextLogger
from metisfl.wire.limits import MAX_METRICS

MAX_WORK_SERIES = 200
_SECONDS = (0.001, 0.005, 0.01, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 900, 3600)
MAX_LEARNER_SERIES = 2000
"""Maximum number of pairs of learner and metric, such as 200 learners with 10 metrics each."""

MAX_METRIC_SERIES = MAX_METRICS
"""Maximum number of names of model metrics for each source: as many as one learner may report."""

_STALENESS = (0, 1, 2, 3, 5, 10, 20, 50, 100)
_LEARNER_METRIC = "metisfl_learner_metric"


class PublicMetrics(Collector):
    """The metrics that anybody may read: all but those of the model on a single learner's data."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._registry = registry

    def collect(self) -> list[Metric]:
        return [metric for metric in self._registry.collect() if metric.name != _LEARNER_METRIC]


class ControllerMetrics:
    """The controller's metrics. All names begin with `metisfl_`.

    `secret_rounds`: durations, uploads and traffic are not published, because they would show who was drawn.
    """

    def __init__(
        self, registry: CollectorRegistry, federation: str, log: ContextLogger, *, secret_rounds: bool = False
    ) -> None:
        self.registry = registry
        self.secret_rounds = secret_rounds
        # A metric without a registry can be updated, but is not exported.
        round_registry = None if secret_rounds else registry
        self._log = log
        self._model_metrics: dict[str, set[str]] = {}
        """Names that have a series, by source."""
        self._full_sources: set[str] = set()
        """Sources that have reached the maximum number of names."""
        labels = {"federation": federation}

        def gauge(name: str, text: str, *names: str, registry: CollectorRegistry | None = registry) -> Gauge:
            return Gauge(name, text, ("federation", *names), registry=registry)

        def counter(name: str, text: str, *names: str, registry: CollectorRegistry | None = registry) -> Counter:
            return Counter(name, text, ("federation", *names), registry=registry)

        def histogram(name: str, text: str, buckets: Sequence[float] = _SECONDS) -> Histogram:
            return Histogram(name, text, ("federation",), registry=round_registry, buckets=buckets).labels(**labels)

        self.round = gauge("metisfl_round", "Current round, or the last committed one if none is open").labels(**labels)
        self.model_version = gauge("metisfl_model_version", "Newest committed model version").labels(**labels)
        self.rounds_committed = counter("metisfl_rounds_committed", "Rounds committed by this process").labels(**labels)
        self.round_seconds = histogram(
            "metisfl_round_seconds", "Duration of a round, from its first task to its commit"
        )
        self.round_deadline = gauge(
            "metisfl_round_deadline_timestamp_seconds",
            "Start of the open round, or end of its wait for sites or working learners, plus roundDeadlineSeconds, in "
            "seconds since the epoch; 0 if none is open",
            registry=round_registry,
        ).labels(**labels)
        self.aggregation_seconds = histogram(
            "metisfl_aggregation_seconds", "Time spent aggregating the updates of a round"
        )
        self.commit_seconds = histogram("metisfl_commit_seconds", "Time to write and sync a model version")
        self.update_staleness = histogram(
            "metisfl_update_staleness",
            "Number of versions that were committed while an update was trained; 0 in synchronous rounds",
            _STALENESS,
        )

        self._learners = gauge(
            "metisfl_learners",
            "Learners that train, by state: desired (expected), connected (with an open task stream), ready (able to "
            "take tasks), participating (in the current round)",
            "state",
        )
        self._awaited_sites = gauge(
            "metisfl_awaited_sites", "Absent learners of an external group that training is waiting for", "group"
        )
        self._awaited_seconds = gauge(
            "metisfl_awaited_seconds",
            f"How long the run has been waiting, for each of up to {MAX_WORK_SERIES} absent learners that it needs",
            "learner",
            registry=round_registry,
        )
        self._absent = gauge(
            "metisfl_learner_absent",
            "1 for each learner that is expected or has joined, and is not there; only in federations of up to "
            f"{MAX_WORK_SERIES} learners",
            "learner",
            "group",
            registry=round_registry,
        )

        self._work_seconds = gauge(
            "metisfl_work_seconds",
            f"Duration so far of a learner's activity that has lasted a minute, for up to {MAX_WORK_SERIES} learners",
            "learner",
            "activity",
            registry=round_registry,
        )
        self._work_ratio = gauge(
            "metisfl_work_progress_ratio",
            "How far a long activity is, from 0 to 1, if known",
            "learner",
            "activity",
            registry=round_registry,
        )
        self._work_remaining = gauge(
            "metisfl_work_remaining_seconds",
            "Estimated time that a long activity still needs",
            "learner",
            "activity",
            registry=round_registry,
        )
        self._work_stalled = gauge(
            "metisfl_work_stalled", "1 if a long activity has not advanced for unusually long", "learner", "activity"
        )

        transfer_bytes = counter(
            "metisfl_transfer_bytes",
            "Bytes of models after encoding and compression, by direction: sent to learners, received from them",
            "direction",
            registry=round_registry,
        )
        # Looked up once, because these two are updated for every chunk.
        self._sent = transfer_bytes.labels(federation, "sent")
        self._received = transfer_bytes.labels(federation, "received")
        uploads = counter(
            "metisfl_uploads",
            "Finished uploads by outcome: accepted, duplicate, late, rejected",
            "outcome",
            registry=round_registry,
        )
        # Start at 0, because a rate needs a value before the first event.
        outcomes = ("accepted", "duplicate", "late", "rejected")
        self._uploads = {outcome: uploads.labels(federation, outcome) for outcome in outcomes}

        self._loop_seconds = counter(
            "metisfl_loop_cpu_seconds",
            "CPU time of the event loop by process: main, transfers-0, ...; a loop can use at most one core",
            "process",
            registry=round_registry,
        )

        self.output_pending = gauge(
            "metisfl_output_pending", "Model versions still to be copied to spec.output"
        ).labels(**labels)
        self._output_uploads = counter(
            "metisfl_output_uploads", "Deliveries of models to spec.output by outcome: delivered, failed", "outcome"
        )
        for outcome in ("delivered", "failed"):
            self._output_uploads.labels(federation, outcome)

        self.undefined = counter(
            "metisfl_undefined_metrics", "Values of model metrics that were not finite, and left out of the means"
        ).labels(**labels)
        self._evaluators = gauge(
            "metisfl_evaluators", "Evaluators by state: desired, connected, working (on a version)", "state"
        )
        self.evaluations_missed = counter(
            "metisfl_evaluations_missed", "Versions that an evaluator skipped because it was busy or not connected"
        ).labels(**labels)
        self._model_metric = gauge(
            "metisfl_model_metric",
            f"Newest metrics of the model by source: Learners, Evaluators; up to {MAX_METRIC_SERIES} names for each",
            "metric",
            "source",
        )
        self._learner_metric = gauge(
            _LEARNER_METRIC,
            f"Newest metrics of the model on one learner's held-out data, for the first {MAX_LEARNER_SERIES} pairs of "
            "learner and metric; only for requests with a token, and none for sites that join with --no-report",
            "learner",
            "metric",
        )

        self._privacy = gauge(
            "metisfl_privacy_epsilon", "Epsilon of differential privacy by kind: spent, budget", "kind"
        )
        self._privacy_incomplete = gauge("metisfl_privacy_incomplete", "1 if the spent epsilon is only a lower bound")

        self._learner_series: set[tuple[str, str]] = set()
        self._federation = federation
        self.bytes_sent = 0
        self.bytes_received = 0

    def learners(self, state: str, count: int) -> None:
        self._learners.labels(self._federation, state).set(count)

    def awaited_sites(self, counts: Mapping[str, int]) -> None:
        """Set the number of awaited sites by group. Other groups lose their series."""
        self._awaited_sites.clear()
        for group, count in counts.items():
            self._awaited_sites.labels(self._federation, group).set(count)

    def awaited_learners(self, learners: Sequence[str], seconds: float) -> None:
        """Export the learners that the run has been waiting for. Others lose their series."""
        self._awaited_seconds.clear()
        for learner in learners[:MAX_WORK_SERIES]:
            self._awaited_seconds.labels(self._federation, learner).set(seconds)

    def absent_learners(self, learners: Iterable[str]) -> None:
        """Export the learners that are not there. Others lose their series."""
        self._absent.clear()
        for learner in learners:
            self._absent.labels(self._federation, learner, learner.rpartition("-")[0]).set(1)

    def long_work(self, works: Mapping[str, WorkDocument], stalled_members: Iterable[str] = ()) -> None:
        """Export the long work of learners, beginning with what has stalled. Other learners lose their series.

        `stalled_members` are learners behind aggregators, of which nothing else is known.
        """
        for gauge in (self._work_seconds, self._work_ratio, self._work_remaining, self._work_stalled):
            gauge.clear()
        for member in stalled_members:
            self._work_stalled.labels(self._federation, member, "").set(1)
        for learner in sorted(works, key=lambda name: not works[name].stalled)[:MAX_WORK_SERIES]:
            work = works[learner]
            labels = (self._federation, learner, work.activity)
            self._work_seconds.labels(*labels).set(work.seconds)
            self._work_stalled.labels(*labels).set(work.stalled)
            if work.fraction:
                self._work_ratio.labels(*labels).set(work.fraction)
            if work.seconds_left is not None:
                self._work_remaining.labels(*labels).set(work.seconds_left)

    def evaluators(self, state: str, count: int) -> None:
        self._evaluators.labels(self._federation, state).set(count)

    def privacy(self, spent: float, budget: float, *, incomplete: bool) -> None:
        self._privacy_incomplete.labels(self._federation).set(incomplete)
        self._privacy.labels(self._federation, "spent").set(spent)
        self._privacy.labels(self._federation, "budget").set(budget)

    def sent(self, count: int) -> None:
        if not self.secret_rounds:
            self.bytes_sent += count
        self._sent.inc(count)

    def received(self, count: int) -> None:
        if not self.secret_rounds:
            self.bytes_received += count
        self._received.inc(count)

    def loop_cpu(self, process: str, seconds: float) -> None:
        self._loop_seconds.labels(self._federation, process).inc(seconds)

    def upload(self, outcome: str) -> None:
        self._uploads[outcome].inc()

    def upload_to_output(self, outcome: str) -> None:
        self._output_uploads.labels(self._federation, outcome).inc()

    def model_metrics(self, values: Mapping[str, float], source: str) -> None:
        """Export the metrics of one version.

        Earlier metrics that it lacks become NaN, so that a diverged model does not show an old loss.
        """
        earlier_as_nan = dict.fromkeys(self._model_metrics.get(source, ()), math.nan)
        for name, value in {**earlier_as_nan, **values}.items():
            self.model_metric(name, value, source)

    def model_metric(self, name: str, value: float, source: str) -> None:
        """Export one metric of the model. Learners choose the names of metrics, and Prometheus keeps a series for each
        name. So only the first MAX_METRIC_SERIES names are exported."""
        exported_names = self._model_metrics.setdefault(source, set())
        if name not in exported_names and len(exported_names) >= MAX_METRIC_SERIES:
            if source not in self._full_sources:
                self._full_sources.add(source)
                self._log.warning(
                    "%s report more than %d metrics: '%s' and other new ones are not exported to Prometheus; the "
                    "history contains them",
                    source,
                    MAX_METRIC_SERIES,
                    name,
                )
            return
        exported_names.add(name)
        self._model_metric.labels(self._federation, name, source).set(value)

    def end_series_of_others(self, members: Container[str]) -> None:
        """End the series of all learners but `members`, whose last values would otherwise be exported for ever."""
        for learner, name in list(self._learner_series):
            if learner not in members:
                self._learner_series.remove((learner, name))
                self._learner_metric.remove(self._federation, learner, name)

    def learner_metrics(self, learner: str, values: Mapping[str, float]) -> None:
        """Export a learner's own metrics. Only the first MAX_LEARNER_SERIES pairs of learner and metric are
        exported."""
        for name, value in values.items():
            if (learner, name) not in self._learner_series:
                if len(self._learner_series) == MAX_LEARNER_SERIES:
                    continue
                self._learner_series.add((learner, name))
                if len(self._learner_series) == MAX_LEARNER_SERIES:
                    self._log.warning(
                        "Prometheus gets the metrics of single learners up to %d series; GET /v1/evaluations has all",
                        MAX_LEARNER_SERIES,
                    )
            self._learner_metric.labels(self._federation, learner, name).set(value)
