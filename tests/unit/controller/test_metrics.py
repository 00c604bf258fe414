"""What learners choose does not decide how much Prometheus keeps."""

from unittest.mock import Mock

import pytest
from prometheus_client import CollectorRegistry, generate_latest

from metisfl.logs import logger
from metisfl_controller.conductor.monitoring.gauges import update_gauges
from metisfl_controller.metrics import MAX_METRIC_SERIES, ControllerMetrics


def test_names_of_model_metrics_are_bounded_and_the_log_says_so_once(caplog: pytest.LogCaptureFixture) -> None:
    registry = CollectorRegistry()
    metrics = ControllerMetrics(registry, "demo", logger("test"))
    for number in range(MAX_METRIC_SERIES + 5):
        metrics.model_metric(f"m{number}", 1.0, "Learners")
    metrics.model_metric("m0", 2.0, "Learners")
    metrics.model_metric("accuracy", 3.0, "Evaluators")
    lines = generate_latest(registry).decode().splitlines()
    shown = [line for line in lines if line.startswith("metisfl_model_metric{")]
    assert len(shown) == MAX_METRIC_SERIES + 1
    assert 'metisfl_model_metric{federation="demo",metric="m0",source="Learners"} 2.0' in shown
    assert 'metisfl_model_metric{federation="demo",metric="accuracy",source="Evaluators"} 3.0' in shown
    (record,) = caplog.records
    assert f"'m{MAX_METRIC_SERIES}' and other new ones" in record.getMessage()


def test_nobody_is_ready_once_the_federation_has_ended() -> None:
    metrics = ControllerMetrics(CollectorRegistry(), "test", logger("test"))
    connections, machine = Mock(), Mock(round=None, version=3, ready=["a-0", "a-1"], awaited=[])
    connections.registry.desired = connections.registry.desired_evaluators = connections.connected.return_value = 2
    connections.registry.learners = {}
    machine.plan.external_groups = ()
    machine.evaluators.present = {"judge-0": Mock(task="t")}
    for ended, ready, working in ((False, 2, 1), (True, 0, 0)):
        update_gauges(metrics, machine, connections, ended=ended)
        value = metrics.registry.get_sample_value
        assert value("metisfl_learners", {"federation": "test", "state": "ready"}) == ready
        assert value("metisfl_evaluators", {"federation": "test", "state": "working"}) == working
