"""The network, shared by training and prediction."""

from torch import nn


def build_model():
    """Ten scaled measurements of a tumour in, scores for malignant (0) and benign (1) out."""
    return nn.Sequential(nn.Linear(10, 16), nn.ReLU(), nn.Linear(16, 2))
