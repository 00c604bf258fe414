"""A site is never lost for one bad number, and code that never works is told at once."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from metisfl_driver.local.results.record import RunRecord
from tests.support.local_runs import Starter

FEDERATION = """
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: odd}
spec:
  learner: {entrypoint: "odd_learner:OddLearner"}
  training: {epochs: 5, batchSize: 8, learningRate: "0.1"}
  termination: {maxRounds: 4}
  learnerGroups: [{name: site, replicas: 3}]
"""


@pytest.fixture
def start_odd(tmp_path: Path, preloaded_torch: None) -> Iterator[Starter]:
    shutil.copy(Path(__file__).parent / "odd_learner.py", tmp_path)
    starter = Starter(tmp_path, FEDERATION, "", forked=True)
    yield starter
    starter.end()


def test_bad_numbers_and_an_exception_cost_a_site_no_more_than_those_updates(start_odd: Starter) -> None:
    troubles = 'learner.parameters={"site-1": "one class", "site-2": "bad round"}'
    run = start_odd("--json", "--set", troubles)
    code, out, err = run.finish()
    assert code == 0, err
    record = RunRecord.model_validate_json((run.output / "summary.json").read_text())
    everybody = ["site-0", "site-1", "site-2"]
    assert [entry.contributors for entry in record.rounds] == [everybody, everybody[:2], everybody[:2], everybody]
    assert [entry.attempts for entry in record.rounds] == [1, 1, 1, 1]
    assert set(record.restarts.values()) == {0}
    metrics = {metric.name: metric for metric in record.document.metrics}
    assert metrics["auc"].examples < metrics["accuracy"].examples, "of the sites where it is defined"
    assert json.loads(out.splitlines()[-1])["metrics"]["accuracy"] > 0.9
    log = (run.output / "logs" / "site-2.log").read_text()
    assert "train() returned nan or infinity in 39 of 39 values of tensor 'w'" in log
    assert "train() raised KeyError: 'ward 7' (odd_learner.py, line" in log


def test_when_nobodys_code_works_the_run_ends_at_once_with_the_exception(start_odd: Starter) -> None:
    troubles = 'learner.parameters={"site-0": "always", "site-1": "always", "site-2": "always"}'
    run = start_odd("--json", "--set", troubles)
    code, out, _ = run.finish()
    assert code == 1
    summary = json.loads(out.splitlines()[-1])
    assert summary["reason"] == "LearnersFailed"
    assert "arrived: site-0" in summary["message"]
    assert ": train() raised KeyError: 'ward 7' (odd_learner.py, line" in summary["message"]
