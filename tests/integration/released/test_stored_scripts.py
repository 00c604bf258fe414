"""A script continues with the optimiser, schedule and random numbers that an earlier release has kept for it."""

import json
import runpy

import numpy as np
import pytest
from safetensors.numpy import load_file

from tests.integration.released.archives import ARCHIVES, RUN, STORED_ROUNDS
from tests.integration.released.machine import Machine
from tests.integration.released.release import since, unpacked
from tests.integration.released.rotating import each_of


@pytest.mark.parametrize("version", each_of(["0.4.0", "0.5.0", "0.6.0", "0.7.0", *since("0.10.0")]))
def test_an_interrupted_script_ends_with_the_model_of_its_run_alone(version, tmp_path):
    folder = unpacked(ARCHIVES[version], tmp_path, "script")
    assert any(folder.glob(f"run/**/script-states/{STORED_ROUNDS}-*"))
    Machine(folder).metisfl(*RUN, "--resume")

    final = load_file(folder / "run" / "model.safetensors")
    for name, expected in runpy.run_path(str(folder / "kept_script.py"))["model"].state_dict().items():
        np.testing.assert_allclose(final[name], expected.numpy(), atol=1e-5)
    warnings = json.loads((folder / "run" / "summary.json").read_text())["warnings"]
    assert not {"ScriptRestarted", "LearnerStateLost"} & {each["reason"] for each in warnings}
