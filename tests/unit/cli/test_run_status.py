"""The lines of `metisfl status` for a run on this machine."""

from types import SimpleNamespace

import pytest

from metisfl.api import MetricValue
from metisfl_cli.run_folders.status import RunStatus, details
from tests.support.local_samples import federation_document, record, rounds


@pytest.mark.parametrize(("examples", "remark"), [(360, ""), (270, ", on 270 of 360 held-out examples")])
def test_a_metric_says_if_a_site_has_not_evaluated_the_result(examples, remark):
    accuracy = MetricValue(name="accuracy", value=0.9, version=2, examples=examples)
    document = federation_document(rounds(2)).model_copy(update={"metrics": [accuracy]})
    run = SimpleNamespace(federation=record(2).federation, identity=SimpleNamespace(federation="a"), is_running=False)
    lines = details(run, RunStatus("Complete", "", 2, document))
    assert f"accuracy 0.9 (version 2){remark}" in [" ".join(line.split()) for line in lines]
