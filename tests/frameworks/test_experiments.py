"""The experiments behind docs/measurements take too long for tests, but each of their modules can be imported."""

import os
import subprocess
import sys
from pathlib import Path

from benchmarks.experiments.simulators.sizes import Sizes

ROOT = Path(__file__).parents[2]
OPTIONAL = ("flwr", "pfl")
"""A module is left out if it needs one of these frameworks, and that framework is not installed."""

IMPORT_ALL = f"""
import importlib, sys

for module in sys.argv[1:]:
    try:
        importlib.import_module(module)
    except ModuleNotFoundError as error:
        if error.name not in {OPTIONAL}:
            raise
    else:
        print(module)
"""


def test_each_module_of_the_experiments_can_be_imported(tmp_path):
    files = sorted(ROOT.glob("benchmarks/experiments/**/*.py"))
    modules = [".".join(file.relative_to(ROOT).with_suffix("").parts) for file in files]
    # Some experiments change the search path or the number of threads, so they get a process of their own.
    command = [sys.executable, "-c", IMPORT_ALL, *modules]
    sizes = Sizes(clients=2, per_round=1, rounds=1, workers=1, parameters=0)
    environment = os.environ | sizes.variables(tmp_path / "result")
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=110)
    assert done.returncode == 0, done.stderr
    assert "benchmarks.experiments.private_training" in done.stdout.split()
