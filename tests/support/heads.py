"""A PretrainedLearner whose examples already are features."""

import torch
from torch import nn

from metisfl_learner.adapters.torch import PretrainedLearner


class OnlyHead(nn.Module):
    def __init__(self, width, classes):
        super().__init__()
        self.head = nn.Linear(width, classes)
        nn.init.zeros_(self.head.weight)
        nn.init.zeros_(self.head.bias)

    def features(self, x):
        return x

    def from_features(self, features):
        return self.head(features)

    def forward(self, x):
        return self.from_features(self.features(x))


def learner_on(sites, classes):
    """Return the class for sites that each have a training and a held-out pair of arrays, of features and labels."""

    class Site(PretrainedLearner):
        needs_initial_model = False

        def __init__(self, context):
            train, test = (tuple(map(torch.tensor, pair)) for pair in sites[context.partition.index])
            super().__init__(context, OnlyHead(train[0].shape[1], classes), train, test)

    return Site
