"""Predicts a column of a table. `spec.table` in federation.yaml declares the columns, and names the target.

A categorical target gives a classifier, and a numeric one a regression.
"""

import torch
from torch import nn

from metisfl_learner.adapters.torch import TorchLearner


def build_network(inputs, outputs):
    return nn.Sequential(nn.Linear(inputs, 64), nn.ReLU(), nn.Linear(64, outputs))


class Regression(nn.Module):
    """Returns one prediction for each row, in the unit of the target."""

    def __init__(self, inputs, mean, deviation):
        super().__init__()
        self.network = build_network(inputs, 1)
        self.mean = mean
        self.deviation = deviation

    def forward(self, x):
        return self.mean + self.deviation * self.network(x).squeeze(1)

    def loss(self, predictions, targets):
        """Return a loss that is about 1 for a model that always answers the mean, whatever the target's unit is."""
        return nn.functional.mse_loss(predictions, targets) / self.deviation**2


def build_model(table):
    """Return a classifier or a regression. `table` is a site's table, or the trained model in `create_predictor`."""
    if not table.features:
        raise ValueError("the model has no input; declare a column besides the target in spec.table")
    if table.classes:
        return build_network(len(table.features), len(table.classes))
    mean, deviation = table.target_scale
    return Regression(len(table.features), mean, deviation)


def choose_metrics(table, context):
    """The metrics that are computed over the held-out rows of all sites together."""
    if not table.classes:
        return ["rmse", "r2"]
    # For auc, a site sends histograms of its scores, which masks, encryption and noise would not protect.
    if len(table.classes) <= 8 and not context.protects_updates:
        return ["confusion_matrix", "auc"]
    return ["confusion_matrix"] if len(table.classes) <= 128 else []


class MyLearner(TorchLearner):
    def __init__(self, context):
        # Learners that are given the same file divide its rows. A site with its own file uses all of them.
        table = context.table(context.parameters["data"], held_out=0.2, divide=True)
        model = build_model(table)
        super().__init__(
            context,
            model,
            train=table.train,
            test=table.test,
            loss=None if table.classes else model.loss,  # The default is cross-entropy.
            optimizer=torch.optim.Adam,
            pooled_metrics=choose_metrics(table, context),
        )

    @classmethod
    def create_predictor(cls, trained):
        """`metisfl predict` and `metisfl evaluate` call this. It must work without the training data."""
        # Imported here, because sites of release 0.6.0 lack this. They never call this method.
        from metisfl_learner.adapters.torch import torch_predictor

        return torch_predictor(build_model(trained), trained)
