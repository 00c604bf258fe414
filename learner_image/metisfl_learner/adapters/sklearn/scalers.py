"""Handles a pipeline's scalers, which are sent with the model so that all sites use the same ones.

With masks, the first round averages the sites' own scalers (`metisfl_learner.model_statistics`). The mean of their
`scale_` would not fit the other arrays, so `summand_of_scale` takes its place, and `complete` derives it again.
"""

import copy
from typing import Any

import numpy as np
from sklearn.base import clone
from sklearn.impute import SimpleImputer
from sklearn.preprocessing import MaxAbsScaler, MinMaxScaler, RobustScaler, StandardScaler

from metisfl.secure_aggregation.fixed_point import LARGEST
from metisfl_learner.learner import Array

SCALERS = (MaxAbsScaler, MinMaxScaler, RobustScaler, StandardScaler, SimpleImputer)
"""Transformers that consist of float arrays with one number for each column."""

TOO_LARGE = 10
"""A scaler does not fit a column if its results are this many times larger than those of one fitted to the column."""

_ROUNDING = 1e-12
"""The share of a squared mean below which a variance is only an error of rounding."""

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


def has_statistics(scaler: Any) -> bool:
    """Return whether the arrays of a fitted scaler describe examples."""
    return getattr(scaler, "strategy", None) != "constant"


def can_be_averaged(scaler: Any) -> bool:
    """Return whether the mean of several sites' scalers is one of the same kind. A mean of modes may be no value."""
    return getattr(scaler, "strategy", None) != "most_frequent"


def summand_of_scale(scaler: Any) -> Array | None:
    """Return what a site adds to the mean of all scalers in place of `scale_`; None if that is simply averaged.

    It is never positive, unlike a real scale. For StandardScaler, it has the squared means, which give the variance
    between the sites.
    """
    summand: Array | None = None
    if isinstance(scaler, StandardScaler) and scaler.with_std:
        # A column whose square cannot be masked only gets the variance within the sites.
        summand = -np.minimum(scaler.mean_**2, LARGEST / 2)
    elif isinstance(scaler, MinMaxScaler):
        summand = np.zeros_like(scaler.scale_)
    return summand


def complete(scaler: Any) -> None:
    """Derive `scale_` in place, if the scaler has the mean of the sites' `summand_of_scale` there."""
    if summand_of_scale(scaler) is None or (scaler.scale_ > 0).all():
        return
    if isinstance(scaler, MinMaxScaler):
        refitted = clone(scaler).fit(np.stack([scaler.data_min_, scaler.data_max_]))
        scaler.scale_[...], scaler.min_[...] = refitted.scale_, refitted.min_
        return
    rounding = _ROUNDING * scaler.mean_**2
    between_sites = -scaler.scale_ - scaler.mean_**2
    scaler.var_ += np.where(between_sites > rounding, between_sites, 0)
    is_constant = scaler.var_ <= _ROUNDING * rounding
    scaler.scale_[...] = np.where(is_constant, 1, np.sqrt(scaler.var_))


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
