"""This project's side of the comparison for real; the other systems would need the network to be installed."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from benchmarks.compare.__main__ import main
from benchmarks.compare.results import file_of, read_runs
from benchmarks.compare.training import __main__ as training
from benchmarks.compare.training import records
from benchmarks.report import page


@pytest.mark.slow
def test_this_project_is_compared_with_itself(tmp_path: Path) -> None:
    outcome = CliRunner().invoke(main, ["--quick", "--only", "metisfl", "--output", str(tmp_path)])
    assert outcome.exit_code == 0, outcome.output

    [aggregations] = read_runs(file_of(tmp_path, "aggregate"))
    assert [result["path"] for result in aggregations.results] == ["FedAvg kernel", "engine"]
    assert {result["inputs_crc32"] for result in aggregations.results} == {aggregations.results[0]["inputs_crc32"]}
    for result in aggregations.results:
        assert (result["learners"], result["parameters"], result["layout"]) == (2, 10_000, "uniform16")
        assert 0 < result["max_abs_error"] <= 2e-7
        assert 0 < result["seconds_min"] <= result["seconds_median"]

    [rounds] = read_runs(file_of(tmp_path, "stress"))
    assert [result["setup"] for result in rounds.results] == [
        "clear text, nothing stored",
        "by default: mutual TLS, every version stored",
    ]
    assert all(result["seconds_min"] > 0 for result in rounds.results)
    assert not aggregations.skipped + rounds.skipped
    assert rounds.command == "python -m benchmarks.compare --only metisfl --quick"
    assert rounds.versions["metisfl"]["metisfl-operator"]

    text = page.render(tmp_path, tmp_path / "images")
    assert "metisfl-operator: engine" in text
    assert str(tmp_path) not in text + file_of(tmp_path, "stress").read_text()


@pytest.mark.slow
def test_the_deployment_and_the_simulator_train_the_same_model(tmp_path: Path) -> None:
    systems = ["--system", "run", "--system", "simulate"]
    outcome = CliRunner().invoke(training.main, ["--case", "2x100k", *systems, "--repeats=1", f"--output={tmp_path}"])
    assert outcome.exit_code == 0, outcome.output

    run, simulation = records.read(tmp_path)
    assert [each.is_rounding for each in records.differences([run, simulation])] == [True, True]
    assert run.rounds == simulation.rounds == run.case.last_round
