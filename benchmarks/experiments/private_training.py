"""What differential privacy costs: `python -m benchmarks.experiments.private_training accuracy|steps`

`accuracy`: real runs of examples/private-training for several budgets; what was run before is not run again. It needs
Debian's package dataset-fashion-mnist. `steps`: the time of one step, beside that of Opacus.
"""

from __future__ import annotations

import json
import statistics
import sys
import time
import warnings
from collections.abc import Callable
from copy import deepcopy

import matplotlib as mpl
import torch
from matplotlib.figure import Figure
from opacus import GradSampleModule
from opacus.optimizers import DPOptimizer
from torch import nn

from benchmarks.experiments.runs import ROOT, run
from metisfl.differential_privacy.randomness import PrivateRng
from metisfl.logs import logger
from metisfl_learner import LearnerContext, PartitionPlace, TrainingTask
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.private_training import PrivateTraining

FEDERATION = ROOT / "examples/private-training/federation.yaml"
RESULTS = ROOT / "benchmarks/results/experiments/private-training.json"
PLOT = ROOT / "docs/images/private-training.svg"

NO_NOISE = "none"
EPSILONS = ("0.3", "1", "3", NO_NOISE)
DATA: dict[str, dict[str, str]] = {
    "digits": {},
    "Fashion-MNIST": {
        "learner.parameters.fashionMnist": "/usr/share/datasets/fashion-mnist",
        "training.batchSize": "256",
        "training.learningRate": "2",
        "termination.maxRounds": "10",
    },
}
RATES_WITHOUT_CLIPPING = {"digits": "1", "Fashion-MNIST": "0.2"}

EXAMPLES = 2048
BATCH = 128
STEPS = 8
TURNS = 5
MODELS: dict[str, Callable[[], nn.Module]] = {
    "linear": lambda: nn.Linear(784, 10),
    "perceptron": lambda: nn.Sequential(nn.Linear(784, 64), nn.ReLU(), nn.Linear(64, 10)),
    "CNN": lambda: nn.Sequential(
        nn.Unflatten(1, (1, 28, 28)),
        nn.Conv2d(1, 8, 4, 2),
        nn.Tanh(),
        nn.Conv2d(8, 16, 4, 2),
        nn.Tanh(),
        nn.Flatten(),
        nn.Linear(400, 10),
    ),
}


def accuracy() -> None:
    found = json.loads(RESULTS.read_text()) if RESULTS.exists() else {}
    for data, settings in DATA.items():
        for epsilon in EPSILONS:
            if epsilon not in found.setdefault(data, {}):
                plain = {"privacy": "{}", "training.learningRate": RATES_WITHOUT_CLIPPING[data]}
                budget = plain if epsilon == NO_NOISE else {"privacy.differentialPrivacy.epsilon": epsilon}
                found[data][epsilon] = run(FEDERATION, settings | budget).last
                RESULTS.write_text(json.dumps(found, indent=1) + "\n")
            print(f"{data}, ε {epsilon}: {found[data][epsilon]:.3f}", flush=True)
    plot(found)


def plot(found: dict[str, dict[str, float]]) -> None:
    with mpl.rc_context({"svg.hashsalt": "metisfl", "svg.fonttype": "none", "font.size": 9}):
        figure = Figure(figsize=(5.5, 3.2), layout="constrained")
        panel = figure.subplots()
        budgets = [epsilon for epsilon in EPSILONS if epsilon != NO_NOISE]
        for data, values in found.items():
            (line,) = panel.semilogx(list(map(float, budgets)), [values[each] for each in budgets], "o-", label=data)
            panel.axhline(values[NO_NOISE], color=line.get_color(), ls=":", label=f"{data} without noise")
        panel.set_xticks(list(map(float, budgets)), budgets)
        panel.minorticks_off()
        panel.set(xlabel="privacy budget ε", ylabel="accuracy on held-out examples", ylim=(0, 1))
        panel.grid(color="0.92")
        panel.legend(frameon=False, loc="lower right")
        figure.savefig(PLOT, metadata={"Date": None})


class SecureOptimizer(DPOptimizer):
    """Opacus with the same cryptographic noise as the learner."""

    def add_noise(self) -> None:
        for parameter in self.params:
            noise = PrivateRng().normal(scale=self.noise_multiplier * self.max_grad_norm, size=parameter.shape)
            parameter.grad = (parameter.summed_grad + torch.from_numpy(noise).float()).view_as(parameter)


def steps() -> None:
    warnings.filterwarnings("ignore", "Full backward hook")
    for name, make in MODELS.items():
        ours, theirs = _step_seconds(make())
        print(f"{name}: {ours * 1000:.1f} ms, Opacus {theirs * 1000:.1f} ms, ratio {ours / theirs:.2f}", flush=True)


def _step_seconds(model: nn.Module) -> list[float]:
    """CPU time of the learner and of Opacus: medians of runs in turn, on one thread."""
    x = torch.randn(EXAMPLES, 784)
    y = torch.randint(10, (EXAMPLES,))
    wrapped = GradSampleModule(deepcopy(model))
    optimizer = SecureOptimizer(
        torch.optim.SGD(wrapped.parameters(), 0.1), noise_multiplier=1, max_grad_norm=1, expected_batch_size=BATCH
    )
    context = LearnerContext("a-0", "steps", {}, PartitionPlace(0, 1), None, logger(__name__), private_training=True)
    learner = TorchLearner(context, model, (x, y), None)
    learner.check_one_batch()

    def task() -> TrainingTask:
        return TrainingTask(
            1, 1, BATCH, 0.1, 0, STEPS, privacy=PrivateTraining(EXAMPLES, BATCH / EXAMPLES, STEPS, 1, 1)
        )

    def with_opacus() -> None:
        for rows in task().batches(EXAMPLES):
            optimizer.zero_grad()
            nn.functional.cross_entropy(wrapped(x[rows]), y[rows]).backward()
            optimizer.step()

    trainings = (lambda: learner.train(learner.initial_weights(), task()), with_opacus)
    turns = []
    for _ in range(TURNS):
        turns.append([_seconds(training) / STEPS for training in trainings])
    return [statistics.median(times) for times in zip(*turns, strict=True)]


def _seconds(call: Callable[[], object]) -> float:
    began = time.process_time()
    call()
    return time.process_time() - began


if __name__ == "__main__":
    {"accuracy": accuracy, "steps": steps}[sys.argv[1]]()
