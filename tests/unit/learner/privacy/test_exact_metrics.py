"""A site that requires masks is warned when its own exact metrics leave."""

import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.policy import PolicySpec
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.privacy.rules import PolicyRules


@pytest.mark.parametrize(
    ("policy", "sent", "warnings"),
    [({"secureAggregation": {}}, 1, 2), ({"secureAggregation": {}, "metrics": []}, 0, 0), ({}, 1, 0)],
)
def test_the_warning_comes_exactly_if_masks_are_required_and_metrics_leave(policy, sent, warnings):
    gate, reasons = Gate(PolicyRules(PolicySpec.model_validate(policy))), []
    fields = {"examples": 150, "metrics": [{"name": "accuracy", "value": 148 / 150}]}
    evaluation, report = pb.Evaluation(**fields), pb.TrainingReport(**fields)
    gate.release_evaluation(evaluation, lambda reason, _: reasons.append(reason), protected=False)
    gate.release_update(report, lambda reason, _: reasons.append(reason))
    assert len(evaluation.metrics) == len(report.metrics) == sent
    assert reasons == ["MetricsNotMasked"] * warnings
