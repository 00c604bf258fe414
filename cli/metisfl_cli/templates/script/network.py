"""The model. It has its own module, because importing train.py would start a training."""

from torch import nn


def build_network():
    return nn.Sequential(nn.Linear(2, 64), nn.ReLU(), nn.Linear(64, 64), nn.ReLU(), nn.Linear(64, 3))
