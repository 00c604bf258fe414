import numpy as np
import optax
from rows import WIDTH, rows_of

from metisfl_learner.adapters.jax import JaxLearner


def loss(params, x, y):
    return optax.softmax_cross_entropy_with_integer_labels(x @ params["weight"], y).mean()


class Site(JaxLearner):
    def __init__(self, context):
        params = {"weight": np.zeros((WIDTH, WIDTH), np.float32)}
        x, y = rows_of(context)
        super().__init__(context, params, loss, optax.adam, (x, y), (-x, y), keep_optimizer=True)
