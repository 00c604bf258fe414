"""Measures what differential privacy costs in accuracy: python -m benchmarks.experiments.private_training

The first table compares budgets and amounts of data, and the second shows what shared noise saves. The noise has no
seed, so the figures vary.
"""

import torch

from benchmarks.experiments.clothes import CLASSES, PIXELS, examples_of
from benchmarks.experiments.runs import Settings, accuracy_cell, print_head, print_row, run
from metisfl_learner import LearnerContext
from metisfl_learner.adapters.torch import TorchLearner

EPSILON = "privacy.differentialPrivacy.epsilon"
EPSILONS = ("0.3", "1", "3")
COMMON: Settings = {"learner.parameters.alpha": "100", "evaluation.everyRounds": 1000}


class Linear(TorchLearner):
    def __init__(self, context: LearnerContext) -> None:
        train, test = ((torch.tensor(images), torch.tensor(labels).long()) for images, labels in examples_of(context))
        super().__init__(context, torch.nn.Linear(PIXELS, CLASSES), train, test)


def accuracy(sites: int, rounds: int, settings: Settings) -> str:
    return accuracy_cell(run(Linear, sites, rounds, {**COMMON, **settings}), rounds)


def budgets() -> None:
    print_head(["training examples", *(f"ε = {epsilon}" for epsilon in EPSILONS), "without privacy"])
    for examples, batch_size in ((2000, 64), (20_000, 256)):
        data = {"learner.parameters.examples": str(examples), "training.batchSize": batch_size}
        private = [accuracy(4, 10, {**data, "training.learningRate": "1", EPSILON: each}) for each in EPSILONS]
        # Gradients that are not clipped are larger, and need a lower rate.
        plain = accuracy(4, 10, {**data, "training.learningRate": "0.5"})
        print_row([f"{examples:,}", *private, plain])


def shared_noise() -> None:
    """Each step uses a quarter of the examples. With shared noise, `batchSize` is the total over all sites."""
    common = {"learner.parameters.examples": "2000", "training.steps": 1, "training.learningRate": "4", EPSILON: "1"}
    shared = {"privacy.secureAggregation.minContributors": 7, "privacy.differentialPrivacy.sharedNoise.colluders": 1}
    print_head(["noise", "accuracy"])
    print_row(["each site adds the full noise", accuracy(10, 20, {**common, "training.batchSize": 50})])
    print_row(["shared noise", accuracy(10, 20, {**common, **shared, "training.batchSize": 500})])
    print_row(["all data at one site", accuracy(1, 20, {**common, "training.batchSize": 500})])


if __name__ == "__main__":
    budgets()
    print()
    shared_noise()
