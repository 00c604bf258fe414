"""The digits with learners in turns and an evaluator beside them, as `metisfl run` has them."""

import itertools
import json
from pathlib import Path

import pytest

from metisfl_driver.local.results.record import RunRecord
from tests.support import commands
from tests.support.local_runs import report_data

FEDERATION = """
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: digits}
spec:
  learner: {entrypoint: "metisfl_learner.examples.digits:DigitsLearner", parameters: {alpha: "100"}}
  training: {epochs: 10, batchSize: 32, learningRate: "0.2"}
  selection: {type: RoundRobin, roundRobin: {learners: 1}}
  aggregation: {weighting: CompletedBatches}
  controller: {keepVersions: 100}
  termination: {maxRounds: 2000, targetMetric: {name: accuracy, atLeast: "0.8", patience: 2, source: Evaluators}}
  learnerGroups:
    - {name: silo, replicas: 2}
    - {name: judge, role: Evaluator}
"""


@pytest.mark.usefixtures("preloaded_torch")
def test_an_evaluators_metrics_end_a_run_and_stand_apart(tmp_path: Path) -> None:
    file, output = tmp_path / "federation.yaml", tmp_path / "out"
    file.write_text(FEDERATION)
    done = commands.run(("run", file, "--output", output, "--json"), tmp_path)
    assert done.returncode == 0, done.stderr
    summary = json.loads(done.stdout.splitlines()[-1])
    record = RunRecord.model_validate_json((output / "summary.json").read_text())
    (judge,) = record.document.evaluators
    # Every held-out image, where each learner has a half of them.
    assert judge.test_examples == sum(learner.test_examples for learner in record.document.learners)
    assert judge.evaluations >= 2
    assert record.document.reason == "TargetMetricReached"
    assert "2 evaluated versions in a row" in record.document.message
    assert summary["evaluatorMetrics"]["accuracy"] >= 0.8
    assert record.document.global_model is not None
    assert record.document.global_model.version == record.document.evaluator_metrics[0].version
    assert "evaluators' accuracy" in done.stderr
    report = report_data(output / "report.html")
    assert [evaluator.id for evaluator in report.evaluators] == ["judge-0"]
    assert any(entry.evaluator_metrics for entry in report.rounds)
    turns = [entry.participants for entry in record.rounds]
    assert all(len(participants) == 1 for participants in turns)
    assert all(before != after for before, after in itertools.pairwise(turns))
