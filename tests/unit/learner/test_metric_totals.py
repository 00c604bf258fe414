"""What a site remembers of the totals that it has helped to open."""

from unittest.mock import Mock

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.roster import alias_of
from metisfl.wire.masked_metrics import MEAN, MetricsQuestion
from metisfl_learner.privacy.masking import Masks
from metisfl_learner.privacy.metric_totals import MetricTotals

SITES = sorted(map(alias_of, "abc"))


def refusal(folder, version, examples):
    """Start the site, take it through one total, and return its first failure."""
    masks = Mock(Masks)
    masks.begin.return_value = masks.respond.return_value = pb.LearnerMessage()
    totals = MetricTotals(Mock(), folder)
    totals.accept(Mock(federation_uid="uid", earlier_uids=[], learner_id="a"))
    totals.hold(pb.Evaluation(model_version=version, examples=examples, metrics=[{"name": "loss"}]), 1, "digest")
    steps = [
        pb.SumTask(question=MetricsQuestion(version, SITES, {"loss": MEAN}).to_json()),
        pb.SumTask(masking={"roster": {"members": [{}] * 3}}),
        pb.SumTask(masking={"contributors": {"positions": [0, 1, 2]}}),
    ]
    return next(filter(None, (totals.reply(step, masks).failure for step in steps)), "")


def test_a_version_is_opened_again_only_with_as_many_examples(tmp_path):
    assert refusal(tmp_path, 3, 40) == refusal(tmp_path, 3, 40) == ""
    assert "already opened" in refusal(tmp_path, 3, 41)
    assert refusal(tmp_path, 4, 41) == ""
