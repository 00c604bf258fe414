"""Warnings of a run with real processes."""

import json

import numpy as np
import pytest

import metisfl
from metisfl_learner import Evaluation, Learner, TrainingResult
from tests.support.in_process import federation


@pytest.mark.slow
def test_a_warning_behind_two_aggregators_reaches_result_summary_and_report(tmp_path):
    class Dropping(Learner):
        train_examples = test_examples = 1

        def initial_weights(self):
            return {"w": np.zeros(2, np.float32)}

        def train(self, weights, task):
            self.context.warn("RowsDropped", "no label")
            return TrainingResult({"w": weights["w"] + 1}, 1)

        def evaluate(self, weights):
            return Evaluation(1, {"loss": 1.0})

    groups = [{"name": "north", "aggregator": {"learners": 1, "levels": [1]}}]
    result = metisfl.run(federation(1, 2, learnerGroups=groups), Dropping, output=tmp_path / "out", progress=False)
    (warning,) = result.warnings
    assert (warning.reason, warning.message, warning.rounds) == ("RowsDropped", "no label", 2)
    assert warning.learner.split("/")[::2] == ["north-0", "learners-0"]
    assert f"warning: {warning}" in result.summary
    assert json.loads((result.folder / "summary.json").read_text())["warnings"] == [warning.model_dump(by_alias=True)]
    assert warning.learner in result.report.read_text()
