"""PyTorch modules whose parameters have other names in their state."""

import numpy as np
import torch
from torch import nn

X = np.random.default_rng(0).normal(size=(8, 3)).astype(np.float32)
DATA = X, (X[:, 0] > 0).astype(np.int64)


def network(wrap=lambda layer: layer):
    torch.manual_seed(0)
    model = nn.Sequential(wrap(nn.Sequential(nn.Linear(3, 3), nn.BatchNorm1d(3))), nn.Linear(3, 2))
    model[0][0].bias.requires_grad_(False)
    return model


def with_state(model, change):
    whole = model.state_dict
    model.state_dict = lambda *_, **__: change(whole())
    return model


def renamed(model, convert=lambda tensor: tensor):
    return with_state(model, lambda state: {f"short.{name}": convert(value) for name, value in state.items()})
