"""Predicts a categorical column of a table. `spec.table` in federation.yaml declares the columns."""

import torch
from torch import nn

from metisfl_learner.adapters.torch import TorchLearner


def build_model(features, classes):
    return nn.Sequential(nn.Linear(features, 64), nn.ReLU(), nn.Linear(64, classes))


class MyLearner(TorchLearner):
    def __init__(self, context):
        # Learners that were given the same file divide its rows. A learner with a file of its own uses all rows.
        table = context.table(context.parameters["data"], held_out=0.2, divide=True)
        super().__init__(
            context,
            build_model(len(table.features), len(table.classes)),
            train=table.train,
            test=table.test,
            optimizer=torch.optim.Adam,
            pooled_metrics=["confusion_matrix"] if len(table.classes) <= 128 else [],
        )
