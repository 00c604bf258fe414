"""A small CNN for Fashion-MNIST (Xiao et al. 2017, arXiv 1708.07747), at ten sites and with Opacus."""

from __future__ import annotations

import gzip
from functools import cache
from pathlib import Path

import numpy as np
import torch
from opacus import GradSampleModule
from opacus.accountants.utils import get_noise_multiplier
from opacus.optimizers import DPOptimizer
from torch import Tensor, nn

from metisfl_learner import LearnerContext
from metisfl_learner.adapters.torch import TorchLearner

FOLDER = Path("/usr/share/datasets/fashion-mnist")
BATCH_SIZE = 1200
LEARNING_RATE = 1.0
STEPS = 100


@cache
def examples(part: str) -> tuple[Tensor, Tensor]:
    def read(name: str, header: int) -> Tensor:
        content = gzip.decompress((FOLDER / f"{part}-{name}-ubyte.gz").read_bytes())
        return torch.tensor(np.frombuffer(content, np.uint8, offset=header))

    return read("images-idx3", 16).reshape(-1, 1, 28, 28) / 90 - 0.8, read("labels-idx1", 8).long()


def network() -> nn.Module:
    torch.manual_seed(0)
    layers = nn.Conv2d(1, 8, 4, 2), nn.Tanh(), nn.Conv2d(8, 16, 4, 2), nn.Tanh(), nn.Flatten(), nn.Linear(400, 10)
    return nn.Sequential(*layers)


class Cnn(TorchLearner):
    def __init__(self, context: LearnerContext) -> None:
        own = slice(context.partition.index, None, context.partition.count)
        train, test = ((images[own], labels[own]) for images, labels in map(examples, ("train", "t10k")))
        super().__init__(context, network(), train, test)


def pooled_accuracy() -> float:
    """The accuracy of Opacus on the pooled rows, with the same initial weights, batch size and steps, and with its own
    accountant."""
    images, labels = examples("train")
    test_images, test_labels = examples("t10k")
    model = GradSampleModule(network())
    rate = BATCH_SIZE / len(labels)
    noise = get_noise_multiplier(target_epsilon=1, target_delta=1e-5, sample_rate=rate, steps=STEPS, accountant="rdp")
    descent = torch.optim.SGD(model.parameters(), LEARNING_RATE)
    optimizer = DPOptimizer(descent, noise_multiplier=noise, max_grad_norm=1, expected_batch_size=BATCH_SIZE)
    torch.seed()
    for _ in range(STEPS):
        sample = torch.rand(len(labels)) < rate
        optimizer.zero_grad()
        torch.autograd.backward(nn.functional.cross_entropy(model(images[sample]), labels[sample]))
        optimizer.step()
    with torch.no_grad():
        return float((model(test_images).argmax(dim=1) == test_labels).double().mean())
