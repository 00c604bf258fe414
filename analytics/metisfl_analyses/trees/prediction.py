"""Predicts with the trees of a result, as XGBoost does with the same model. Pure."""

import math
from collections.abc import Mapping
from typing import Any

import numpy as np
from numpy.typing import NDArray


def is_logistic(model: Mapping[str, Any]) -> bool:
    return bool(model["learner"]["objective"]["name"] == "binary:logistic")


def predict(model: Mapping[str, Any], features: NDArray[np.float32]) -> NDArray[np.float64]:
    """Return the prediction for each row: a number, or the probability of the event.

    `model` is a result of `xgboost_model`. `features` has the shape (rows, features), and NaN for missing values.
    """
    learner = model["learner"]
    base = float(learner["learner_model_param"]["base_score"])
    margins = np.zeros(len(features))
    for tree in learner["gradient_booster"]["model"]["trees"]:
        margins += _leaf_values(tree, features)
    if not is_logistic(model):
        return base + margins
    log_odds = math.log(base / (1 - base)) + margins
    return np.exp(-np.logaddexp(0, -log_odds))


def _leaf_values(tree: Mapping[str, Any], features: NDArray[np.float32]) -> NDArray[np.float32]:
    """Return the value of the leaf that each row reaches."""
    left, right, feature, missing_left = (
        np.array(tree[name]) for name in ("left_children", "right_children", "split_indices", "default_left")
    )
    # A leaf has its value in place of a threshold.
    thresholds = np.array(tree["split_conditions"], np.float32)
    rows = np.arange(len(features))
    nodes = np.zeros(len(features), np.intp)
    for _ in range(len(left)):  # No path is longer, even in a damaged model.
        is_split = left[nodes] >= 0
        if not is_split.any():
            break
        values = features[rows, feature[nodes]]
        goes_left = np.where(np.isnan(values), missing_left[nodes], values < thresholds[nodes])
        nodes = np.where(is_split, np.where(goes_left, left[nodes], right[nodes]), nodes)
    return thresholds[nodes]
