"""The operator's own Prometheus metrics. The registry is passed in; there is no global state."""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from threading import Thread

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, MetricsHandler
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from metisfl.host.listening import ALL_ADDRESSES, HttpServer
from metisfl_operator.reconcile.reconciler import InvalidFederationError
from metisfl_operator.watching.overview import GAUGES
from metisfl_operator.watching.queue import Key
from metisfl_operator.watching.resync import STATES, WatchedFederation

_SECONDS = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30)


class OperatorMetrics:
    """The federations' conditions, the reconciliations, and whether the operator still receives events."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self.registry = registry
        self._reconciles = Counter(
            "metisfl_operator_reconciles",
            "Reconciliations by result: success, invalid (the spec), error (retried)",
            ("result",),
            registry=registry,
        )
        for result in ("success", "invalid", "error"):
            self._reconciles.labels(result)
        self._seconds = Histogram(
            "metisfl_operator_reconcile_seconds", "Duration of a reconciliation", registry=registry, buckets=_SECONDS
        )
        self.refused_statuses = Counter(
            "metisfl_operator_statuses_refused",
            "Status updates that the API server rejected in part; the log lists the fields",
            registry=registry,
        )
        self._federations = Gauge(
            "metisfl_operator_federations", f"Federations by state: {', '.join(STATES)}", ("state",), registry=registry
        )
        self.leader = Gauge(
            "metisfl_operator_leader", "1 if this replica reconciles and reports the federations", registry=registry
        )
        self._lag = Gauge(
            "metisfl_operator_watch_lag_seconds",
            "How long the watch has been behind the API server; 0 if it is up to date",
            registry=registry,
        )
        self._namespace_refused = Gauge(
            "metisfl_operator_namespace_refused",
            "For each of the chart's `namespaces`: 1 if the operator may not list its federations, otherwise 0",
            ("federation_namespace",),
            registry=registry,
        )

    def serve(self, port: int) -> HttpServer:
        """Answer Prometheus in a thread, until the server is shut down. Raises OSError."""
        server = HttpServer((ALL_ADDRESSES, port), MetricsHandler.factory(self.registry))
        Thread(target=server.serve_forever, name="metrics", daemon=True).start()
        return server

    @contextmanager
    def reconciling(self, monotonic: Callable[[], float] = time.monotonic) -> Iterator[None]:
        """Measure the duration of the `with` block, and count it by its result. Exceptions are passed on."""
        began = monotonic()
        result = "success"
        try:
            yield
        except InvalidFederationError:
            result = "invalid"
            raise
        except Exception:
            result = "error"
            raise
        finally:
            self._reconciles.labels(result).inc()
            self._seconds.observe(monotonic() - began)

    def follow(self, index: Callable[[], Mapping[Key, WatchedFederation]], lag_seconds: Callable[[], float]) -> None:
        """Register the gauges whose values are computed when they are scraped."""
        self._lag.set_function(lag_seconds)

        def count(state: str) -> float:
            return sum(entry.state == state for entry in index().values())

        for state in STATES:
            self._federations.labels(state).set_function(partial(count, state))
        self.registry.register(_EachFederation(index))

    def follow_namespaces(self, namespaces: Iterable[str], is_refused: Callable[[str], bool]) -> None:
        for namespace in namespaces:
            self._namespace_refused.labels(namespace).set_function(partial(is_refused, namespace))


@dataclass(frozen=True)
class _EachFederation(Collector):
    """Collects the gauges for each federation's status.

    It reads what the watch has reported, so the series need no reconciliation, and end when a federation is deleted.
    """

    index: Callable[[], Mapping[Key, WatchedFederation]]

    def collect(self) -> Iterator[GaugeMetricFamily]:
        # Prometheus sets the label `namespace` to that of the operator's pod.
        federation = ("federation_namespace", "federation")
        conditions = GaugeMetricFamily(
            "metisfl_operator_federation_condition",
            "1 for each condition in the status of a federation; the status is True or False",
            labels=(*federation, "condition", "status", "reason"),
        )
        queued = GaugeMetricFamily(
            "metisfl_operator_federation_queued",
            "1 for each federation that waits in a queue",
            labels=(*federation, "reason"),
        )
        gauges = {
            name: GaugeMetricFamily(f"metisfl_operator_federation_{name}", meaning, labels=(*federation, *labels))
            for name, (labels, meaning) in GAUGES.items()
        }
        for key, entry in self.index().items():
            for figure in entry.figures:
                gauges[figure.gauge].add_metric((*key, *figure.labels), figure.value)
            for condition in entry.conditions:
                conditions.add_metric((*key, *condition), 1)
            if entry.queued:
                queued.add_metric((*key, entry.queued), 1)
        yield from (conditions, queued, *gauges.values())
