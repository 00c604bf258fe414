"""What a learner trains, and on which data. Replace the functions with your own."""

import jax
import numpy as np
import optax
from flax import linen

from metisfl_learner.adapters.jax import JaxLearner

# The network maps the coordinates of a point to a score for each of three spirals.
network = linen.Sequential([linen.Dense(64), linen.relu, linen.Dense(64), linen.relu, linen.Dense(3)])


def initial_params(seed=0):
    return network.init(jax.random.key(seed), np.zeros((1, 2), np.float32))


def loss(params, x, y):
    return optax.softmax_cross_entropy_with_integer_labels(network.apply(params, x), y).mean()


def metrics(params, x, y):
    return {"accuracy": (network.apply(params, x).argmax(axis=1) == y).mean(), "loss": loss(params, x, y)}


def load_data(site):
    """The data of one site: 600 points, float32 of shape (600, 2), and the spirals that they are on."""
    random = np.random.default_rng(site)
    spirals = random.integers(3, size=600)
    radius = random.random(600)
    angle = 4 * radius + 2.1 * spirals + 0.2 * random.standard_normal(600)
    return np.stack([radius * np.cos(angle), radius * np.sin(angle)], axis=1).astype(np.float32), spirals


class MyLearner(JaxLearner):
    def __init__(self, context):
        x, y = load_data(context.partition.index)
        train = (x[100:], y[100:])
        test = (x[:100], y[:100])
        super().__init__(context, initial_params(context.seed or 0), loss, optax.sgd, train, test, metrics)
