"""Predicts a numeric column of a table. `spec.table` in federation.yaml declares the columns."""

import torch
from torch import nn

from metisfl_learner.adapters.torch import TorchLearner

# The approximate mean and standard deviation of the target. All learners must use the same values.
TARGET_MEAN, TARGET_DEVIATION = 0.0, 1.0


class Model(nn.Module):
    """Returns one prediction for each row, in the unit of the target."""

    def __init__(self, features):
        super().__init__()
        self.layers = nn.Sequential(nn.Linear(features, 64), nn.ReLU(), nn.Linear(64, 1))

    def forward(self, inputs):
        return TARGET_MEAN + TARGET_DEVIATION * self.layers(inputs).squeeze(1)


class MyLearner(TorchLearner):
    def __init__(self, context):
        # Learners that were given the same file divide its rows. A learner with a file of its own uses all rows.
        table = context.table(context.parameters["data"], held_out=0.2, divide=True)
        super().__init__(
            context,
            Model(len(table.features)),
            train=table.train,
            test=table.test,
            optimizer=torch.optim.Adam,
            loss=lambda outputs, targets: nn.functional.mse_loss(outputs, targets) / TARGET_DEVIATION**2,
            pooled_metrics=["rmse"],
        )
