"""A Keras model's weights as named arrays, and back."""

import re
from typing import Any

import keras
import numpy as np

from metisfl.wire.layout import numpy_dtype
from metisfl_learner.adapters.keras.names import check_vocabulary
from metisfl_learner.adapters.keras.widening import widen
from metisfl_learner.learner import Array, Weights
from metisfl_learner.model_statistics import ModelStatistics, can_be_unfitted, is_unfitted


def array_of(variable: Any) -> Array:
    """Return a copy of a variable's value."""
    # Some backends give bfloat16 as float32.
    return np.array(keras.ops.convert_to_numpy(variable), numpy_dtype(variable.dtype))


def weights_of(model: keras.Model) -> Weights:
    """Return copies of all weights by name."""
    return {name: array_of(variable) for name, variable in named_variables(model).items()}


def load_weights(model: keras.Model, weights: Weights) -> None:
    """Load trained weights, such as the result of `metisfl.read_model`, into a Keras model that has been built.
    Variables in 16 bits are converted to float32 if they were trained in it.

    Raises ValueError if the model is not built, or if one of its tensors is missing from `weights` or has a different
    shape there. Also raises ValueError if the vocabulary of a layer such as TextVectorization differs from the
    vocabulary that `weights` was trained with.
    """
    check_vocabulary(model, weights)
    variables = named_variables(model)
    if not variables:
        raise ValueError("the model has no weights yet: begin it with keras.Input, or call it on an example first")
    for name, variable in variables.items():
        if name not in weights:
            raise ValueError(f"the trained model has no tensor '{name}'; build the model as the learners did")
        if (shape := np.shape(weights[name])) != tuple(variable.shape):
            raise ValueError(f"tensor '{name}' has shape {shape} in the trained model, not {tuple(variable.shape)}")

    widen(model, [variable for name, variable in variables.items() if np.asarray(weights[name]).dtype == np.float32])

    # Until the first round has averaged the statistics of Normalization, each learner keeps its own.
    for mean, name in _normalization_names(model):
        if is_unfitted(variance := np.asarray(weights[name])):
            del variables[mean], variables[name]
        elif _is_within_sites(variance):
            # As in scikit-learn, a column without variance is not scaled.
            weights = {**weights, name: np.where(variance == 0, 1, np.abs(variance)).astype(variance.dtype)}

    # Training follows an evaluation of the same weights, and comparing them is faster than assigning them again.
    if all(np.array_equal(array_of(variable), weights[name]) for name, variable in variables.items()):
        return

    normalizations = _normalizations(model)
    statistics_before = _weight_bytes(normalizations)
    for name, variable in variables.items():
        variable.assign(np.array(weights[name]))
    # Normalization computes with copies of its weights, which are constants in compiled functions.
    if _weight_bytes(normalizations) != statistics_before:
        for layer in normalizations:
            layer.finalize_state()
        model.train_function = model.test_function = model.predict_function = None


def statistics_in(model: keras.Model) -> ModelStatistics | None:
    """Return the means and variances that `adapt` has given to the model's Normalization layers; None without any."""
    variables = named_variables(model)
    arrays = {name: array_of(variables[name]) for names in _normalization_names(model) for name in names}
    # Before `adapt`, each mean is 0 and each variance 1.
    if all((array == 0).all() or (array == 1).all() for array in arrays.values()):
        return None
    is_averaged = all(map(can_be_unfitted, arrays.values()))
    return ModelStatistics("the means and variances of a Normalization layer", list(arrays) if is_averaged else ())


class PooledVariances:
    """Fits the variances of a model's Normalization layers to all sites, in the first two masked sums.

    The first gives the mean of all sites, and their variance within the sites, which is negated to mark it. To that,
    each site adds the squared distance of its own mean in the second. Sums of squares would need only one sum, but
    float32 would lose the variance of a column such as a year.
    """

    def __init__(self, model: keras.Model) -> None:
        """Keep the site's own means. Call this before other weights are loaded."""
        variables = named_variables(model)
        self._layers = [(mean, variance, array_of(variables[mean])) for mean, variance in _normalization_names(model)]

    def to_train(self, received: Weights) -> Weights:
        """Return the weights from which a training starts."""
        weights = dict(received)
        for mean, variance, own_mean in self._layers:
            if _is_within_sites(received[variance]):
                weights[variance] = (own_mean - received[mean]) ** 2 + np.abs(received[variance])
        return weights

    def to_send(self, received: Weights, trained: Weights) -> Weights:
        """Return the weights that a training has given, as they are added to the sum."""
        return {**trained, **{name: -trained[name] for _, name, _ in self._layers if is_unfitted(received[name])}}


def _is_within_sites(variance: Array) -> bool:
    """Return whether a variance is the result of the first sum of `PooledVariances`."""
    return bool((variance < 0).any() or not variance.any())


def _normalizations(model: keras.Model) -> list[Any]:
    return [layer for layer in model._flatten_layers() if isinstance(layer, keras.layers.Normalization)]


def _normalization_names(model: keras.Model) -> list[tuple[str, str]]:
    """Return the names of each mean and variance that `adapt` sets. A layer with given values has none."""
    layers = [layer for layer in _normalizations(model) if layer.weights]
    names = {id(variable): name for name, variable in named_variables(model).items()} if layers else {}
    return [(names[id(layer.adapt_mean)], names[id(layer.adapt_variance)]) for layer in layers]


def _weight_bytes(layers: list[Any]) -> list[bytes]:
    return [array_of(variable).tobytes() for layer in layers for variable in layer.weights]


def named_variables(model: keras.Model) -> dict[str, Any]:
    """Return the model's weights by their paths, such as "dense_1/kernel".

    Keras numbers layers that have no name of their own, through all models of a process. These numbers begin anew here,
    so that the names do not depend on what was built before. Some kinds of models begin each path with their own name.
    """
    automatic_names = {layer.name for layer in model._flatten_layers() if _has_automatic_name(layer)}
    names_by_kind: dict[str, list[str]] = {}
    variables: dict[str, Any] = {}
    for variable in model.weights:
        parts = variable.path.removeprefix(f"{model.name}/").split("/")
        for position, part in enumerate(parts):
            if part in automatic_names:
                # Renumber the layers of each kind in the order of their appearance: "dense", "dense_1", …
                kind = re.sub(r"_\d+$", "", part)
                names_of_kind = names_by_kind.setdefault(kind, [])
                if part not in names_of_kind:
                    names_of_kind.append(part)
                number = names_of_kind.index(part)
                parts[position] = f"{kind}_{number}" if number else kind

        name = "/".join(parts)
        while name in variables:  # Two variables can have the same path.
            name += "_"
        variables[name] = variable
    return variables


def _has_automatic_name(layer: Any) -> bool:
    """Return whether a layer's name may be one that Keras made: "batch_normalization_3" of BatchNormalization."""
    return re.sub(r"_\d+$", "", layer.name).replace("_", "") == type(layer).__name__.lower()
