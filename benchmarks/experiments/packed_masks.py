"""Masks with Int4 against masks with Float32: a CNN on Fashion-MNIST, in real runs with four sites.

    python -m benchmarks.experiments.packed_masks

It needs Debian's package dataset-fashion-mnist. The sites' shares of each class follow Dirichlet(0.3).
"""

from __future__ import annotations

from pathlib import Path

import torch
from torch import nn

from benchmarks.experiments.runs import record_of
from benchmarks.experiments.slow_lines.clothes import examples
from metisfl_learner import LearnerContext
from metisfl_learner.adapters.torch import TorchLearner


class Site(TorchLearner):
    def __init__(self, context: LearnerContext) -> None:
        seed = context.integer("seed", 0)
        torch.manual_seed(seed)
        model = nn.Sequential(
            nn.Unflatten(1, (1, 28, 28)),
            nn.Conv2d(1, 16, 5, stride=2, padding=2),
            nn.ReLU(),
            nn.Conv2d(16, 32, 3, stride=2, padding=1),
            nn.ReLU(),
            nn.Flatten(),
            nn.Linear(32 * 7 * 7, 64),
            nn.ReLU(),
            nn.Linear(64, 10),
        )
        parts = examples(context.partition.index, context.partition.count, seed)
        train, test = ((torch.tensor(images), torch.tensor(labels).long()) for images, labels in parts)
        super().__init__(context, model, train, test)


def main() -> None:
    for codec in ("Float32", "Int4"):
        rounds = record_of(Path(__file__).with_suffix(".yaml"), {"transport.codec": codec}).rounds
        accuracies = [found.value for each in rounds for found in each.metrics if found.name == "accuracy"]
        nbytes = sum(each.bytes_sent + each.bytes_received for each in rounds)
        repeated = sum(each.attempts > 1 for each in rounds)
        shown = ", ".join(f"{accuracy:.4f}" for accuracy in accuracies)
        print(f"{codec}: accuracy {shown}; {nbytes:,} bytes; {repeated} repeated rounds", flush=True)


if __name__ == "__main__":
    main()
