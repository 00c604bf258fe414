"""What a learner trains, and on which data. Replace both functions with your own."""

import keras
import numpy as np

from metisfl_learner.adapters.keras import KerasLearner


def build_model():
    """Return a model that maps the coordinates of a point to a probability for each of three spirals."""
    hidden = [keras.layers.Dense(64, "relu") for _ in range(2)]
    model = keras.Sequential([keras.Input((2,)), *hidden, keras.layers.Dense(3, "softmax")])
    model.compile(keras.optimizers.Adam(0.01), "sparse_categorical_crossentropy", metrics=["accuracy"])
    return model


def load_data(site):
    """The data of one site: 600 points, float32 of shape (600, 2), and the spirals that they are on."""
    random = np.random.default_rng(site)
    spirals = random.integers(3, size=600)
    radius = random.random(600)
    angle = 4 * radius + 2.1 * spirals + 0.2 * random.standard_normal(600)
    return np.stack([radius * np.cos(angle), radius * np.sin(angle)], axis=1).astype(np.float32), spirals


class MyLearner(KerasLearner):
    def __init__(self, context):
        x, y = load_data(context.partition.index)
        super().__init__(context, build_model(), train=(x[100:], y[100:]), test=(x[:100], y[:100]))
