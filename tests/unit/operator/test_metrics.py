"""What the operator tells Prometheus of itself."""

import pytest
from prometheus_client import CollectorRegistry

from metisfl_operator.metrics import OperatorMetrics
from metisfl_operator.reconcile.reconciler import InvalidFederationError
from metisfl_operator.watching.resync import WatchedFederation, watched
from tests.support.loopback import LOOPBACKS, answering


@pytest.fixture
def metrics() -> OperatorMetrics:
    return OperatorMetrics(CollectorRegistry())


def value(metrics: OperatorMetrics, name: str, **labels: str) -> float | None:
    return metrics.registry.get_sample_value(name, labels)


@pytest.mark.parametrize(
    ("error", "result"), [(None, "success"), (InvalidFederationError("x"), "invalid"), (RuntimeError("x"), "error")]
)
def test_looks_are_counted_by_result_and_timed(metrics: OperatorMetrics, error: Exception | None, result: str) -> None:
    clock = iter((10.0, 10.2))

    def look() -> None:
        with metrics.reconciling(lambda: next(clock)):
            if error:
                raise error

    if error:
        with pytest.raises(type(error)):
            look()
    else:
        look()
    counts = {
        each: value(metrics, "metisfl_operator_reconciles_total", result=each)
        for each in ("success", "invalid", "error")
    }
    assert counts == {**dict.fromkeys(counts, 0), result: 1}
    assert value(metrics, "metisfl_operator_reconcile_seconds_sum") == pytest.approx(0.2)


def test_federations_and_the_watch_are_looked_up_when_scraped(metrics: OperatorMetrics) -> None:
    index = {
        ("ns", "a"): WatchedFederation(1, state="progressing"),
        ("ns", "b"): WatchedFederation(1, state="failed"),
    }
    lag = [0.0]
    metrics.follow(lambda: index, lambda: lag[0])
    assert value(metrics, "metisfl_operator_federations", state="failed") == 1
    del index["ns", "b"]
    lag[0] = 7.0
    assert value(metrics, "metisfl_operator_federations", state="failed") == 0
    assert value(metrics, "metisfl_operator_federations", state="progressing") == 1
    assert value(metrics, "metisfl_operator_watch_lag_seconds") == 7.0


def test_conditions_follow_the_watch_and_end_with_their_federation(metrics: OperatorMetrics) -> None:
    def exported() -> list[tuple[str, ...]]:
        (family,) = (each for each in metrics.registry.collect() if each.name.endswith("_condition"))
        return [tuple(sample.labels.values()) for sample in family.samples]

    index: dict[tuple[str, str], WatchedFederation] = {}
    metrics.follow(lambda: index, lambda: 0.0)
    for status, reason in (("True", "Serving"), ("False", "Unschedulable")):
        condition = {"type": "ControllerAvailable", "status": status, "reason": reason, "message": "text"}
        condition |= {"observedGeneration": 1, "lastTransitionTime": "2024-05-01T10:00:00Z"}
        index["ns", "a"] = watched({"metadata": {"generation": 1}, "status": {"conditions": [condition]}})
        assert exported() == [("ns", "a", "ControllerAvailable", status, reason)]
    index.clear()
    assert exported() == []


def test_the_port_answers_on_ipv4_and_ipv6(metrics: OperatorMetrics) -> None:
    with metrics.serve(0) as server:
        found = answering(server.server_port)
        server.shutdown()
    assert found == LOOPBACKS
