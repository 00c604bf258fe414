"""Predicts a column of a table from its texts and other columns, which `spec.table` in federation.yaml declares."""

import torch
from network import Network

from metisfl_learner.adapters.torch import TorchLearner, torch_predictor


def choose_metrics(table, context):
    """The metrics that are computed over the held-out texts of all sites together."""
    if not table.classes:
        return ["rmse", "r2"]
    metrics = ["recall", "precision", "confusion_matrix"] if len(table.classes) <= 128 else []
    # auc brings the calibration too. It needs histograms of scores, which only sites and masked metrics protect.
    protects_scores = context.has_sites or context.masks_metrics
    if len(table.classes) <= 8 and (protects_scores or not context.protects_updates):
        metrics.append("auc")
    return metrics


class MyLearner(TorchLearner):
    def __init__(self, context):
        # Learners that are given the same file divide its rows. A site with its own file uses all of them.
        table = context.table(context.parameters["data"], held_out=0.2, divide=True)
        model = Network(table)
        if context.private_training and table.train_persons is not None:
            context.set_persons(table.train_persons, table.test_persons)

        def collate(examples):
            rows, targets = zip(*examples, strict=True)
            return model.batch_of(rows), torch.tensor(targets)

        def squared_error(predictions, targets):
            """Its size does not depend on the target's unit, and it keeps the steps of a regression stable."""
            return torch.nn.functional.mse_loss(predictions, targets) / (2 * table.target_scale[1]) ** 2

        super().__init__(
            context,
            model,
            train=list(zip(*table.train, strict=True)),
            test=list(zip(*table.test, strict=True)),
            collate=collate,
            loss=None if table.classes else squared_error,  # The default is cross-entropy.
            pooled_metrics=choose_metrics(table, context),
        )

    @classmethod
    def create_predictor(cls, trained):
        """`metisfl predict` and `metisfl evaluate` call this. It must work without the training data."""
        model = Network(trained)
        return torch_predictor(model, trained, collate=model.batch_of)
