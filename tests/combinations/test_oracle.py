"""The oracle is independent of the product, and fails for a run whose results were changed."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.combinations.factors import parse
from tests.combinations.oracle import Record, check
from tests.combinations.plan import Plan
from tests.combinations.run import run

ROW = "optimizer=Adam,clipping=yes,frozen=yes,personal=yes,evaluator=yes,undefined_metric=yes"


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    plan, folder = Plan(parse(ROW)), tmp_path_factory.mktemp("run")
    run(plan, folder)
    check(Record(plan, folder))
    return folder


@pytest.mark.parametrize(
    ("expected", "message"),
    [
        ("weighting=Participants", "version 1, .* is wrong"),
        ("rule=FedNova", "version 1, .* is wrong"),
        ("optimizer=Yogi", "version 1, .* is wrong"),
        ("clipping=no", "version ., .* is wrong"),
        ("codec=Float16", "the model of .* is wrong"),
        ("selection=RoundRobin", "version 1 has updates of"),
        ("initial_model=yes", "version 0 is wrong"),
        ("tied=yes", "the published model has wrong tensors"),
        ("undefined_metric=no", "score of version 0 is wrong"),
        ("masks=yes", "without masks"),
        ("baseline=yes", "0 evaluations have metrics of a local baseline"),
    ],
)
def test_a_run_that_ignored_a_setting_fails(folder: Path, expected: str, message: str) -> None:
    with pytest.raises(AssertionError, match=message):
        check(Record(Plan(parse(f"{ROW},{expected}")), folder))


def test_a_small_error_in_one_parameter_fails(folder: Path) -> None:
    record = Record(Plan(parse(ROW)), folder)
    record.versions[4][-1] += 1e-5
    with pytest.raises(AssertionError, match=r"version 4, .* is wrong"):
        check(record)


@pytest.mark.parametrize("source", ["metrics", "evaluatorMetrics"])
def test_a_small_error_in_one_metric_fails(folder: Path, source: str) -> None:
    record = Record(Plan(parse(ROW)), folder)
    record.summary["models"][4][source][0]["value"] += 1e-8
    with pytest.raises(AssertionError, match=r"loss of version 4 .*is wrong"):
        check(record)


def test_the_oracle_imports_nothing_of_the_product() -> None:
    code = "import sys, tests.combinations.oracle; print([m for m in sys.modules if m.startswith('metisfl')])"
    assert subprocess.check_output([sys.executable, "-c", code], cwd=Path(__file__).parents[2], text=True) == "[]\n"
