"""examples/published-study with real processes, against R on the pooled rows."""

import json
import shutil

import pytest

from tests.combinations.commands import metisfl
from tests.integration.local.finishing import finish
from tests.support.published import EXAMPLE, EXPECTED, assert_values_of_r

KEYS_OF_R = {"hazards": "stratified", "older": "subgroup", "by-age": "spline"}


def test_one_command_gives_the_values_of_r(tmp_path):
    shutil.copytree(EXAMPLE, tmp_path, dirs_exist_ok=True)
    run = metisfl(tmp_path, "run", "run", "federation.yaml", "--output", "study")
    try:
        assert finish(run) == 0, run.log.read_text()
    finally:
        run.kill()
    results = json.loads((tmp_path / "study/results.json").read_text())
    for name, key in KEYS_OF_R.items():
        assert_values_of_r("breast", key, results[name])
    # Only 9 women of the trial with large tumours remain after two years, so the example has fewer pieces than R.
    unstratified = EXPECTED["breast"]["siteIsArm"]["unstratifiedCox"]["terms"]["hormon"][0]
    assert results["external"]["terms"][0]["estimate"] == pytest.approx(unstratified, abs=0.02)
    assert results["hazards"]["excluded"][0]["rows"] == 1436
    assert [term["column"] for term in results["rates"]["terms"]] == ["hormon", "age", "tumour", "tumour", "log_nodes"]
    assert all(line["after"] < 0.1 for line in results["weighted"]["weighting"]["balance"])
    assert "test of proportional hazards" in run.log.read_text()
