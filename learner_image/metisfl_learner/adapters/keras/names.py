"""The input names of a Keras model and its examples: see `metisfl.wire.input_names`."""

from typing import Any

import keras

from metisfl.wire.input_names import CLASSES, InputNames
from metisfl.wire.model_files import Model, check_input_names
from metisfl_learner.adapters.columns import column_names
from metisfl_learner.learner import Weights


def input_names(model: keras.Model, train: Any, test: Any) -> dict[str, list[Any]]:
    """Return the columns, classes and vocabulary, without lists that do not apply. Raises ValueError if `test` has
    other columns than `train`."""
    # Data sets such as those of `image_dataset_from_directory` number the folders that a site happens to have.
    datasets_with_classes = (dataset for dataset in (train, test) if getattr(dataset, "class_names", None))
    classes = next((list(dataset.class_names) for dataset in datasets_with_classes), [])
    names = {**column_names(train, test), CLASSES: classes, **_vocabulary(model)}
    return {kind: values for kind, values in names.items() if values}


def check_vocabulary(model: keras.Model, weights: Weights) -> None:
    """Raise ValueError if the weights come from a model file, and were trained with another vocabulary."""
    if isinstance(weights, Model):
        check_input_names(weights, InputNames.of(_vocabulary(model)))


def _vocabulary(model: keras.Model) -> dict[str, list[Any]]:
    """Return the vocabularies of TextVectorization and the lookup layers, which are not weights."""
    layers = [layer for layer in model._flatten_layers() if hasattr(layer, "get_vocabulary")]
    return {"vocabulary": [token for layer in layers for token in layer.get_vocabulary()]}
