"""Predicts a column of a table. `spec.table` in federation.yaml declares the columns, and names the target.

A categorical target gives a classifier, and a numeric one a regression.
"""

import math
from functools import partial

import torch
from torch import nn

from metisfl_learner.adapters.torch import TorchLearner, torch_predictor

NEVER_NEGATIVE = False  # Whether a numeric target is always 0 or more. No prediction is then negative.
LINEAR_CLASSIFIER = False  # Whether there are too few rows for a network with so many inputs.


class LinearClassifier(nn.Module):
    """A logistic regression. The penalty applies to its weights, and a separate factor lets it become confident."""

    def __init__(self, features, outputs):
        super().__init__()
        self.penalty = 15_000 / len(features)  # the weight decay, times the number of rows
        self.linear = nn.Linear(len(features), outputs)
        nn.init.zeros_(self.linear.weight)
        nn.init.zeros_(self.linear.bias)
        # The confidence grows over the rounds, so the best version is also the best calibrated one.
        self.confidence = nn.Parameter(torch.zeros(1))

    def forward(self, x):
        x = 2 * torch.asinh(x / 2)
        # Adam moves each parameter equally fast, so these factors set how fast the weights, bias and confidence learn.
        return 10 * self.linear(12 / self.linear.in_features * x) * torch.exp(5 * self.confidence)


class Network(nn.Module):
    """One hidden layer, and three additions that have no effect until they are trained."""

    def __init__(self, features, outputs, width=128, bins=24):
        super().__init__()
        self.first = nn.Linear(len(features), width)
        self.last = nn.Sequential(nn.Dropout(0.1), nn.Linear(width, outputs))
        # With a factor for each input, weight decay turns off the inputs that do not help.
        self.factors = nn.Parameter(torch.ones(len(features)))
        # Each number gets four piecewise linear curves (arXiv 2203.05556). Categories have names such as "stage=II".
        self.numbers = [index for index, name in enumerate(features) if "=" not in name] or [0]
        # Hundreds of numbers, such as genes, would overfit. They get smaller steps and dropout instead of curves.
        self.gain, self.dropout = 1.0, nn.Dropout(0.0)
        if len(self.numbers) > 200:
            self.gain, self.dropout.p, self.numbers = math.sqrt(30 / len(features)), 0.3, self.numbers[:1]
        self.slopes = nn.Parameter(torch.zeros(len(self.numbers), bins, 4))
        self.from_curves = nn.Linear(4 * len(self.numbers), width, bias=False)
        # A second hidden layer is added to the first.
        self.second = nn.Linear(width, width)
        nn.init.zeros_(self.second.weight)
        nn.init.zeros_(self.second.bias)
        self.register_buffer("edges", torch.linspace(-2.5, 2.5, bins + 1).sinh() / 2, persistent=False)

    def forward(self, x):
        x = 2 * torch.asinh(x / 2)  # This limits the effect of outliers.
        lower, upper = self.edges[:-1], self.edges[1:]
        filled = ((x.T[self.numbers][:, :, None] - lower) / (upper - lower)).clamp(0, 1) - 0.5
        curves = (filled @ self.slopes).transpose(0, 1).flatten(1)
        hidden = torch.relu(
            self.first(self.gain * self.dropout(x) * self.factors) + self.from_curves(self.gain * curves)
        )
        return self.last(hidden + nn.functional.gelu(self.second(hidden)))


class Regression(Network):
    """Returns one prediction for each row, in the unit of the target."""

    def __init__(self, features, mean, deviation):
        super().__init__(features, 1)
        self.mean = mean
        self.deviation = deviation
        self.is_positive = NEVER_NEGATIVE and mean > 0
        self.is_skewed = self.is_positive and deviation > 0.8 * mean  # as costs and counts are

    def forward(self, x):
        y = self.mean + self.deviation * super().forward(x).squeeze(1)
        if not self.is_positive:
            return y
        # Softplus bends the line near 0, and widely for a skewed target. The shift makes training start at the mean.
        bend = self.deviation if self.is_skewed else self.deviation / 10
        return bend * nn.functional.softplus(y / bend + math.log(-math.expm1(-self.mean / bend)))

    def loss(self, predictions, targets):
        """Return a loss of up to about 1 for a model that always answers the mean, whatever the target's unit is."""
        if not self.is_skewed:
            return nn.functional.mse_loss(predictions, targets) / self.deviation**2
        # Poisson's deviance is also least for the mean, and gives less weight to the noise of large targets.
        expected, seen = predictions / self.mean + 0.5, targets / self.mean + 0.5
        deviance = 2 * (seen * (seen.clamp(min=1e-6) / expected).log() - seen + expected)
        return deviance.mean() * 1.5 * (self.mean / self.deviation) ** 2


def build_model(table):
    """Return a classifier or a regression. `table` is a site's table, or the trained model in `create_predictor`."""
    if not table.features:
        raise ValueError("the model has no input; declare a column besides the target in spec.table")
    if table.classes:
        return (LinearClassifier if LINEAR_CLASSIFIER else Network)(table.features, len(table.classes))
    mean, deviation = table.target_scale
    return Regression(table.features, mean, deviation)


def choose_metrics(table, context):
    """The metrics that are computed over the held-out rows of all sites together."""
    if not table.classes:
        return ["rmse", "r2"]
    metrics = ["recall", "precision", "confusion_matrix"] if len(table.classes) <= 128 else []
    # auc needs histograms of the scores, which only external sites and masked metrics protect.
    protects_scores = getattr(context, "has_sites", False) or context.masks_metrics
    if len(table.classes) <= 8 and (protects_scores or not context.protects_updates):
        metrics.append("auc")
    return metrics


def falling_rate(optimizer):
    return torch.optim.lr_scheduler.LambdaLR(optimizer, lambda epoch: max(0.98**epoch, 0.1))


class MyLearner(TorchLearner):
    def __init__(self, context):
        # Learners that are given the same file divide its rows. A site with its own file uses all of them.
        table = context.table(context.parameters["data"], held_out=0.2, divide=True)
        model = build_model(table)
        if NEVER_NEGATIVE and (table.train.y < 0).any():
            problem = "the model cannot predict negative targets; set NEVER_NEGATIVE to False"
            context.stop_unless_accepted("NegativeTargets", problem)
        # The fewer rows all sites have, the simpler the model has to stay.
        rows = max(1, len(table.train.y)) * max(1, context.partition.count)
        weight_decay = getattr(model, "penalty", 4 if table.classes else 0.6) / rows
        super().__init__(
            context,
            model,
            train=table.train,
            test=table.test,
            loss=None if table.classes else model.loss,  # The default is cross-entropy.
            optimizer=partial(torch.optim.Adam, weight_decay=weight_decay, fused=True),
            scheduler=falling_rate,
            pooled_metrics=choose_metrics(table, context),
        )

    @classmethod
    def create_predictor(cls, trained):
        """`metisfl predict` and `metisfl evaluate` call this. It must work without the training data."""
        return torch_predictor(build_model(trained), trained)
