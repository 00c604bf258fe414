"""The page of benchmarks and the README's figures: numbers come from files, and missing results are named."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from benchmarks.compare import plan as compared
from benchmarks.compare.results import Results, file_of, write_runs
from benchmarks.large.cases import record_name
from benchmarks.report import comparisons, page, sources, stress, tables, words
from benchmarks.report.__main__ import PAGE, README
from benchmarks.report.comparisons import Comparison
from benchmarks.suite import plan
from benchmarks.suite.records import RESULTS, Record, figures_of
from tests.support import comparison_samples as samples
from tests.support.comparison_samples import MACHINE

CODEC = {
    "learner_encode_bytes_per_second": 1e9,
    "learner_decode_bytes_per_second": 6e9,
    "shaped_round_seconds_median": 0.8,
}
LIMIT = {
    "round_seconds_median": 0.3,
    "event_loop_seconds_per_learner": 0.002,
    "event_loop_seconds_per_gigabyte": 2.5,
    "event_loop_share": 0.7,
}
LARGE = {
    "model_bytes": 40_000_000,
    "shared_connection": True,
    "memory_budget": None,
    "memory_limit": None,
    "round_seconds_median": 2.0,
    "controller_peak_rss_mb": 512.3,
}
LINES = {"round_seconds_median": 7.0, "limit_seconds": 6.5, "ratio": 7.0 / 6.5}


def write(folder: Path, name: str, result: dict[str, Any], commit: str = "abc1234") -> None:
    Record("metisfl bench …", "2026-01-02", {"machine": MACHINE, **result}, commit=commit).write(folder, name)


def row(table: str, start: str) -> list[str]:
    [line] = [line for line in table.splitlines() if line.startswith(f"| {start} |")]
    return [cell.strip() for cell in line.strip("|").split("|")]


def test_figures_come_from_the_files(tmp_path: Path) -> None:
    fold = {"fraction_of_bandwidth": 0.93, "engine_fraction": 0.41, "read_bytes_per_second": 3e10}
    write(tmp_path, "aggregate-25x10M-uniform16", fold)
    write(tmp_path, "limit-100x100k-tls", LIMIT)
    write(tmp_path, "codecs", {"codecs": {"Float32": CODEC}})

    text = page.render(tmp_path, tmp_path / "images")

    assert all(figure in text for figure in ("93 % of the rate", "30 GB/s", "aggregation reaches 41 %"))
    assert row(text, "100 × 100k, TLS")[1:] == ["300 ms", "2 ms", "2.5 s", "70 %", "500", "0.40"]
    assert row(text, "Float32")[1:] == ["1 GB/s", "6 GB/s", "800 ms"]


def test_large_models_show_their_limits_and_memory(tmp_path: Path) -> None:
    limited = {**LARGE, "model_bytes": 400_000_000, "memory_budget": "3Gi", "memory_limit": 3584 << 20}
    write(tmp_path, "large-10x100M", limited)
    write(tmp_path, "large-5000x10k", {**LARGE, "shared_connection": False})

    table = tables.large(tmp_path)

    assert row(table, "10 × 100M")[1:] == ["400 MB", "one for all", "3Gi", "3584Mi", "2 s", "512 MB"]
    assert row(table, "5,000 × 10k")[1:] == ["40 MB", "one each", "default", "none", "2 s", "512 MB"]


def test_large_models_that_train_show_medians_for_each_parameter(tmp_path: Path) -> None:
    assert "## Large models that train" not in page.render(tmp_path, tmp_path / "images")
    sizes = {"controller_bytes": 1.6e9, "site_bytes": 2.5e9, "disk_bytes": 4.8e9}
    own = [{**sizes, "round_seconds": seconds} for seconds in (2.0, 9.0, 1.0)]
    runs = {"metisfl": own, "other": 3 * [{**sizes, "round_seconds": 3.0, "controller_bytes": 3e9}]}
    result = {"sites": 3, "parameters": 100_000_000, "titles": {"other": "release 0.1.0"}, "runs": runs}
    write(tmp_path, record_name("masks"), result)

    text = page.render(tmp_path, tmp_path / "images")

    assert row(text, "3 × 100M, masks")[1:] == ["this project", "2 s", "16.0", "20.0", "48.0"]
    assert row(text, "")[1:] == ["release 0.1.0", "3 s (1.50 ×)", "30.0", "20.0", "48.0"]
    assert "Each figure is the median of 3 runs." in text
    assert "The records are from commit abc1234" in text


def test_what_is_missing_or_failed_says_so(tmp_path: Path) -> None:
    Record("metisfl bench …", "2026-01-02", failed="exit status 1").write(tmp_path, "large-5000x10k")

    table = tables.large(tmp_path)

    assert row(table, "5,000 × 10k")[1] == "Did not complete: exit status 1."
    assert row(table, "10 × 100M")[1] == "Not measured yet."
    assert len({line.count("|") for line in table.splitlines()}) == 1
    assert comparisons.aggregation(Comparison([])) == comparisons.rules(Comparison([])) == "Not measured yet."
    assert "](images/" not in page.render(tmp_path, tmp_path / "images")


def test_rounds_on_links_stand_beside_their_limit(tmp_path: Path) -> None:
    for name in ("lines-20x10M", "lines-8x10M-masked"):
        write(tmp_path, name, LINES)

    table = tables.lines(tmp_path)

    assert row(table, "20 × 10M")[1:] == ["100 Mbit/s, 60 ms", "6.5 s", "7 s", "1.08"]
    assert row(table, "8 × 10M, masked")[3] == "7 s"
    assert row(table, "2 × 10M")[2] == "Not measured yet."


def test_aggregation_of_other_systems_is_relative_to_the_engine() -> None:
    table = comparisons.aggregation(Comparison([samples.aggregations()]))

    assert row(table, "Function")[1:] == ["uniform16", "housing"]
    assert row(table, "metisfl-operator: FedAvg kernel")[1:] == ["20 ms", "40 ms"]
    assert row(table, "Flower: aggregate")[1:] == ["125 ms (5.0 ×)", "250 ms (5.0 ×)"]


def test_rules_stand_beside_the_same_ones_of_other_systems() -> None:
    table = comparisons.rules(Comparison([samples.rules()]))

    assert row(table, "Rule")[1:] == ["metisfl-operator", "Flower"]
    assert row(table, "Median")[1:] == ["10 ms", "500 ms (50 ×)"]
    assert row(table, "Krum")[1:] == ["20 ms", "340 ms (17 ×)"]


def test_another_system_is_compared_with_this_project_in_the_same_run() -> None:
    together = stress_at_50x1m([0.5], [2.0])
    together.results += samples.rounds(metisfl=2.5).results
    rounds = Comparison([stress_at_50x1m([0.1], []), samples.rounds(metisfl=0.1), together])

    assert stress.against_original(rounds) == (
        "MetisFL 1.0 takes 4.0 times as long as this project, "
        "and 0.8 times as long as this project with TLS and storage."
    )
    assert stress.against_original(Comparison([stress_at_50x1m([0.1], [])])) == ""


def test_the_stress_test_says_how_many_runs_and_rounds_it_has() -> None:
    run = stress_at_50x1m([0.4, 0.5, 0.6], [2.0, 3.0])
    run.results += 3 * [{**run.results[0], "learners": 200, "parameters": 10_000_000, "repetitions": 1}]

    assert stress.repeats(Comparison([run])) == (
        "Each figure is the median of 2 to 3 runs. A run takes the median of 3 rounds, but has only one at 200 × 10M."
    )


def test_many_clients_are_compared_by_their_medians(tmp_path: Path) -> None:
    times = {"alone": [0.1, 0.1, 0.1], "metisfl": [0.2, 9.0, 0.25], "pfl": [0.1, 0.3, 0.2]}
    write(tmp_path, plan.MANY_CLIENTS, {"clients": 1000, "per_round": 50, "runs": 3, "round_seconds": times})

    text = page.render(tmp_path, tmp_path / "images")

    assert "50 of 1,000 clients" in text
    assert "A round takes 250 ms, and 200 ms (0.8 ×) in pfl-research. Each figure is the median of 3 runs." in text
    in_readme = page.with_figures(page.BEGIN + page.END, tmp_path)
    assert "| Simulated, 50 × 200k, from 1,000 learners | 250 ms | pfl-research | 200 ms (0.8 ×) |" in in_readme


def test_runs_of_another_machine_are_left_out(tmp_path: Path) -> None:
    newer = replace(samples.rounds(metisfl=0.1), machine={**MACHINE, "cpu": "Another CPU"})
    write_runs(file_of(tmp_path, "stress"), [newer, samples.rounds(metisfl=0.2, flower=2.0)])

    assert Comparison.read(tmp_path, "stress").runs == [newer]


def stress_at_50x1m(own: list[float], original: list[float], setup: compared.Setup = compared.SAME_WORK) -> Results:
    size = {"learners": 50, "parameters": 1_000_000, "repetitions": 3, "server_peak_bytes": 3e8}
    times = {setup: own, compared.ORIGINAL: original}
    entries = [{**comparisons.of(one), **size, "seconds_median": each} for one in times for each in times[one]]
    return samples.run(entries)


def test_the_readme_has_the_medians_of_the_stress_test_from_one_run(tmp_path: Path) -> None:
    alone = stress_at_50x1m([0.1], [], compared.DEFAULT)
    runs = [alone, stress_at_50x1m([0.4, 9.0, 0.5], [3.0, 2.0, 1.0], compared.DEFAULT)]
    write_runs(file_of(tmp_path, "stress"), runs)

    text = page.with_figures(page.BEGIN + page.END, tmp_path)

    assert row(text, "Stress test, 50 × 1M")[1:] == ["500 ms", "MetisFL 1.0 (C++)", "2 s (4.0 ×)"]
    assert "does not sum the updates" in text
    assert "the median of 3 runs" in text


def test_the_readme_has_the_stress_test_only_with_this_projects_defaults(tmp_path: Path) -> None:
    run = stress_at_50x1m([0.5], [2.0])
    run.results.append({**run.results[0], **comparisons.of(compared.DEFAULT), "seconds_median": 1.0})
    write_runs(file_of(tmp_path, "stress"), [run])

    text = page.with_figures(page.BEGIN + page.END, tmp_path)

    assert row(text, "Stress test, 50 × 1M")[1:] == ["1 s", "MetisFL 1.0 (C++)", "2 s (2.0 ×)"]


def test_the_readme_does_not_compare_with_the_stress_test_of_another_machine(tmp_path: Path) -> None:
    newer = replace(stress_at_50x1m([0.1], [], compared.DEFAULT), machine={**MACHINE, "cpu": "Another CPU"})
    write_runs(file_of(tmp_path, "stress"), [newer, stress_at_50x1m([0.4], [2.0], compared.DEFAULT)])

    assert page.with_figures(page.BEGIN + page.END, tmp_path) == page.BEGIN + page.END
    assert "The systems ran on 2 cores (Another CPU)." in page.render(tmp_path, tmp_path / "images")


def write_stress(folder: Path) -> None:
    figures = {"learners": 10, "parameters": 10_000_000, "repetitions": 3, "server_peak_bytes": 3e8}
    found = [
        {**comparisons.of(compared.SAME_WORK), **figures, "seconds_median": 0.9, "server_peak_bytes": 1e8},
        {**comparisons.of(compared.DEFAULT), **figures, "seconds_median": 1.5},
        {**comparisons.of(compared.ORIGINAL), **figures, "seconds_median": 1.2, "server_peak_bytes": 2e9},
    ]
    write_runs(file_of(folder, "stress"), [samples.run(found)])


def test_the_stress_test_shows_each_controller_even_if_the_original_is_faster(tmp_path: Path) -> None:
    write_stress(tmp_path)

    text = page.render(tmp_path, tmp_path / "images")

    assert "| 10 × 10M | 300 MB | 2 GB |" in text
    assert "takes 1.3 times as long as this project, and 0.8 times as long as this project with TLS" in text


def test_each_result_is_listed_with_its_commit_and_machine(tmp_path: Path) -> None:
    write(tmp_path, "codecs", {})
    write(tmp_path, "large-10x100M", LARGE)
    write(tmp_path, "large-5000x10k", LARGE)
    write(tmp_path, "lines-20x10M", LINES, commit="def5678")
    newer = samples.rounds(metisfl=0.1, flower=1.0)
    newer.commit = "fff0000"
    write_runs(file_of(tmp_path, "stress"), [newer, samples.rounds(metisfl=0.2, flower=2.0, nvflare=3.0)])

    table = sources.describe(tmp_path)

    machine = "Some CPU, 2 cores, 8.0 GiB, Linux 6.1, Python 3.11.7"
    assert row(table, "`bench codecs`, `bench round`")[1:] == ["2026-01-02", "abc1234", machine]
    assert row(table, "`bench lines`")[2] == "def5678"
    assert row(table, "`compare-stress` (metisfl-operator, flwr 1.42.0)")[2] == "fff0000"
    assert row(table, "`compare-stress` (nvflare 2.9.0)")[1:] == ["2026-01-31", "0123abc", machine]


def test_results_of_one_commit_need_no_table(tmp_path: Path) -> None:
    write_runs(file_of(tmp_path, "stress"), [samples.rounds(metisfl=0.2, flower=2.0, nvflare=3.0)])
    write_runs(file_of(tmp_path, "rules"), [samples.rules()])

    assert sources.describe(tmp_path) == (
        "The records are from commit 0123abc, on 2026-01-31. The machine: Some CPU, 2 cores, 8.0 GiB, Linux 6.1, "
        "Python 3.11.7. The other systems were flwr 1.42.0, nvflare 2.9.0."
    )


def test_the_plot_is_the_same_for_the_same_results_and_lies_beside_the_page(tmp_path: Path) -> None:
    write_stress(tmp_path)
    for folder in ("first", "second"):
        page.write(tmp_path, tmp_path / folder / "benchmarks.md")

    text = (tmp_path / "first" / "benchmarks.md").read_text()
    assert text == (tmp_path / "second" / "benchmarks.md").read_text()
    assert "](images/compare-stress.svg)" in text
    first, second = ((tmp_path / name / "images" / "compare-stress.svg").read_text() for name in ("first", "second"))
    assert first == second
    assert all(f">{seconds}<" in first for seconds in ("900 ms", "1.5 s", "1.2 s"))


def test_only_the_figures_of_the_readme_are_replaced() -> None:
    text = page.with_figures(f"before\n{page.BEGIN}outdated\n{page.END}after\n", RESULTS)

    assert text.startswith(f"before\n{page.BEGIN}")
    assert text.endswith(f"{page.END}after\n")
    assert "outdated" not in text
    assert "| This project |" in text


def test_all_results_belong_to_the_plan() -> None:
    names = [measurement.name for measurement in plan.measurements()]

    assert len(names) == len(set(names))
    files = {path.stem for path in RESULTS.glob("*.json") if not path.stem.startswith("compare-")}
    assert files <= {*names, plan.SCALING}, "results of benchmarks that are not in benchmarks/suite/plan.py"


def test_benchmarks_that_run_once_have_at_least_three_rounds() -> None:
    """The page says so."""
    rounds = []
    for measurement in plan.measurements():
        rounds.append(int(measurement.arguments[measurement.arguments.index("--rounds") + 1]))
        if recorded := figures_of(RESULTS, measurement.name):
            rounds.append(recorded["rounds"])
    for part in ("aggregate", "rules"):
        rounds += Comparison.read(RESULTS, part).values("repetitions")

    assert min(rounds) >= 3


def test_the_page_and_the_readme_are_those_of_the_results(tmp_path: Path) -> None:
    """`make bench-report` was run after the last change of results, templates or tables."""
    assert page.render(RESULTS, tmp_path / "images") == PAGE.read_text()
    assert page.with_figures(README.read_text(), RESULTS) == README.read_text()


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (1200.0, "1,200 s"),
        (12.345, "12.3 s"),
        (1.0, "1 s"),
        (0.1, "100 ms"),
        (0.00151, "1.51 ms"),
        (5.86e-5, "58.6 µs"),
    ],
)
def test_seconds_have_three_digits_and_a_unit_that_fits(value: float, text: str) -> None:
    assert words.seconds(value) == text
