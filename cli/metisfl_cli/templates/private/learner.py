"""Predicts a column of a table with differential privacy. `spec.table` in federation.yaml declares the columns.

Each weight gets noise, so the model is small. Nothing here may depend on the rows, except through `table`'s statistics.
"""

import math

import torch
from torch import nn

from metisfl_learner.adapters.torch import TorchLearner, torch_predictor

NEVER_NEGATIVE = False  # Whether a numeric target is always 0 or more. No prediction is then negative.


class Additive(nn.Module):
    """A linear model in which the line of each number can bend twice."""

    def __init__(self, features, outputs):
        super().__init__()
        # Categories have names such as "stage=II".
        self.numbers = [index for index, name in enumerate(features) if "=" not in name]
        columns = {name.partition("=")[0] for name in features}
        self.length = math.sqrt(len(columns) + 1)
        self.linear = nn.Linear(len(features) + 2 * len(self.numbers) + 1, outputs, bias=False)
        nn.init.zeros_(self.linear.weight)

    def expanded(self, x):
        """Return the inputs, their bends and a constant. A typical row has the length 1, which clipNorm expects."""
        x = 2 * torch.asinh(x / 2)  # This limits the effect of outliers.
        numbers = x[:, self.numbers]
        bends = 1.2 * (torch.relu(torch.cat([numbers, -numbers], dim=1) - 0.7) - 0.12)
        return torch.cat([x, bends, torch.ones_like(x[:, :1])], dim=1) / self.length


class Classifier(Additive):
    def forward(self, x):
        x = self.expanded(x)
        logits = self.linear(x)
        if not self.training:
            return logits
        # Clipping would shrink mostly the gradients of a rare class, and so its risks. Instead, a long row gets less
        # weight whatever its class is, which keeps each gradient within a clipNorm of 1.
        weights = (math.sqrt(0.5) / x.norm(dim=1, keepdim=True)).clamp(max=1)
        return torch.lerp(logits.detach(), logits, weights)


class Regression(Additive):
    """Adds a small hidden layer, and returns one prediction for each row in the unit of the target."""

    def __init__(self, features, mean, deviation, width=32):
        super().__init__(features, 1)
        self.mean = mean
        self.deviation = deviation
        self.first = nn.Linear(self.linear.in_features, width, bias=False)
        self.last = nn.Linear(width, 1, bias=False)
        nn.init.uniform_(self.first.weight, -0.6, 0.6)
        nn.init.zeros_(self.last.weight)

    def forward(self, x):
        x = self.expanded(x)
        hidden = 2 / self.length * torch.relu(self.first(x))
        y = self.mean + self.deviation * (self.linear(x) + self.last(hidden)).squeeze(1)
        return y.clamp(min=0) if NEVER_NEGATIVE and not self.training else y

    def loss(self, predictions, targets):
        return ((predictions - targets) / self.deviation).square().mean() / 2


def build_model(table):
    """Return a classifier or a regression. `table` is a site's table, or the trained model in `create_predictor`."""
    if table.classes:
        return Classifier(table.features, len(table.classes))
    return Regression(table.features, *table.target_scale)


class MyLearner(TorchLearner):
    def __init__(self, context):
        # Learners that are given the same file divide its rows. A site with its own file uses all of them.
        table = context.table(context.parameters["data"], held_out=0.2, divide=True)
        model = build_model(table)
        if table.classes:
            loss, metrics = None, ["confusion_matrix", "auc"] if len(table.classes) <= 8 else ["confusion_matrix"]
        else:
            loss, metrics = model.loss, ["rmse", "r2"]
        super().__init__(context, model, train=table.train, test=table.test, loss=loss, pooled_metrics=metrics)

    @classmethod
    def create_predictor(cls, trained):
        """`metisfl predict` and `metisfl evaluate` call this. It must work without the training data."""
        return torch_predictor(build_model(trained), trained)
