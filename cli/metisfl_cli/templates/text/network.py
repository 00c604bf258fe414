"""A linear model of hashed words, plus a small network for the table's numbers and categories."""

import math

import torch
from torch import nn


class Network(nn.Module):
    """Returns the logits of the classes, or a number in the unit of the target.

    Plain SGD leaves the weights of unused buckets at 0, and suits sites that differ.

    `table` is a site's table, or the trained model in `create_predictor`.
    """

    def __init__(self, table):
        super().__init__()
        outputs = len(table.classes) or 1
        self.target_scale = None if table.classes else table.target_scale
        self.words = nn.Parameter(torch.zeros(table.buckets, outputs))
        self.bias = nn.Parameter(torch.zeros(outputs))
        # Each word is in few texts, and in fewer of each class. This factor lets its weights learn that much faster.
        self.gain = math.sqrt(min(40 * outputs, 320))
        self.others = None
        if count := len(table.features):
            self.others = nn.Sequential(nn.Linear(count, 64), nn.ReLU(), nn.Linear(64, outputs))

    def batch_of(self, rows):
        """Return the arguments of `forward` for some rows. Shorter texts are filled up with weights of 0."""
        return {
            name: nn.utils.rnn.pad_sequence([torch.tensor(getattr(row, name)) for row in rows], batch_first=True)
            for name in ("features", "buckets", "weights")
        }

    def forward(self, features, buckets, weights):
        buckets, weights = (nn.functional.pad(each, (0, 1)) for each in (buckets, weights))  # All texts may be empty.
        if not self.training:
            # Training has dropped the rare words of its texts, so words that were never learned must not count here.
            weights = nn.functional.normalize(weights * self.words.any(dim=1)[buckets])
        sums = nn.functional.embedding_bag(buckets, self.words, mode="sum", per_sample_weights=weights)
        outputs = self.gain * sums + self.bias
        if self.others is not None:
            outputs = outputs + self.others(2 * torch.asinh(features / 2))  # This limits the effect of outliers.
        if self.target_scale is None:
            return outputs
        mean, deviation = self.target_scale
        return mean + deviation * outputs.squeeze(1)
