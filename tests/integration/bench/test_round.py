"""`metisfl bench round` at sizes that take no time: its shape, and that every byte of every round was moved."""

import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

from benchmarks.experiments import scaling, slow_cores
from benchmarks.report import page
from metisfl_bench.isolation import memory_cgroup
from metisfl_bench.processes import BenchError
from tests.integration.bench.running import METISFL, bench, run
from tests.support.waiting import HANG_SECONDS

SMALL = ["--learners", "3", "--parameters", "10000", "--rounds", "2"]


def test_rounds_against_bare_sockets_and_streams() -> None:
    result = bench("round", *SMALL)

    assert result["state"] == "Complete"
    assert result["model_bytes"] == 40_000
    # Each learner receives one model and sends one.
    assert result["bytes_moved"] == 2 * 3 * 40_000
    assert len(result["round_seconds"]) == 2
    assert result["round_seconds_min"] <= result["round_seconds_median"]
    assert {"train", "aggregate", "commit"} <= result["phase_seconds"].keys()
    assert 0 < result["dispatch_seconds_median"] < result["phase_seconds"]["train"]
    assert result["kernel_seconds_mean"] > 0
    assert result["controller_peak_rss_mb"] > 10
    for reference in ("sockets", "stream"):
        bare = result[f"{reference}_bytes_per_second"]
        assert result[f"fraction_of_{reference}"] == pytest.approx(result["bytes_per_second"] / bare)


@pytest.mark.slow
def test_a_process_and_a_connection_per_learner_with_checkpoints() -> None:
    result = bench("round", *SMALL, "--process-per-learner", "--connection", "own", "--checkpoint", "--no-stream")

    assert result["state"] == "Complete"
    assert result["bytes_moved"] == 2 * 3 * 40_000
    assert "fraction_of_stream" not in result


@pytest.mark.slow
def test_transfer_processes_with_a_table_for_people() -> None:
    done = run("round", *SMALL, "--tls", "--no-stream", "--transfer-processes", "2")

    assert done.returncode == 0, done.stderr
    rows = dict(re.findall(r"^│ +(.+?) +│ (.+?) +│$", done.stdout, re.MULTILINE))
    assert (rows["Model"], rows["Transfer processes"]) == ("0.04 MB, sent as Float32", "2")
    assert rows["Connections"] == "one for each learner, mutual TLS"
    assert re.fullmatch(r"[\d.]+ m?s", rows["Round, median"])


@pytest.mark.slow
@pytest.mark.skipif(not slow_cores.is_available(), reason="slow cores need root and cgroup version 1")
def test_the_benchmark_of_scaling_gives_the_page_its_plot_and_its_table(tmp_path: Path) -> None:
    scaling.main(["--tiny", "--repeats", "1", "--results", str(tmp_path)], standalone_mode=False)

    text = page.render(tmp_path, tmp_path / "images")
    assert "| 3 × 10k | 4 transfer processes |" in text
    assert "8 transfer processes" in (tmp_path / "images" / "scaling.svg").read_text()


@pytest.mark.slow
def test_mutual_tls_is_compared_with_clear_text_and_with_bare_tls() -> None:
    result = bench("round", *SMALL, "--tls")

    assert result["state"] == "Complete"
    assert result["bytes_moved"] == 2 * 3 * 40_000
    assert not result["shared_connection"]
    assert result["tls_ratio"] == pytest.approx(result["round_seconds_median"] / result["clear_text_seconds_median"])
    for reference in ("sockets", "stream"):
        bare = result[f"tls_{reference}_bytes_per_second"]
        assert result[f"round_over_tls_{reference}"] == pytest.approx(bare / result["bytes_per_second"])


@pytest.mark.slow
def test_a_codec_moves_fewer_bytes() -> None:
    result = bench("round", *SMALL, "--codec", "Int8", "--no-stream")

    assert result["state"] == "Complete"
    # A byte for each parameter, and a scale for each 64.
    assert 2 * 3 * 10_000 * 17 // 16 <= result["bytes_moved"] <= 0.30 * 2 * 3 * 40_000


@pytest.mark.slow
def test_a_budget_too_small_for_the_model_stages_on_disk() -> None:
    """32 Mi cannot hold what 8 MB of parameters need, which is 4 slots, sums and two models."""
    asked = ["--learners", "2", "--parameters", "2000000", "--rounds", "1", "--memory-budget", "32Mi", "--no-stream"]

    result = bench("round", *asked)

    assert result["state"] == "Complete"
    assert result["bytes_moved"] == 2 * 2 * 8_000_000


@pytest.mark.slow
def test_in_a_memory_cgroup() -> None:
    limit = 1 << 30
    try:
        with memory_cgroup(limit):
            pass
    except BenchError as error:
        pytest.skip(str(error))

    result = bench("round", *SMALL, "--memory-limit", "1Gi", "--no-stream")

    assert result["state"] == "Complete"
    assert result["memory_limit"] == limit
    assert 10 < result["controller_anonymous_mb"] <= result["controller_peak_rss_mb"] < limit / 1e6


@pytest.mark.parametrize(
    ("option", "value", "words"),
    [
        ("--codec", "Float8", "is not one of"),
        ("--layout", "cube", "is not one of"),
        ("--memory-limit", "much", "is not a quantity such as 2Gi"),
    ],
)
def test_what_makes_no_sense_is_refused(option: str, value: str, words: str) -> None:
    done = run("round", *SMALL, option, value)

    assert done.returncode == 2
    assert words in done.stderr


def test_a_controller_that_refuses_says_why() -> None:
    done = run("round", *SMALL, "--memory-budget", "plenty")

    assert done.returncode == 1
    assert "memoryBudget" in done.stderr
    assert "Traceback" not in done.stdout


@pytest.mark.slow
def test_told_to_end_it_takes_its_processes_along(tmp_path: Path) -> None:
    command = [str(METISFL), "bench", "round", "--learners", "2", "--parameters", "10000", "--rounds", "99999"]
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True) as running:
        assert running.stderr
        for line in running.stderr:
            if re.match(r"[1-9]\d* of \d+ rounds are done", line):
                break
        assert [path.name for path in tmp_path.iterdir() if path.name.startswith("metisfl-bench-")]

        running.terminate()

        assert running.wait(HANG_SECONDS) == 128 + signal.SIGTERM
    assert not [path for path in tmp_path.iterdir() if path.name.startswith("metisfl-bench-")]
