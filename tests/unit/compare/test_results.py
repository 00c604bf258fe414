"""Which runs a file of results keeps."""

import sys
from pathlib import Path

import pytest

from benchmarks.compare import plan, runner
from benchmarks.compare.results import read_runs, write_runs
from benchmarks.compare.work import Work
from tests.support import comparison_samples as samples


def test_the_stress_test_repeats_each_chosen_size() -> None:
    works = plan.stress(["50x1M", "10x100k"], rounds=3, runs=2, quick=False)

    assert [work.name for work in works] == ["50 × 1M", "50 × 1M", "10 × 100k", "10 × 100k"]
    assert len(plan.stress([], rounds=3, runs=1, quick=False)) == len(plan.STRESS_SIZES)


def test_only_the_two_largest_sizes_have_a_single_round_by_default() -> None:
    def single(rounds: int | None) -> list[str]:
        return [work.name for work in plan.stress([], rounds, runs=1, quick=False) if work.repetitions < 3]

    assert single(None) == ["50 × 10M", "200 × 10M"]
    assert single(3) == []


def test_runs_come_back_as_they_were_written(tmp_path: Path) -> None:
    runs = [samples.rounds(metisfl=0.1), samples.rounds(metisfl=0.2, flower=1.0)]

    write_runs(tmp_path / "stress.json", runs)

    assert read_runs(tmp_path / "stress.json") == runs


def test_a_run_is_dropped_once_newer_ones_have_measured_all_of_it(tmp_path: Path) -> None:
    runs = [samples.rounds(metisfl=0.1), samples.rounds(flower=1.0), samples.rounds(metisfl=0.2, flower=2.0)]

    write_runs(tmp_path / "stress.json", runs)

    assert read_runs(tmp_path / "stress.json") == runs[:2]


def test_a_run_that_skips_a_system_keeps_the_earlier_results(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path, earlier = tmp_path / "stress.json", samples.rounds(metisfl=0.2, nvflare=3.0)
    write_runs(path, [earlier])
    monkeypatch.setattr(runner, "python_of", lambda system, tell: Path(sys.executable))
    too_many = [Work(learners, 20, "uniform16", ((20,),), repetitions=1) for learners in (60, 70)]

    newer = runner.Comparison(["nvflare"], "", print).stress(too_many, path)

    assert read_runs(path) == [newer, earlier]
