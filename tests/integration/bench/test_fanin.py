"""`metisfl bench fanin`, small: what it says is there and hangs together. Times and memory are not judged."""

import pytest

from tests.integration.bench.running import bench


@pytest.mark.slow
def test_fanin_in_a_codec_that_sends_updates() -> None:
    result = bench(
        "fanin", "--learners", "12", "--participants", "6", "--parameters", "1000", "--rounds", "2",
        "--load-processes", "3", "--codec", "Int8",
    )  # fmt: skip
    assert (result["connections"], result["participants"], result["parameters"]) == (12, 6, 1000)
    assert len(result["round_seconds"]) == len(result["bare_seconds"]) == 2
    assert min(*result["round_seconds"], *result["bare_seconds"]) > 0
    costs = result["milliseconds_per_learner"]
    assert costs["first_of_all"]["round"] == pytest.approx(1000 * result["round_of_all_seconds"] / 12)
    assert costs["participants"]["round"] == pytest.approx(1000 * sum(result["round_seconds"]) / (2 * 6))
    assert all(each.keys() == {"round", "controller_cpu", "load_cpu"} for each in costs.values())
    assert result["first_over_second_round"] == pytest.approx(
        result["round_of_all_seconds"] / result["second_round_of_all_seconds"]
    )
    assert result["fraction_of_bare"] == pytest.approx(result["bare_seconds_median"] / result["round_seconds_median"])
    assert 0 < result["controller_rss_mb_alone"] < result["controller_rss_mb_after_round"]
    assert result["bytes_per_connection_after_round"] == pytest.approx(
        1e6 * (result["controller_rss_mb_after_round"] - result["controller_rss_mb_alone"]) / 12
    )
    assert min(result["round_of_all_seconds"], result["second_round_of_all_seconds"]) > 0
