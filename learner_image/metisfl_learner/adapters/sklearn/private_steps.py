"""DP-SGD for scikit-learn's linear models, whose own solvers can neither clip gradients nor add noise.

The gradient of a row x is e xᵀ, where e is the derivative of its loss by its scores. So its norm is ‖e‖ ‖x‖, and the
clipped sum of a batch is one product of matrices. Penalties do not depend on the examples, and follow the noise.
"""

from collections.abc import Callable, Mapping
from typing import Any

import numpy as np
from scipy import sparse
from scipy.special import expit, softmax
from sklearn import linear_model as linear
from sklearn.pipeline import Pipeline
from sklearn.preprocessing import PolynomialFeatures
from sklearn.utils import get_tags

from metisfl_learner.adapters.sklearn import estimators, scalers
from metisfl_learner.learner import Array, TrainingTask
from metisfl_learner.private_training import PrivateTraining

_DERIVATIVES: Mapping[str, Callable[[Array, Array, float], Array]] = {
    "log_loss": lambda scores, signs, _: -signs * expit(-signs * scores),
    "hinge": lambda scores, signs, _: -signs * (signs * scores <= 1),
    "perceptron": lambda scores, signs, _: -signs * (signs * scores <= 0),
    "squared_hinge": lambda scores, signs, _: -2 * signs * np.maximum(1 - signs * scores, 0),
    "modified_huber": lambda scores, signs, _: -2 * signs * np.clip(1 - signs * scores, 0, 2),
    "multinomial": lambda scores, signs, _: softmax(scores, axis=1) - (signs > 0),
    "squared_error": lambda scores, y, _: scores - y,
    "huber": lambda scores, y, epsilon: np.clip(scores - y, -epsilon, epsilon),
    "epsilon_insensitive": lambda scores, y, epsilon: np.sign(_shrunk(scores - y, epsilon)),
    "squared_epsilon_insensitive": lambda scores, y, epsilon: 2 * _shrunk(scores - y, epsilon),
    "poisson": lambda scores, y, _: np.exp(scores) - y,
    "gamma": lambda scores, y, _: 1 - y * np.exp(-scores),
}
"""The derivative of each loss by the scores, as a function of the scores, the targets and the estimator's `epsilon`.
The targets of a classifier are 1 for the class of a score, and -1 for the others."""

_LOSSES: Mapping[type, str | None] = {
    linear.LogisticRegression: "log_loss",
    linear.SGDClassifier: None,
    linear.Perceptron: "perceptron",
    linear.SGDRegressor: None,
    linear.ElasticNet: "squared_error",
    linear.Lasso: "squared_error",
    linear.PoissonRegressor: "poisson",
    linear.GammaRegressor: "gamma",
}
"""The loss of each supported estimator; None stands for its parameter `loss`. Subclasses may have other losses."""

_UNDERFLOW = 1e-150
"""A number that is added to norms, because the squares of smaller values are lost."""


def require_private(model: Any, *, shared_noise: bool = False) -> None:
    """Check that an estimator or pipeline can be trained with differential privacy. Raises ValueError if it cannot."""
    estimator = estimators.split(model)[1]
    name = type(estimator).__name__
    if type(estimator) not in _LOSSES:
        known = ", ".join(kind.__name__ for kind in _LOSSES)
        raise ValueError(f"{name} cannot be trained with differential privacy: use one of {known}, or TorchLearner")
    if getattr(estimator, "class_weight", None) == "balanced":
        raise ValueError(
            f"{name}: class_weight='balanced' counts the site's classes without noise, which differential privacy does "
            "not allow: give all sites the same dictionary as class_weight"
        )
    if shared_noise and _sets_coefficients_to_zero(estimator):
        raise ValueError(
            f"{name}: with shared noise, no step can set coefficients to zero: use neither L1 nor positive"
        )
    transformers = model.steps[:-1] if isinstance(model, Pipeline) else ()
    for step, transformer in transformers:
        if not _learns_nothing(transformer):
            raise ValueError(
                f"step '{step}' of the pipeline, {type(transformer).__name__}, is fitted to examples without noise, "
                "which differential privacy does not allow: remove it, and let spec.table scale and encode the columns"
            )


def _sets_coefficients_to_zero(estimator: Any) -> bool:
    """Return whether the estimator has an L1 penalty, or allows no negative coefficients."""
    l1, _ = _penalties(estimator, units=1)
    return bool(l1 or getattr(estimator, "positive", False))


def _learns_nothing(transformer: Any) -> bool:
    """Return whether a pipeline step is known to take no statistics from the examples."""
    if transformer in (None, "passthrough") or isinstance(transformer, PolynomialFeatures):
        return True
    if isinstance(transformer, Pipeline):
        return all(_learns_nothing(step) for _, step in transformer.steps)
    has_tags = hasattr(transformer, "__sklearn_tags__") and not isinstance(transformer, scalers.SCALERS)
    return has_tags and not get_tags(transformer).requires_fit


def descend(estimator: Any, x: Any, y: Array, task: TrainingTask, privacy: PrivateTraining) -> None:
    """Train the estimator with the task's steps of DP-SGD, in float64, and update `coef_` and `intercept_`.

    `x` is an array or a CSR matrix of the shape (rows, columns).
    """
    weights = _weight_matrix(estimator, x.shape[1])
    coefficients = weights[:, : x.shape[1]]  # a view without the intercept
    rate = task.learning_rate
    l1, l2 = _penalties(estimator, privacy.examples)
    for batch in task.batches(len(y)):
        total = privacy.clip_norm * _batch_sum(estimator, weights, x[batch], y[batch], privacy)
        weights -= rate * privacy.with_noise(total)
        # A proximal step, which is stable for every learning rate.
        coefficients[...] = _shrunk(coefficients, rate * l1) / (1 + rate * l2)
        if getattr(estimator, "positive", False):
            np.maximum(coefficients, 0, out=coefficients)
    estimators.write(estimator, estimators.read(estimator) | _split_weights(estimator, weights, x.shape[1]))


def trained(model: Any) -> dict[str, str]:
    """Return the names of the arrays that have a gradient, each with its attribute of the estimator."""
    attributes = ("coef_", "intercept_") if estimators.split(model)[1].fit_intercept else ("coef_",)
    attribute_by_name = {name: name.rpartition(".")[2] for name in estimators.trainable(model)}
    return {name: attribute for name, attribute in attribute_by_name.items() if attribute in attributes}


def submit(model: Any, x: Any, y: Array, task: TrainingTask, privacy: PrivateTraining) -> None:
    """Submit the clipped sum of the task's batch and the gradient of the penalty, for a step with shared noise."""
    estimator = estimators.split(model)[1]
    _, l2 = _penalties(estimator, privacy.examples)
    columns = x.shape[1]
    weights = _weight_matrix(estimator, columns)
    (batch,) = task.batches(len(y))
    total = _batch_sum(estimator, weights, x[batch], y[batch], privacy)
    # This gradient shrinks the coefficients as much as the proximal step of `descend`, which is stable for every
    # learning rate.
    penalty = privacy.expected_batch_size / privacy.clip_norm * l2 / (1 + task.learning_rate * l2) * weights
    penalty[:, columns:] = 0  # The intercept is not penalised.

    def by_name(values: Array) -> dict[str, Array]:
        return {
            name: _split_weights(estimator, values, columns)[attribute] for name, attribute in trained(model).items()
        }

    privacy.submit(by_name(total), by_name(penalty))


def _weight_matrix(estimator: Any, columns: int) -> Array:
    """Return the weights with a row for each output, in float64. The intercept is the last column, if there is one."""
    weights = np.reshape(estimator.coef_, (-1, columns)).astype(np.float64)
    return np.column_stack([weights, np.ravel(estimator.intercept_)]) if estimator.fit_intercept else weights


def _split_weights(estimator: Any, weights: Array, columns: int) -> dict[str, Array]:
    """Split a matrix like that of `_weight_matrix` into `coef_` and `intercept_`, in the estimator's shapes."""
    intercept = weights[:, columns] if estimator.fit_intercept else np.zeros(np.size(estimator.intercept_))
    arrays = {"coef_": weights[:, :columns], "intercept_": intercept}
    return {name: values.reshape(np.shape(getattr(estimator, name))) for name, values in arrays.items()}


def _batch_sum(estimator: Any, weights: Array, x: Any, y: Array, privacy: PrivateTraining) -> Array:
    """Return the sum of a batch's clipped gradients, in multiples of the clipping norm."""
    rows = _design_matrix(x, intercept=estimator.fit_intercept)
    with np.errstate(all="ignore"):  # Gradients that are not finite count as zero.
        return _clipped_sum(_errors(estimator, rows @ weights.T, y), rows, privacy)


def _design_matrix(x: Any, *, intercept: bool) -> Any:
    """Return the rows in float64, with a column of ones for the intercept."""
    ones = np.ones((x.shape[0], int(intercept)))
    if not sparse.issparse(x):
        return np.hstack([x.astype(np.float64), ones])
    rows = sparse.csr_array(sparse.hstack([x, sparse.csr_array(ones)], dtype=np.float64))
    rows.sum_duplicates()
    return rows


def _errors(estimator: Any, scores: Array, y: Array) -> Array:
    """Return the derivative of each row's loss by its scores. Both have the shape (rows, outputs)."""
    loss = _LOSSES[type(estimator)] or estimator.loss
    epsilon = getattr(estimator, "epsilon", 0.0)
    if not hasattr(estimator, "classes_"):
        return _DERIVATIVES[loss](scores, y.reshape(scores.shape).astype(np.float64), epsilon)

    classes = estimator.classes_
    outputs = scores.shape[1]
    is_class = y[:, None] == classes
    if type(estimator) is linear.LogisticRegression and outputs > 1:
        loss = "multinomial"
    # Of two classes, only the second has a score.
    signs = np.where(is_class[:, -outputs:], 1.0, -1.0)
    errors = _DERIVATIVES[loss](scores, signs, epsilon)
    if not estimator.class_weight:
        return errors

    class_weights = np.array([estimator.class_weight.get(label, 1.0) for label in classes.tolist()])
    is_one_against_rest = outputs > 1 and loss != "multinomial"
    # Each row has the weight of its class. In one class against the rest, that applies only to this class's score.
    factors = np.where(is_class, class_weights, 1.0) if is_one_against_rest else (is_class @ class_weights)[:, None]
    weighted: Array = errors * factors
    return weighted


def _clipped_sum(errors: Array, rows: Any, privacy: PrivateTraining) -> Array:
    """Return the sum of the clipped gradients of all rows or persons, in multiples of the clipping norm."""
    shape = errors.shape[1], rows.shape[1]
    if privacy.persons is not None:
        # The closed form of the norm of a sum would be imprecise if a person's rows cancel each other.
        persons = privacy.units(np.arange(len(errors)))
        mean_gradients = ((errors[indices].T @ rows[indices]).ravel() / len(indices) for indices in persons)
        return privacy.clipped_sum_of_units(mean_gradients, shape[0] * shape[1]).reshape(shape)

    # A row's gradient is the outer product of its errors and its values, so dividing the errors clips the gradient.
    norms = _norms(errors) * _norms(rows)
    finite = np.flatnonzero(np.isfinite(norms))
    divisors = np.maximum(norms[finite], privacy.clip_norm)
    total: Array = (errors[finite] / divisors[:, None]).T @ rows[finite]
    return total


def _norms(rows: Any) -> Array:
    norms: Array = np.sqrt((rows * rows).sum(axis=1)) + _UNDERFLOW
    return norms


def _penalties(estimator: Any, units: int) -> tuple[float, float]:
    """Return the strengths of the L1 and L2 penalties: the factors of ‖w‖₁ and ‖w‖² / 2 that are added to the mean
    loss.
    """
    strength = estimator.alpha
    if type(estimator) is linear.LogisticRegression:
        # Its penalty is added to the sum of the losses. The deprecated C takes precedence if it is a number.
        inverse = getattr(estimator, "C", None)
        strength = (strength if isinstance(inverse, str | None) else 1 / inverse) / units
    penalty = getattr(estimator, "penalty", "elasticnet")
    if penalty is None:
        return 0.0, 0.0
    l1_ratio = getattr(estimator, "l1_ratio", None) or 0.0
    l1_share = {"l1": 1.0, "l2": 0.0}.get(penalty, l1_ratio)
    return strength * l1_share, strength * (1 - l1_share)


def _shrunk(values: Array, amount: float) -> Array:
    """Return the values moved towards zero by at most `amount`."""
    return values - np.clip(values, -amount, amount)
