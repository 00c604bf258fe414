"""Runs need nothing that only Linux has."""

import json
import sys
from pathlib import Path

import pytest

from tests.support.local_runs import Starter

OTHER_PLATFORM = Path(__file__).parent / "other_platform"


@pytest.mark.skipif(sys.platform != "linux", reason="takes away what only Linux has")
def test_a_run_completes_without_openmp_and_linux_only_calls(start_real: Starter) -> None:
    start_real.python_path = str(OTHER_PLATFORM)
    # So large a model is aggregated by several threads.
    options = ("learner.parameters.width=70000", "training.learningRate=0.000001", "termination.maxRounds=3")
    run = start_real("--json", *(word for option in options for word in ("--set", option)))
    code, out, err = run.finish()
    assert code == 0, err
    summary = json.loads(out.splitlines()[-1])
    assert summary["rounds"] == 3
    assert "OpenMP's library is not installed" in (run.output / "logs" / "controller.log").read_text()
