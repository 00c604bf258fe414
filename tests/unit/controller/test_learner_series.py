"""Prometheus gets the metrics of the learners that belong to the federation."""

from prometheus_client import CollectorRegistry

from metisfl.logs import logger
from metisfl_controller.metrics import ControllerMetrics


def test_the_series_of_a_removed_learner_end():
    metrics = ControllerMetrics(CollectorRegistry(), "demo", logger("test"))

    def exported(learner):
        labels = {"federation": "demo", "learner": learner, "metric": "loss"}
        return metrics.registry.get_sample_value("metisfl_learner_metric", labels)

    for learner in ("a-0", "a-1"):
        metrics.learner_metrics(learner, {"loss": 0.5})
    metrics.end_series_of_others({"a-0"})
    assert (exported("a-0"), exported("a-1")) == (0.5, None)
    metrics.learner_metrics("a-1", {"loss": 0.25})
    assert exported("a-1") == 0.25
