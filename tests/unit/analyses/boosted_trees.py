"""Examples for boosted trees, and the exported trees in XGBoost."""

import json

import numpy as np
import pandas as pd
import xgboost

TREES = {"type": "BoostedTrees", "outcome": "y"}


def examples(family, count=1500, seed=0):
    """Interactions, a skewed column, a large offset, a category, and missing values that predict the outcome."""
    random = np.random.default_rng(seed)
    a, b, c, d = random.normal(size=(4, count))
    kind, is_missing = random.integers(3, size=count), random.random(count) < 0.1
    signal = 2 * np.sin(2 * a) + a * b + c + (kind == 1) + np.where(is_missing, 2, d / 2) - 1
    y = signal + random.logistic(size=count)
    frame = pd.DataFrame({"a": a, "b": 2000 + b, "c": np.exp(3 * c), "d": np.where(is_missing, np.nan, d)})
    return frame.assign(
        kind=pd.Categorical.from_codes(np.where(random.random(count) < 0.05, -1, kind), ["x", "y", "z"]),
        y=1.0 * (y > 0) if family == "Binomial" else 500 + 100 * y,
        site=np.digitize(y + random.normal(size=count), [-2, 0, 4]),
        held_out=np.arange(count) % 2 == 1,
    )


def matrix(frame):
    kinds = pd.get_dummies(frame.kind, prefix="kind", prefix_sep="=", dtype=float).where(frame.kind.notna())
    return xgboost.DMatrix(frame[["a", "b", "c", "d"]].join(kinds), frame.y, nthread=1)


def loaded(result):
    return xgboost.Booster({"nthread": 1}, model_file=bytearray(json.dumps(result.model).encode()))
