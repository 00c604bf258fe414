"""The lines of `metisfl status` for a run on this machine."""

from types import SimpleNamespace

import pytest

from metisfl.api import MetricValue
from metisfl_driver.local.results.record import upgraded
from metisfl_driver.runs.folder_status import FolderStatus
from tests.support.local_samples import federation_document, overfitted, record, rounds


@pytest.mark.parametrize(("examples", "remark"), [(360, ""), (270, ", on 270 of 360 held-out examples")])
def test_a_metric_says_if_a_site_has_not_evaluated_the_result(examples, remark):
    accuracy = MetricValue(name="accuracy", value=0.9, version=2, examples=examples)
    document = federation_document(rounds(2)).model_copy(update={"metrics": [accuracy]})
    lines = FolderStatus("Complete", "", 2, document).lines("a", record(2).federation, "./a", is_running=False)
    assert f"accuracy 0.9 (version 2){remark}" in [" ".join(line.split()) for line in lines]


@pytest.mark.parametrize(
    ("run_record", "is_mock", "expected"),
    [
        (overfitted(), False, "result version 2, the best one"),
        (record(4), True, "data invented rows, because this is a mock run"),
    ],
)
def test_the_status_says_which_version_and_rows_its_metrics_describe(run_record, is_mock, expected):
    document = upgraded(run_record).document
    federation = SimpleNamespace(spec=run_record.federation.spec, is_mock=is_mock)
    lines = FolderStatus("Complete", "", 4, document).lines("a", federation, "./a", is_running=False)
    assert expected in [" ".join(line.split()) for line in lines]
