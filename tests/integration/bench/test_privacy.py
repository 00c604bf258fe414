"""`metisfl bench privacy` at a size that takes no time: masked rounds are exact, also with a lost learner."""

import pytest

from metisfl_bench.privacy_table import markdown
from tests.integration.bench.running import bench, run


@pytest.mark.slow
def test_masked_rounds_with_a_lost_learner() -> None:
    asked = ["--learners", "5", "--parameters", "20000", "--rounds", "1", "--only", "masked_a_tenth_lost"]

    (measured,) = bench("privacy", *asked)["privacy"].values()

    assert 0 < measured["learner_cpu_seconds"] < 10
    assert measured["upload_bytes"] >= 4 * 20_000
    assert measured["key_exchange_bytes"] > 5 * 200
    assert 0 < measured["largest_error"] < 1e-6


def test_too_few_learners_are_refused() -> None:
    done = run("privacy", "--learners", "4")
    assert done.returncode == 1
    assert "5 learners or more" in done.stderr


@pytest.mark.slow
def test_the_table_of_all_schemes() -> None:
    (size,) = bench("privacy", "--table", "5x20000", "--rounds", "1")["sizes"]
    plain, ckks, swarm = (size["privacy"][name] for name in ("plain", "ckks", "swarm"))

    assert (
        max(ckks["largest_error"], swarm["largest_error"])
        < 1e-6
        < size["privacy"]["differential_privacy"]["largest_error"]
    )
    assert 8 <= ckks["site_bytes"] / plain["site_bytes"] < 8.3
    assert 1.4 < swarm["site_bytes"] / plain["site_bytes"] <= 1.6
    assert len(markdown([size, size]).splitlines()) == 2 + 5
