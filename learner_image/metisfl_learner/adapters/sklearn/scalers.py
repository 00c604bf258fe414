"""Handles a pipeline's scalers, which are fitted at one site and sent with the model so that all sites use them."""

import copy
from typing import Any

import numpy as np
from sklearn.base import clone
from sklearn.impute import SimpleImputer
from sklearn.preprocessing import MaxAbsScaler, MinMaxScaler, RobustScaler, StandardScaler

from metisfl_learner.learner import Array

SCALERS = (MaxAbsScaler, MinMaxScaler, RobustScaler, StandardScaler, SimpleImputer)
"""Transformers that consist of float arrays with one number for each column."""

TOO_LARGE = 10
"""A scaler does not fit a column if its results are this many times larger than those of one fitted to the column."""

_GRID = 8
"""The coarseness of a scaler's rounded bounds: a column's range is divided into between this many and twice as many
steps.
"""


def copied(scaler: Any) -> Any:
    """Return a copy that leaves its inputs unchanged: a learner transforms the same examples more than once."""
    return copy.deepcopy(scaler).set_params(copy=True)


def fitted(scaler: Any, x: Any) -> Any:
    """Return a copy of the scaler that is fitted to `x`.

    Minima and maxima are rounded outwards, because they would reveal the values of single rows.
    """
    scaler = copied(scaler).fit(x)
    if isinstance(scaler, MinMaxScaler):
        bounds = _rounded_bounds(scaler.data_min_, scaler.data_max_)
    elif isinstance(scaler, MaxAbsScaler):
        bounds = _rounded_bounds(np.zeros_like(scaler.max_abs_), scaler.max_abs_)
    else:
        return scaler
    # The first fit has recorded the names of the columns, which the bounds do not have.
    vars(scaler).update(vars(clone(scaler).fit(bounds)))
    return scaler


def unfitting_columns(transformers: Any, x: Any) -> list[str]:
    """Return the columns of `x` that a scaler of this pipeline maps far outside of the range that it was meant to
    produce."""
    for _, step in transformers.steps:
        if step in (None, "passthrough"):
            continue
        scaled = step.transform(x)
        if isinstance(step, SCALERS) and not isinstance(step, SimpleImputer):
            # Compare with the results of the same kind of scaler, fitted to this site's own data.
            usual_magnitudes = np.maximum(_magnitudes(clone(step).fit_transform(x)), 1)
            is_too_large = _magnitudes(scaled) > TOO_LARGE * usual_magnitudes
            if is_too_large.any():
                return list(step.get_feature_names_out()[is_too_large])
        x = scaled
    return []


def _magnitudes(x: Any) -> Array:
    """Return the root mean square of each column, for all kinds of inputs and without missing values."""
    moments = StandardScaler(with_mean=False).fit(x)
    magnitudes: Array = np.sqrt(moments.var_ + moments.mean_**2)
    return magnitudes


def _rounded_bounds(low: Array, high: Array) -> Array:
    """Round `low` down and `high` up, and return them as two rows.

    The rounding steps are powers of two, so that bounds such as 0 and 1 stay exact.
    """
    varies = high > low
    width = np.where(varies, high - low, 1)
    step = 2 ** np.floor(np.log2(width / _GRID))
    rounded = [np.floor(low / step) * step, np.ceil(high / step) * step]
    return np.where(varies, rounded, low).astype(low.dtype)
