"""What frozen parameters cost: the controller's memory and the bytes of a round, with and without them.

    python -m benchmarks.experiments.frozen 1000000000

trains 5 million parameters in two learners, first alone and then beside so many frozen ones, in float16.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.experiments.runs import ROOT
from metisfl_driver.local.results.record import RunRecord
from metisfl_learner import Evaluation, Learner, LearnerContext, TrainingResult, TrainingTask, Weights

TRAINED = 5_000_000
LEARNERS = 2

_SPEC = {
    "apiVersion": "metisfl.dev/v1alpha1",
    "kind": "Federation",
    "metadata": {"name": "frozen"},
    "spec": {
        "learner": {"entrypoint": "benchmarks.experiments.frozen:FrozenLearner"},
        "termination": {"maxRounds": 5},
        "learnerGroups": [{"name": "site", "replicas": LEARNERS}],
    },
}


class FrozenLearner(Learner):
    """Training adds one to each parameter."""

    train_examples = test_examples = 1

    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        self._frozen = context.integer("frozen", 0)

    def initial_weights(self) -> Weights:
        return {"adapter": np.zeros(TRAINED, np.float32)}

    def frozen_weights(self) -> Weights:
        # Pages of zeros that are only read take no memory.
        return {"base": np.zeros(self._frozen, np.float16)} if self._frozen else {}

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        return TrainingResult({"adapter": weights["adapter"] + 1}, examples=1)

    def evaluate(self, weights: Weights) -> Evaluation:
        return Evaluation(1, {"value": float(weights["adapter"][0])})


def measure(frozen: int) -> dict[str, Any]:
    """Run a federation. Memory in MiB: the controller's own, without mapped files, at its peak."""
    with tempfile.TemporaryDirectory(dir=".") as folder:
        file = Path(folder, "federation.yaml")
        output = Path(folder, "out")
        file.write_text(json.dumps(_SPEC))
        command = [sys.executable, "-m", "metisfl", "run", str(file), "--output", str(output), "--no-progress"]
        run = subprocess.Popen(
            [*command, "--set", f"learner.parameters.frozen={frozen}"],
            env=os.environ | {"PYTHONPATH": str(ROOT)},
            stdout=sys.stderr,
        )
        peak = 0
        while run.poll() is None:
            peak = max(peak, _anonymous_kib(output))
            time.sleep(0.02)
        if run.returncode:
            sys.exit(run.returncode)
        record = RunRecord.model_validate_json((output / "summary.json").read_text())
        model = (output / "model.safetensors").stat().st_size
    received = record.rounds[-1].bytes_received
    return {
        "frozen": frozen,
        "controller_mib": peak >> 10,
        "bytes_of_an_update": received / LEARNERS,
        "over_the_trained": received / LEARNERS / (4 * TRAINED) - 1,
        "model_bytes": model,
    }


def _anonymous_kib(output: Path) -> int:
    """The anonymous memory of the controller that writes its log to this run's folder; 0 if there is none."""
    log = (output / "logs" / "controller.log").resolve()
    for process in Path("/proc").glob("[0-9]*"):
        try:
            if (process / "fd" / "1").readlink() == log:
                status = (process / "status").read_text()
                return int(status.partition("RssAnon:")[2].split()[0])
        except (OSError, IndexError):
            continue
    return 0


if __name__ == "__main__":
    for frozen in (0, int(sys.argv[1])):
        print(json.dumps(measure(frozen)), flush=True)
