"""The models and the generated data, which are the same in every process."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass

import torch
from torch import Tensor, nn

from benchmarks.compare.training.cases import RESNET

Examples = tuple[Tensor, Tensor]
"""Inputs and targets."""


class Problem(ABC):
    """A model with its data and its loss."""

    batch_size: int
    train_examples: int
    test_examples: int
    loss: nn.Module

    @abstractmethod
    def build(self, *, initialise: bool) -> nn.Module:
        """Create the model. With `initialise`, it gets its initial weights from PyTorch's global generator."""

    @abstractmethod
    def draw(self, count: int, generator: torch.Generator) -> Examples:
        """Generate `count` examples."""


@dataclass(frozen=True)
class Housing(Problem):
    """The perceptron of the MetisFL paper's stress test, with 100 hidden layers. A round is one step."""

    width: int

    batch_size = 100
    train_examples = 100
    test_examples = 100
    loss = nn.MSELoss()

    def build(self, *, initialise: bool) -> nn.Module:
        layers = [nn.Linear(13, self.width), nn.Tanh()]
        for _ in range(99):
            hidden = nn.Linear(self.width, self.width)
            if initialise:
                # With the default weights, the gradients vanish into subnormal numbers, which are slow.
                nn.init.orthogonal_(hidden.weight)
            layers += [hidden, nn.Tanh()]
        return nn.Sequential(*layers, nn.Linear(self.width, 1))

    def draw(self, count: int, generator: torch.Generator) -> Examples:
        inputs = torch.randn(count, 13, generator=generator)
        return inputs, inputs[:, :1] / 2


class Images(Problem):
    """ResNet-18 (arXiv 1512.03385) for ten classes of 32 × 32 images. A round is three steps."""

    batch_size = 16
    train_examples = 48
    test_examples = 16
    loss = nn.CrossEntropyLoss()

    def build(self, *, initialise: bool) -> nn.Module:
        layers = [_convolution(3, 64, size=7, stride=2), nn.ReLU(), nn.MaxPool2d(3, stride=2, padding=1)]
        layers += [_Block(64, 64, stride=1), _Block(64, 64, stride=1)]
        for channels in (128, 256, 512):
            layers += [_Block(channels // 2, channels, stride=2), _Block(channels, channels, stride=1)]
        return nn.Sequential(*layers, nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(512, 10))

    def draw(self, count: int, generator: torch.Generator) -> Examples:
        labels = torch.randint(10, (count,), generator=generator)
        noise = torch.randn(count, 3, 32, 32, generator=generator)
        brightness = labels.view(-1, 1, 1, 1) / 5
        return noise + brightness, labels


class _Block(nn.Module):
    def __init__(self, inputs: int, outputs: int, stride: int) -> None:
        super().__init__()
        self.residual = nn.Sequential(
            _convolution(inputs, outputs, size=3, stride=stride),
            nn.ReLU(),
            _convolution(outputs, outputs, size=3, stride=1),
        )
        self.shortcut = nn.Identity() if stride == 1 else _convolution(inputs, outputs, size=1, stride=stride)

    def forward(self, images: Tensor) -> Tensor:
        return torch.relu(self.residual(images) + self.shortcut(images))


def _convolution(inputs: int, outputs: int, size: int, stride: int) -> nn.Module:
    convolution = nn.Conv2d(inputs, outputs, size, stride, padding=size // 2, bias=False)
    return nn.Sequential(convolution, nn.BatchNorm2d(outputs))


PROBLEMS: dict[str, Problem] = {"100k": Housing(32), "1M": Housing(100), "10M": Housing(320), RESNET: Images()}
