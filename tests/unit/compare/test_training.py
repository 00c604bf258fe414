"""The benchmark with learners that train: its cases, its file of results, and its tables."""

import math
import subprocess
import sys
from dataclasses import replace

import pytest

from benchmarks.compare.training import records, usage
from benchmarks.compare.training.cases import DEPLOYMENTS, PLAN, SIMULATORS, SYSTEMS, Case, planned
from benchmarks.compare.training.records import Run
from benchmarks.report import page, sources
from benchmarks.report.training import Training
from metisfl.spec.controller import ControllerSpec
from metisfl_bench.memory import memory_bytes
from tests.support.comparison_samples import MACHINE

CHANGES = {"weights": [0.001, -0.002], "outputs": [4.0, 1.0]}
VERSIONS = {"metisfl-operator": "0.6.0", "flwr": "1.42.0", "nvflare": "2.9.0", "pfl": "0.6.0"}


def run(system, seconds=1.0, **fields):
    usual = Run(
        system=system,
        learners=10,
        model="1M",
        rounds=10,
        first_round_seconds=12.0,
        round_seconds=seconds,
        task_cpu_seconds=0.09,
        plain_cpu_seconds=0.05,
        memory_bytes=10**9,
        day="2026-01-31",
        commit="0123abc",
        versions=VERSIONS,
        machine=MACHINE,
        changes=CHANGES,
    )
    changed = replace(usual, **fields)
    return replace(changed, rounds=changed.case.last_round)


def rows(table):
    return table.splitlines()[2:]


def test_each_case_is_found_by_its_name():
    assert Case.parse("200x1M") == Case(200, "1M")
    assert [Case.parse(case.name) for case in PLAN] == list(PLAN)


def test_any_system_and_case_can_replace_those_of_the_plan():
    assert planned([], []) == PLAN
    assert planned([Case(10, "1M")], []) == {
        Case(10, "1M"): ("simulate", "pfl", "run", "flower-legacy", "nvflare-deployment")
    }
    assert planned([Case(3, "1M")], []) == {Case(3, "1M"): SYSTEMS}
    assert planned([], ["nvflare"]) == {case: ["nvflare"] for case in PLAN}


@pytest.mark.parametrize("name", ["1M", "x1M", "1x1M", "-3x1M", "10x2M"])
def test_an_unknown_case_is_refused_with_the_choices(name):
    with pytest.raises(ValueError, match="100k, 1M, 10M, ResNet-18"):
        Case.parse(name)


def test_more_learners_get_fewer_timed_rounds_within_bounds():
    assert [Case(learners, "1M").timed_rounds for learners in (2, 10, 20, 500)] == [12, 8, 4, 2]


def test_the_compared_model_is_among_the_versions_that_the_controller_keeps():
    case = Case(10, "1M")
    assert 0 < case.most_rounds - case.last_round < ControllerSpec().keep_versions


def test_parts_are_merged_and_a_new_commit_replaces_only_what_it_has_measured(tmp_path):
    assert records.read(tmp_path) == []
    kept = [run("flower"), run("run", model="10M"), run("run", 0.5, commit="newer"), run("run", 0.6, commit="newer")]
    for each in [run("run"), *kept]:
        records.append(tmp_path, each)

    assert records.read(tmp_path) == kept


def test_runs_of_another_machine_no_longer_count(tmp_path):
    newer = run("run", machine={**MACHINE, "cpu": "Another CPU"})
    for each in (run("flower"), run("run", model="10M"), newer):
        records.append(tmp_path, each)

    assert records.read(tmp_path) == [newer]


def test_a_run_that_has_timed_other_rounds_does_not_count(tmp_path):
    for each in (run("run"), replace(run("flower"), rounds=2)):
        records.append(tmp_path, each)

    assert records.read(tmp_path) == [run("run")]


def fractions(*runs):
    return {each.kind: each.fraction for each in records.differences(runs)}


def test_small_changes_of_weights_are_not_hidden_by_large_changes_of_outputs():
    other = run("flower", changes={**CHANGES, "weights": [0.0015, -0.002]})
    assert fractions(run("run"), other) == {"weights": pytest.approx(0.25), "outputs": 0}


@pytest.mark.parametrize("value", [0.0, math.nan, math.inf])
def test_untrained_or_diverged_models_do_not_count_as_the_same(value):
    changes = {**CHANGES, "outputs": [value, value]}
    assert fractions(run("run", changes=changes), run("flower", changes=changes))["outputs"] == math.inf


def test_only_different_systems_in_the_same_case_are_compared():
    assert records.differences([run("run"), run("run"), run("flower", model="10M")]) == []


def test_only_the_resnet_may_amplify_rounding_errors():
    assert records.Difference("ResNet-18", "weights", 0.08).is_rounding
    assert not records.Difference("10M", "weights", 0.08).is_rounding
    assert not records.Difference("ResNet-18", "outputs", 0.24).is_rounding


def test_the_tables_show_medians_and_leave_gaps_for_missing_runs():
    own = [run("simulate", seconds) for seconds in (0.4, 9.0, 0.5)]
    others = [run("flower", 1.0), run("nvflare", 8.0, learners=50, model="100k")]
    deployments = [run("run", 2.0), run("nvflare-deployment", 3.0)]
    training = Training([*others, *own, *deployments])

    assert training.rounds(SIMULATORS).splitlines() == [
        "| Learners × model | `metisfl simulate` | Flower | NVIDIA FLARE |",
        "| --- | --: | --: | --: |",
        "| 10 × 1M | 500 ms | 1 s (2.0 ×) † | — |",
        "| 50 × 100k | — | — | 8 s † |",
    ]
    assert rows(training.rounds(DEPLOYMENTS)) == ["| 10 × 1M | 2 s † | 3 s (1.5 ×) † |"]
    assert training.start(SIMULATORS) == (
        "At 10 × 1M, the start and the first round take 12 s in `metisfl simulate` and 12 s in Flower."
    )
    assert training.repeats() == "Each figure is the median of 3 runs. A figure marked with † is from one run."


def test_the_page_says_where_this_project_is_no_faster_than_a_simulator(tmp_path):
    for model, pfl in {"100k": 2.0, "10M": 1.05, "ResNet-18": 0.8}.items():
        records.append(tmp_path, run("simulate", 1.0, model=model))
        records.append(tmp_path, run("pfl", pfl, model=model))

    text = page.render(tmp_path, tmp_path / "images")

    assert "`metisfl simulate` is faster at 10 × 100k, about as fast at 10 × 10M and slower at 10 × ResNet-18." in text


def test_a_simulator_is_about_as_fast_if_the_runs_overlap(tmp_path):
    for own, pfl in [(1.0, 0.9), (1.0, 1.3), (1.4, 1.3)]:
        records.append(tmp_path, run("simulate", own, model="1M"))
        records.append(tmp_path, run("pfl", pfl, model="1M"))

    assert "`metisfl simulate` is about as fast at 10 × 1M." in page.render(tmp_path, tmp_path / "images")


def test_the_page_only_describes_a_model_that_was_measured(tmp_path):
    records.append(tmp_path, run("simulate"))
    assert "ResNet-18 takes" not in page.render(tmp_path, tmp_path / "images")
    records.append(tmp_path, run("simulate", model="ResNet-18"))

    assert "ResNet-18 takes" in page.render(tmp_path, tmp_path / "images")


def readme(folder):
    return page.with_figures(page.BEGIN + page.END, folder)


def test_the_readme_shows_each_other_deployment_at_one_size(tmp_path):
    times = {"simulate": 1.0, "pfl": 0.7, "flower": 2.0, "run": 3.0, "flower-legacy": 9.0, "nvflare-deployment": 6.0}
    for system, seconds in times.items():
        records.append(tmp_path, run(system, seconds, model="1M"))
        records.append(tmp_path, run(system, 2 * seconds, model="100k"))

    assert [line for line in readme(tmp_path).splitlines() if "10 ×" in line] == [
        "| Deployed with TLS, 10 × 1M | 3 s | Flower's deprecated API | 9 s (3.0 ×) |",
        "| Deployed with TLS, 10 × 1M | 3 s | NVIDIA FLARE | 6 s (2.0 ×) |",
    ]


def test_flowers_supernodes_are_on_the_page_but_not_in_the_readme(tmp_path):
    records.append(tmp_path, run("run", 0.5, model="1M"))
    assert "They are not in the table" in page.render(tmp_path, tmp_path / "images")
    records.append(tmp_path, run("flower-deployment", 50.0, model="1M"))

    text = page.render(tmp_path, tmp_path / "images")

    assert "| 10 × 1M | 500 ms | 50 s (100 ×) |" in text
    assert "They are not in the table" not in text
    assert readme(tmp_path) == page.BEGIN + page.END


@pytest.mark.parametrize(
    ("output", "verdict"), [(3.9992, "compute the same model"), (3.0, "ended with different models")]
)
def test_the_page_and_the_readme_say_whether_the_models_agree(tmp_path, output, verdict):
    records.append(tmp_path, run("simulate", 0.5, model="1M"))
    assert "not been compared yet" in page.render(tmp_path, tmp_path / "images")
    for system in SYSTEMS[1:]:
        records.append(tmp_path, run(system, model="1M", changes={**CHANGES, "outputs": [output, 1.0]}))

    text = page.render(tmp_path, tmp_path / "images")

    assert verdict in text
    assert "| 10 × 1M | 500 ms | 1 s (2.0 ×) | 1 s (2.0 ×) | 1 s (2.0 ×) |" in text
    assert "| 10 × 1M | 1 s | 1 s (1.0 ×) | 1 s (1.0 ×) | 1 s (1.0 ×) |" in text
    assert ("different models" in readme(tmp_path)) == ("different models" in verdict)


def test_the_sources_name_each_commit_with_its_systems(tmp_path):
    for each in (run("run", commit="fff0000"), run("simulate", commit="fff0000"), run("flower")):
        records.append(tmp_path, each)

    newer, older = rows(sources.describe(tmp_path))

    assert newer.startswith("| `compare-training` (metisfl-operator 0.6.0) | 2026-01-31 | fff0000 |")
    assert older.startswith("| `compare-training` (flwr 1.42.0) | 2026-01-31 | 0123abc |")


def test_the_cpu_time_of_a_system_includes_processes_that_have_ended():
    grandchild = "import time\nwhile time.process_time() < 0.3: pass"
    child = f"import subprocess, sys; subprocess.run([sys.executable, '-c', {grandchild!r}]); print(); input()"
    command = [sys.executable, "-u", "-c", child]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        total = usage.total_cpu_seconds(process.pid)
        process.communicate(b"\n", timeout=60)

    assert total > 0.25


def test_the_memory_of_a_system_includes_its_grandchildren():
    size = 64 << 20
    grandchild = f"held = b'x' * {size}; print(flush=True); input()"
    child = f"import subprocess, sys; subprocess.run([sys.executable, '-c', {grandchild!r}])"
    with subprocess.Popen([sys.executable, "-c", child], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        own = memory_bytes(process.pid, "VmRSS")
        total = usage.total_memory_bytes(process.pid)
        process.communicate(b"\n", timeout=60)

    assert own < size < total
