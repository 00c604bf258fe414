"""What the exchange with a script adds to a round: python -m benchmarks.experiments.scripts [PARAMETERS [ROUNDS]]

One learner trains the same model for one step and evaluates it, once in a TorchLearner and once in a script. The result
is the median time between two versions, without the first rounds.
"""

from __future__ import annotations

import json
import os
import statistics
import subprocess
import sys
import tempfile
from itertools import pairwise
from pathlib import Path
from typing import Any

import torch
from torch import nn

from metisfl_driver.local.results.record import RunRecord
from metisfl_learner import LearnerContext, script
from metisfl_learner.adapters.torch import TorchLearner

ROOT = Path(__file__).resolve().parents[2]
_MODULE = "benchmarks.experiments.scripts"
_WIDTH = 1000
_WARM_UP = 2


def _problem(parameters: int) -> tuple[nn.Module, torch.Tensor, torch.Tensor]:
    layers = max(1, round(parameters / _WIDTH**2))
    model = nn.Sequential(*(nn.Linear(_WIDTH, _WIDTH) for _ in range(layers)))
    return model, torch.randn(2, _WIDTH), torch.arange(2)


class AsClass(TorchLearner):
    def __init__(self, context: LearnerContext) -> None:
        model, x, y = _problem(context.integer("parameters", 0))
        super().__init__(context, model, (x, y), (x, y))


def as_script() -> None:
    torch.set_num_threads(1)  # the default of a class
    model, x, y = _problem(int(script.context().parameters["parameters"]))
    optimizer = torch.optim.SGD(model.parameters(), lr=0.05)

    @torch.no_grad()
    def evaluate() -> dict[str, Any]:
        return {"loss": nn.functional.cross_entropy(model(x), y)}

    for _ in script.rounds(model, examples=len(x), test_examples=len(x), evaluate=evaluate):
        optimizer.zero_grad()
        torch.autograd.backward(nn.functional.cross_entropy(model(x), y))
        optimizer.step()


def seconds_per_round(learner: dict[str, Any], parameters: int, rounds: int) -> float:
    spec = {
        "learner": {**learner, "parameters": {"parameters": str(parameters)}},
        "termination": {"maxRounds": rounds},
        "learnerGroups": [{"name": "site", "replicas": 1}],
    }
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "s"}, "spec": spec}
    with tempfile.TemporaryDirectory(dir=".") as folder:
        file = Path(folder, "federation.yaml")
        output = Path(folder, "out")
        file.write_text(json.dumps(document))
        command = [sys.executable, "-m", "metisfl", "run", str(file), "--output", str(output), "--no-progress"]
        subprocess.run(command, env=os.environ | {"PYTHONPATH": str(ROOT)}, stdout=sys.stderr, check=True)
        record = RunRecord.model_validate_json((output / "summary.json").read_text())
    times = [each.ended_at for each in record.rounds[_WARM_UP - 1 :]]
    return statistics.median((later - earlier).total_seconds() for earlier, later in pairwise(times))


def main(parameters: int = 50_000_000, rounds: int = 12) -> None:
    of_class = seconds_per_round({"entrypoint": f"{_MODULE}:AsClass"}, parameters, rounds)
    of_script = seconds_per_round({"command": ["python", "-m", _MODULE]}, parameters, rounds)
    print(json.dumps({"parameters": parameters, "class": of_class, "script": of_script, "added": of_script - of_class}))


if __name__ == "__main__":
    if script.context().federation:
        as_script()
    else:
        main(*map(int, sys.argv[1:]))
