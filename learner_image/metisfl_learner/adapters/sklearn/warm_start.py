"""Training of linear models that have no `partial_fit`. They continue from the global model with `warm_start`."""

import warnings
from typing import Any

import numpy as np
from sklearn.exceptions import ConvergenceWarning
from sklearn.linear_model import ElasticNet
from sklearn.utils.class_weight import compute_class_weight

from metisfl.faults import Fault
from metisfl_learner.learner import Array, LearnerContext

_OFFSET_SHARE = 0.1
"""The share of the squared error that a site's mean residual must cause for a warning."""

_OFFSET_DEVIATIONS = 5
"""The number of standard errors by which that mean must also differ from zero."""


def iterate(context: LearnerContext, estimator: Any, x: Any, y: Array, iterations: int) -> None:
    """Train for this many iterations over all examples. Warns if the federation may not reach the central result,
    and raises FaultError if it cannot."""
    if getattr(estimator, "solver", None) == "liblinear":
        context.stop_unless_accepted(
            Fault.GLOBAL_MODEL_IGNORED,
            "solver 'liblinear' ignores the global model, so the result is the mean of models that each site has "
            "fitted alone, and further rounds change nothing; use solver 'lbfgs' or 'saga'",
        )
    else:
        estimator.set_params(max_iter=iterations)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", ConvergenceWarning)
        if isinstance(estimator, ElasticNet):  # also Lasso, and their multi-task variants
            _descend_coordinates(context, estimator, x, y)
        elif len(missing := np.setdiff1d(getattr(estimator, "classes_", y[:0]), y)):
            _fit_with_missing_classes(context, estimator, x, y, missing)
        else:
            estimator.fit(x, y)


def _fit_with_missing_classes(context: LearnerContext, estimator: Any, x: Any, y: Array, missing: Array) -> None:
    """Fit a classifier at a site that lacks some classes. `fit` takes the classes from the examples, so each missing
    class gets one example without weight."""
    if getattr(estimator, "class_weight", None) == "balanced":
        # scikit-learn would give a class without examples an infinite weight.
        present = np.unique(y)
        balanced = compute_class_weight("balanced", classes=present, y=y)
        estimator.class_weight = dict.fromkeys(missing, 1.0) | dict(zip(present, balanced, strict=True))
        context.warn(
            "ClassesBalancedLocally",
            "class_weight='balanced' balances only the classes that a site has, and this site lacks some; to balance "
            "those of the federation, give all sites the same dictionary as class_weight",
            private=f"missing: {missing.tolist()}",
        )

    # The added examples are copies of the first row.
    rows = np.append(np.arange(len(y)), np.zeros(len(missing), np.int64))
    sample_weight = np.append(np.ones(len(y)), np.zeros(len(missing)))
    estimator.fit(x[rows], np.append(y, missing), sample_weight=sample_weight)


def _descend_coordinates(context: LearnerContext, estimator: Any, x: Any, y: Array) -> None:
    """Fit by coordinate descent. This solver centres the examples, so it only sees how columns vary within the site."""
    received = estimator.coef_.copy()
    if estimator.fit_intercept and (received.any() or np.any(estimator.intercept_)):
        _warn_of_offset(context, estimator, x, y)
    estimator.set_params(copy_X=True).fit(x, y)

    # The penalty sets the coefficient of a constant column to zero, which would shrink what other sites have learnt.
    # Restore these coefficients, and shift the intercept so that the site's predictions stay the same.
    low = _dense_row(x.min(0))
    high = _dense_row(x.max(0))
    is_constant = (low == high) & (estimator.fit_intercept | (high == 0))
    coefficient_change = np.where(is_constant, received - estimator.coef_, 0)
    estimator.coef_ += coefficient_change
    if estimator.fit_intercept:
        estimator.intercept_ -= (coefficient_change @ high).astype(received.dtype)


def _dense_row(row: Any) -> Array:
    return np.ravel(row.toarray() if hasattr(row, "toarray") else row)


def _warn_of_offset(context: LearnerContext, estimator: Any, x: Any, y: Array) -> None:
    """Warn if the global model's mean residual at this site is both large and statistically significant."""
    residuals = y.reshape(len(y), -1) - estimator.predict(x).reshape(len(y), -1)
    offset = residuals.mean(axis=0)
    variance = residuals.var(axis=0)
    is_large = offset**2 > _OFFSET_SHARE * (offset**2 + variance)
    is_significant = offset**2 * (len(y) - 1) > _OFFSET_DEVIATIONS**2 * variance
    is_rounding_error = np.isclose(offset, 0, atol=1e-5 * np.abs(y).max())
    if np.any(is_large & is_significant & ~is_rounding_error):
        context.warn(
            "SiteDifferencesIgnored",
            f"the global model is biased at this site. {type(estimator).__name__} centres each site's examples, so it "
            "cannot learn from differences between sites; SGDRegressor with penalty 'l1' or 'elasticnet' can",
            private=f"mean residual: {offset.tolist()}",
        )
