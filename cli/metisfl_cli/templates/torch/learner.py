"""What a learner trains, and on which data. Replace both functions with your own."""

import torch
from torch import nn

from metisfl_learner.adapters.torch import TorchLearner


def build_model():
    """Return a model that maps the coordinates of a point to a score for each of three spirals."""
    return nn.Sequential(nn.Linear(2, 64), nn.ReLU(), nn.Linear(64, 64), nn.ReLU(), nn.Linear(64, 3))


def load_data(site):
    """The data of one site: 600 points, float32 of shape (600, 2), and the spirals that they are on."""
    random = torch.Generator().manual_seed(site)
    spirals = torch.randint(3, (600,), generator=random)
    radius = torch.rand(600, generator=random)
    angle = 4 * radius + 2.1 * spirals + 0.2 * torch.randn(600, generator=random)
    return torch.stack([radius * angle.cos(), radius * angle.sin()], dim=1), spirals


class MyLearner(TorchLearner):
    def __init__(self, context):
        x, y = load_data(context.partition.index)
        super().__init__(context, build_model(), train=(x[100:], y[100:]), test=(x[:100], y[:100]))
