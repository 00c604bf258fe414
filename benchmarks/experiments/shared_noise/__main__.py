"""The accuracy with shared noise at ε = 1: `python -m benchmarks.experiments.shared_noise digits|fashion`

`digits`: five real runs of examples/private-training/shared-noise.yaml. `fashion`: a simulation of ten sites with a
CNN, and Opacus on the pooled rows. It needs Debian's package dataset-fashion-mnist.
"""

from __future__ import annotations

import statistics
import sys

from benchmarks.experiments.runs import ROOT, run

FEDERATION = ROOT / "examples/private-training/shared-noise.yaml"
RUNS = 5
LAST_VERSION_ONLY = {"evaluation.everyRounds": "1000"}


def digits() -> None:
    found = []
    for _ in range(RUNS):
        settings = {"learner.entrypoint": f"{__package__}.digits:Linear"}
        found.append(run(FEDERATION, settings | LAST_VERSION_ONLY).last)
        print(f"digits: {found[-1]:.4f}", flush=True)
    print(f"mean of {RUNS} runs: {statistics.mean(found):.4f}")


def fashion() -> None:
    from benchmarks.experiments.shared_noise import fashion

    settings = {
        "learner.entrypoint": f"{fashion.__name__}:Cnn",
        "privacy.secureAggregation.minContributors": "10",
        "training.batchSize": str(fashion.BATCH_SIZE),
        "training.learningRate": str(fashion.LEARNING_RATE),
        "termination.maxRounds": str(fashion.STEPS),
    }
    print(f"ten sites: {run(FEDERATION, settings | LAST_VERSION_ONLY, simulate=True).last:.4f}", flush=True)
    print(f"Opacus on the pooled rows: {fashion.pooled_accuracy():.4f}")


if __name__ == "__main__":
    {"digits": digits, "fashion": fashion}[sys.argv[1]]()
