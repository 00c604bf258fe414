"""The result of a run in the status of its Federation, and in the commands that show the status."""

from datetime import UTC, datetime

import pytest

from metisfl.api import FederationState, MetricValue, ResultDocument, TrainedOn
from metisfl.spec.status import FederationStatus
from metisfl_driver.cluster import formatting
from metisfl_operator.reconcile.lifecycle import Lifecycle
from metisfl_operator.reconcile.observe import Observed
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.reconcile.status import status_of
from tests.support.cluster_answers import federation as resource
from tests.support.local_samples import overfitted, record

NOTHING_WRITTEN = FederationStatus()


@pytest.fixture
def status(federation, owner):
    def status(document, previous=NOTHING_WRITTEN, **spec):
        return status_of(
            Situation(
                owner=owner,
                federation=federation(**spec),
                stage=Lifecycle.FINISHED,
                observed=Observed({}, document=document),
                awaited=2,
                previous=previous,
                now=datetime(2024, 5, 1, 10, tzinfo=UTC),
            )
        )

    return status


def values(metrics):
    return {metric.name: float(metric.value) for metric in metrics}


def with_result():
    run = overfitted()
    result = ResultDocument(version=2, sha256="ef" * 32, metrics=run.best_model.metrics)
    trained_on = TrainedOn(examples=900, learners=3, members=4, missing=["silo-b-1"])
    return run.document.model_copy(update={"result": result, "trained_on": trained_on})


def test_the_result_is_the_best_version_and_released_fields_describe_the_last_one(status):
    written = status(with_result())
    assert (written.result.version, values(written.result.metrics)) == (2, {"accuracy": 0.97, "loss": 0.25})
    assert (written.global_model.version, values(written.metrics)["loss"]) == (4, 0.555)
    assert status(None, previous=written).result == written.result, "it outlasts the controller"

    shown = resource() | {"status": written.model_dump(mode="json", by_alias=True, exclude_none=True)}
    assert formatting.metric(shown) == "accuracy 0.97"
    assert formatting.result_lines(shown) == [
        "  result    version 2, the best one",
        "  accuracy  0.97",
        "  loss      0.25",
        "  data      900 examples at 3 of 4 sites; none from silo-b-1",
    ]
    assert "0.555" not in "\n".join(formatting.details(shown))


@pytest.mark.parametrize(("examples", "remark"), [(360, ""), (270, ", on 270 of 360 held-out examples")])
@pytest.mark.parametrize(("error", "value"), [(None, "0.9"), (0.02, "0.9 ± 0.02")])
def test_a_metric_says_if_a_site_has_not_evaluated_the_result(status, examples, remark, error, value):
    accuracy = MetricValue(name="accuracy", value=0.9, version=2, examples=examples, error=error)
    written = status(record(2).document.model_copy(update={"metrics": [accuracy]}))
    assert written.metrics == written.result.metrics

    shown = resource() | {"status": written.model_dump(mode="json", by_alias=True, exclude_none=True)}
    noise = ", ± is the standard error of the privacy noise" if error else ""
    assert formatting.result_lines(shown)[0] == f"  accuracy  {value}{remark}{noise}"


def test_until_there_is_a_result_the_newest_evaluated_version_stands_in(status):
    document = record(4, FederationState.TRAINING).document.model_copy(update={"metrics": record(3).document.metrics})
    written = status(document)
    assert (written.result.version, written.result.metrics, written.result.sha256) == (3, written.metrics, None)
