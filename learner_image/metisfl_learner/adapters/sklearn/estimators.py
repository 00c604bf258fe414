"""Creates, reads and replaces the fitted arrays of scikit-learn's estimators.

Two kinds of estimators can be averaged. Most have weights, such as `coef_`. Naive Bayes and MiniBatchKMeans are
*counting* estimators: they consist of statistics of the examples that they have seen. These statistics are sent as sums
instead of means, so that averaging gives every example the same weight, whichever learner has it.
"""

import warnings
from collections.abc import Container, Iterator
from typing import Any

import numpy as np
from sklearn.base import clone
from sklearn.exceptions import ConvergenceWarning, NotFittedError
from sklearn.pipeline import Pipeline
from sklearn.utils.validation import check_is_fitted

from metisfl_learner.adapters.sklearn import first_statistics, scalers
from metisfl_learner.learner import Array, Weights
from metisfl_learner.model_statistics import ModelStatistics, can_be_unfitted, is_unfitted

_WEIGHTS = ("coef_", "coefs_", "class_count_", "_counts")
"""The attributes that hold weights. Every estimator that can be averaged has one of them."""

_MEANS = {"theta_": "class_count_", "var_": "class_count_", "cluster_centers_": "_counts"}
"""Maps each attribute of a counting estimator whose rows are means to the attribute with the numbers of examples behind
them.
"""

_DERIVED = frozenset({"class_prior_", "class_log_prior_", "feature_log_prob_", "feature_all_"})
"""The attributes that are computed from counts."""

_SCALARS = frozenset({"intercept_", "t_"})
"""The scalar attributes that training continues from. Other scalars, such as the last loss, are only informative."""

_TINY = float(np.finfo(np.float64).tiny)


def counts(estimator: Any) -> bool:
    """Return whether an estimator consists of statistics of the examples that it has seen."""
    is_clusterer = hasattr(estimator, "partial_fit") and hasattr(estimator, "n_clusters")
    return is_clusterer or hasattr(estimator, "predict_joint_log_proba")


def steps_per_example(estimator: Any) -> bool:
    """Return whether `partial_fit` is known to take a step for each example, as in scikit-learn's linear models."""
    return any(kind.__module__.startswith("sklearn.linear_model.") for kind in type(estimator).__mro__)


def step_on_batch(estimator: Any, x: Any, y: Any) -> None:
    """Take one step on a whole batch with an estimator that normally steps for each example.

    The step is the mean of the examples' steps, each taken from the same weights.
    """
    before = read(estimator)
    total = {name: np.zeros(values.shape) for name, values in before.items()}
    for row in range(len(y)):
        write(estimator, before)
        estimator.partial_fit(x[row : row + 1], y[row : row + 1])
        for name, values in read(estimator).items():
            total[name] += values

    mean = {name: values / len(y) for name, values in total.items()}
    # The learning rate decays with `t_`, which counts the examples, as it does without batches.
    write(estimator, mean | {"t_": before["t_"] + len(y)})


def split(model: Any) -> tuple[Any, Any]:
    """Return the transformers of a pipeline, or None, and the estimator at its end."""
    if not isinstance(model, Pipeline):
        return None, model
    return (model[:-1] if len(model) > 1 else None), model[-1]


def prepare(model: Any, x: Any, y: Any, classes: Array | None) -> Any:
    """Return a copy of an estimator or a pipeline with all its fitted attributes, before it has learnt anything.

    Scalers in a pipeline are fitted to `x` if they are not fitted yet, and k-means gets its first centres from it.
    Others only need the number and the type of the columns. Raises ValueError for what cannot be trained in a
    federation.
    """
    if not isinstance(model, Pipeline):
        return _untrained(model, as_rows(x), y, classes)
    steps = []
    for name, step in model.steps[:-1]:
        transformer = step if step in (None, "passthrough") else _fitted_transformer(name, step, x)
        x = x if transformer in (None, "passthrough") else transformer.transform(x)
        steps.append((name, transformer))
    name, estimator = model.steps[-1]
    return Pipeline([*steps, (name, _untrained(estimator, as_rows(x), y, classes))])


def statistics_in(model: Any, prepared: Any, sizes: Container[int]) -> ModelStatistics | None:
    """Return the statistics of examples that `prepared`, the result of `prepare(model)`, has; None without any.

    A scaler that the user has fitted is known to have the site's examples if their number is one of its `sizes`.
    """
    *transformers, (_, estimator) = _steps(model)
    if counts(estimator) and hasattr(estimator, "init") and not first_statistics.has_given_centres(estimator):
        return ModelStatistics("the first centres of k-means")
    steps = {prefix: step for prefix, step in transformers if scalers.has_statistics(step)}
    arrays = {name: array for name, array in read(prepared).items() if name.startswith(tuple(steps))}
    if not arrays:
        return None
    # A counting estimator would never forget a round in which each site has scaled in its own way.
    is_averaged = (
        not counts(estimator)
        and all(map(scalers.can_be_averaged, steps.values()))
        and all(map(can_be_unfitted, arrays.values()))
    )
    return ModelStatistics(
        "the values of the pipeline's scalers and imputers",
        averaged=list(arrays) if is_averaged else (),
        may_be_public=all(_is_fitted(step) and _examples_seen(step) not in sizes for step in steps.values()),
    )


def scaler_summands(model: Any, received: Weights) -> Weights:
    """Return the arrays that replace those of `read` in an update, for the scalers that were `received` unfitted."""
    summands = {}
    for prefix, step in _steps(model)[:-1]:
        name = f"{prefix}scale_"
        if (summand := scalers.summand_of_scale(step)) is not None and is_unfitted(received[name]):
            summands[name] = summand
    return summands


def read(model: Any) -> dict[str, Array]:
    """Return copies of the arrays of a prepared model, by the names of its steps and their attributes."""
    arrays: dict[str, Array] = {}
    for prefix, step in _steps(model):
        for name, holder, key in _array_locations(step):
            arrays[f"{prefix}{name}"] = np.array(holder[key])

        # Means are sent as sums, and variances as sums of squares.
        for name, count_name in _mean_attributes(step):
            means = getattr(step, name).astype(np.float64)
            if name == "var_":
                means += step.theta_.astype(np.float64) ** 2  # E[x²] = Var[x] + E[x]²
            arrays[f"{prefix}{name}"] = means * getattr(step, count_name)[:, None]
    return arrays


def write(model: Any, weights: Weights) -> None:
    """Replace the arrays of a prepared model by those that `read` returned for another one like it. Raises
    ValueError if one is missing or has another shape. A scaler that is not fitted yet keeps its own arrays."""
    for prefix, step in _steps(model):
        for name, holder, key in _array_locations(step):
            value = _checked_array(weights, f"{prefix}{name}", holder[key])
            # Classes that are floats travel with the other arrays, and their mean is not exact.
            if name != "classes_" and not is_unfitted(np.asarray(value)):
                _replace(holder, key, value)
        scalers.complete(step)
        _write_means(step, weights, prefix)
        if hasattr(step, "class_count_"):
            # Computes what follows from the counts. The example's weight is too small to change them.
            step.partial_fit(np.zeros((1, step.n_features_in_)), step.classes_[:1], sample_weight=np.full(1, _TINY))


def _write_means(step: Any, weights: Weights, prefix: str) -> None:
    """Set the means and variances of a counting estimator from the sums and sums of squares in `weights`."""
    for name, count_name in _mean_attributes(step):
        # A class that no learner has is never predicted; its rows only have to be finite.
        examples = np.maximum(weights[f"{prefix}{count_name}"], _TINY)[:, None]
        means = weights[f"{prefix}{name}"] / examples
        if name == "var_":
            variances = means - (weights[f"{prefix}theta_"] / examples) ** 2  # Var[x] = E[x²] - E[x]²
            means = np.maximum(variances, _least_variance(step, weights, prefix))
        getattr(step, name)[...] = means


def trainable(model: Any) -> set[str]:
    """Return the names of the arrays that steps of an optimiser change, among all that `read` returns."""
    prefix, estimator = _steps(model)[-1]
    if counts(estimator):
        return set()
    names = {name for name, _, _ in _array_locations(estimator)} - {"t_"}
    return {f"{prefix}{name}" for name in names}


def scaling(model: Any) -> list[str]:
    """Return the names of the arrays of a pipeline's scalers, among all that `read` returns."""
    return [f"{prefix}{name}" for prefix, step in _steps(model)[:-1] for name, _, _ in _array_locations(step)]


def outputs(weights: Weights) -> int | None:
    """Return the number of targets of a regressor with these arrays; None if its targets are a vector."""
    # A neural network has the arrays "intercepts_.0", "intercepts_.1" and so on. The last has a value for each target.
    biases = {int(name.rpartition(".")[2]): array for name, array in weights.items() if "intercepts_." in name}
    if biases:
        targets = len(biases[max(biases)])
        return targets if targets > 1 else None

    # A linear model has a row of coefficients for each target.
    for name, array in weights.items():
        if name.endswith("coef_") and array.ndim == 2:
            return len(array)
    return None


def as_rows(x: Any) -> Any:
    """Return examples in a form that can be indexed by row: tables become arrays, sparse matrices stay."""
    return x.tocsr() if hasattr(x, "tocsr") else np.asarray(x)


def _untrained(estimator: Any, x: Any, y: Any, classes: Array | None) -> Any:
    """Return a copy of the estimator with all of its fitted attributes, set to their initial values. scikit-learn
    creates these attributes only in fitting, so the copy is fitted briefly and then reset.
    """
    model = clone(estimator)
    name = type(model).__name__
    parameters = model.get_params()
    if parameters.get("average"):
        raise ValueError(f"{name}: set average=False; the federation averages models itself")

    # Fit the copy briefly. Rows are repeated if there are too few.
    labels = {} if classes is None else {"classes": classes}
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", ConvergenceWarning)
        # That warning is about these few rows, not about the real training.
        warnings.filterwarnings("ignore", "Got `batch_size`")
        if counts(model):
            rows = np.arange(max(x.shape[0], parameters.get("n_clusters", 1))) % x.shape[0]
            model.partial_fit(x[rows], y[rows], **labels)
        elif classes is None:
            rows = np.arange(2)
            _allocate(model, x[rows % x.shape[0]], y[rows % len(y)], labels)
        else:
            # Use one example of each class.
            targets = classes if y.ndim == 1 else np.eye(len(classes), dtype=np.int64)
            _allocate(model, x[np.arange(len(classes)) % x.shape[0]], targets, labels)

    if not any(hasattr(model, attribute) for attribute in _WEIGHTS):
        raise ValueError(
            f"{name} cannot be trained in a federation: it needs weights that can be averaged, and partial_fit or "
            "warm_start to continue from them"
        )

    # Reset the statistics that a counting estimator has taken from the examples.
    if hasattr(model, "class_count_"):
        first_statistics.forget_examples(model)
    elif counts(model):
        first_statistics.coarsen_centres(model, x)
    return model


def _allocate(model: Any, x: Any, y: Any, labels: dict[str, Array]) -> None:
    """Give an estimator its weights: a neural network random ones, as it draws them itself, and others zeros."""
    parameters = model.get_params()
    if hasattr(model, "partial_fit") and "learning_rate_init" in parameters:
        # A neural network draws its weights in its first step. With this learning rate, the step does not change them.
        model.set_params(learning_rate_init=_TINY).partial_fit(x, y, **labels)
        model.set_params(learning_rate_init=parameters["learning_rate_init"])
        del model._optimizer
        model.t_ = 0
    elif hasattr(model, "partial_fit"):
        model.partial_fit(x, y, **labels)
        model.t_ = 1.0
    elif {"warm_start", "max_iter"} <= parameters.keys():
        model.set_params(warm_start=True, max_iter=1).fit(x, y)
        model.set_params(max_iter=parameters["max_iter"])

    if hasattr(model, "scale_"):  # HuberRegressor continues from it
        model.scale_ = 1.0
    for name in {"coef_", "intercept_", "offset_", "dual_gap_"} & vars(model).keys():
        _replace(vars(model), name, np.zeros_like(getattr(model, name)))


def _is_fitted(transformer: Any) -> bool:
    """Return whether a transformer is fitted, or has nothing to learn."""
    try:
        check_is_fitted(transformer)
    except NotFittedError:
        return False
    return True


def _examples_seen(scaler: Any) -> int | None:
    """Return the number of examples to which a scaler was fitted; None if it does not say."""
    # With missing values, it has a number for each column.
    return int(np.max(scaler.n_samples_seen_)) if hasattr(scaler, "n_samples_seen_") else None


def _fitted_transformer(name: str, transformer: Any, x: Any) -> Any:
    """Return a fitted version of the pipeline step `name`. Only a scaler may be fitted here, to `x`.

    Raises ValueError for any other transformer that is not fitted yet.
    """
    if isinstance(transformer, scalers.SCALERS):
        return scalers.copied(transformer) if _is_fitted(transformer) else scalers.fitted(transformer, x)
    if not _is_fitted(transformer):
        raise ValueError(
            f"step '{name}' of the pipeline, {type(transformer).__name__}, would learn something else at "
            "every learner: fit it before, on examples that all learners have"
        )
    return transformer


def _steps(model: Any) -> list[tuple[str, Any]]:
    """Return the steps whose arrays are sent (the scalers and the final estimator), each with the prefix of its arrays'
    names.
    """
    if not isinstance(model, Pipeline):
        return [("", model)]
    scaler_steps = [(f"{name}.", step) for name, step in model.steps[:-1] if isinstance(step, scalers.SCALERS)]
    estimator_name, estimator = model.steps[-1]
    return [*scaler_steps, (f"{estimator_name}.", estimator)]


def _array_locations(step: Any) -> Iterator[tuple[str, Any, Any]]:
    """Yield (name, container, key) for each fitted array of a step, where `container[key]` is the array."""
    values = vars(step)
    for name in sorted(values):
        is_public = name.endswith("_") and not name.startswith("_")
        if name in _DERIVED or not (is_public or name == "_counts"):
            continue
        value = values[name]
        if isinstance(value, list):
            yield from ((f"{name}.{i}", value, i) for i, item in enumerate(value) if _is_float_array(item))
        elif _is_float_array(value) or name in _SCALARS:
            yield name, values, name


def _mean_attributes(step: Any) -> list[tuple[str, str]]:
    """Return the name of each attribute of `step` that holds means, paired with that of the matching counts."""
    return [(name, count) for name, count in _MEANS.items() if hasattr(step, name) and hasattr(step, count)]


def _least_variance(step: Any, weights: Weights, prefix: str) -> float:
    """Return GaussianNB's `epsilon_` for the examples of all learners. Rounding can leave a variance below it."""
    examples = max(float(weights[f"{prefix}class_count_"].sum()), _TINY)
    mean, mean_square = (weights[f"{prefix}{name}"].sum(axis=0) / examples for name in ("theta_", "var_"))
    return max(float(step.var_smoothing * (mean_square - mean**2).max()), _TINY)


def _checked_array(weights: Weights, name: str, own: Any) -> Array:
    """Return the array with this name, if it has the shape of `own`. An assignment would broadcast one of another
    shape."""
    if name not in weights:
        raise ValueError(f"the model has no array '{name}': use the estimator or pipeline that was trained")
    if _is_float_array(own) and weights[name].shape != own.shape:
        raise ValueError(
            f"array '{name}' of the model has shape {weights[name].shape}, and the estimator needs {own.shape}: use "
            "the settings, columns and classes that it was trained with"
        )
    return weights[name]


def _is_float_array(value: object) -> bool:
    return isinstance(value, np.ndarray) and value.dtype.kind == "f" and value.ndim > 0


def _replace(holder: Any, key: Any, value: Array) -> None:
    """Set `holder[key]` to `value`. An array is overwritten in place, and a scalar keeps its type."""
    if _is_float_array(holder[key]):
        holder[key][...] = value  # estimators keep references to it
    else:
        holder[key] = type(holder[key])(value)
