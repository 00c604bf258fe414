"""The operator's own Prometheus metrics. The registry is passed in; there is no global state."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from metisfl_operator.queue import Key
from metisfl_operator.reconcile.reconciler import InvalidFederationError
from metisfl_operator.resync import STATES, WatchedFederation

_SECONDS = (0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30)


class OperatorMetrics:
    """Number and duration of reconciliations, and whether the operator still receives events."""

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
        self._refused = Counter(
            "metisfl_operator_statuses_refused",
            "Status updates that the API server rejected in part; the log lists the fields",
            registry=registry,
        )
        self._federations = Gauge(
            "metisfl_operator_federations", f"Federations by state: {', '.join(STATES)}", ("state",), registry=registry
        )
        self._lag = Gauge(
            "metisfl_operator_watch_lag_seconds",
            "How long the watch has been behind the API server; 0 if it is up to date",
            registry=registry,
        )

    def status_refused(self) -> None:
        self._refused.inc()

    @contextmanager
    def reconciling(self, monotonic: Callable[[], float] = time.monotonic) -> Iterator[None]:
        """Counts and times the block. Exceptions are passed on."""
        began, result = monotonic(), "success"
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
        """Gauges whose values are computed when they are scraped."""
        self._lag.set_function(lag_seconds)

        def count(state: str) -> float:
            return sum(entry.state == state for entry in index().values())

        for state in STATES:
            self._federations.labels(state).set_function(partial(count, state))
        self.registry.register(_Queued(index))


@dataclass(frozen=True)
class _Queued(Collector):
    index: Callable[[], Mapping[Key, WatchedFederation]]

    def collect(self) -> Iterator[GaugeMetricFamily]:
        family = GaugeMetricFamily(
            "metisfl_operator_federation_queued",
            "1 for each federation that waits in a queue",
            labels=("federation_namespace", "federation", "reason"),
        )
        for key, entry in self.index().items():
            if entry.queued:
                family.add_metric((*key, entry.queued), 1)
        yield family
