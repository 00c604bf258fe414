"""JaxLearner with a model of Flax's NNX, Adam, warm-up and clipping, against NNX's own training loop."""

import jax.numpy as jnp
import numpy as np
import optax
from flax import nnx

import metisfl
from metisfl_learner.adapters.jax import JaxLearner, load_model, named_arrays
from tests.conformance.problems import FEATURES, IGNORED, VOCABULARY
from tests.conformance.suite import Conformance

OPTIMIZER = optax.chain(optax.clip_by_global_norm(0.5), optax.adam(optax.linear_schedule(0.002, 0.02, 20)))


def network(problem):
    rngs = nnx.Rngs(0)
    first = nnx.BatchNorm(FEATURES, momentum=0.9, rngs=rngs)
    if problem.name == "tokens":
        first = nnx.Embed(VOCABULARY, FEATURES, rngs=rngs)
    return nnx.Sequential(first, jnp.tanh, nnx.Linear(FEATURES, problem.outputs, rngs=rngs))


def measure(problem, outputs, y):
    if problem.name == "regression":
        return {"loss": optax.squared_error(outputs, y).mean()}
    if problem.name in ("binary", "multi_label"):
        return {"loss": optax.sigmoid_binary_cross_entropy(outputs, y).mean(), "accuracy": ((outputs > 0) == y).mean()}
    losses = optax.softmax_cross_entropy_with_integer_labels(outputs, y.clip(0))
    return {"loss": losses.mean(where=y != IGNORED), "accuracy": (outputs.argmax(-1) == y).mean(where=y != IGNORED)}


class TestJax(Conformance):
    def learner(self, context, problem):
        graph, params, state = nnx.split(network(problem), nnx.Param, ...)

        def loss(params, state, x, y):
            model = nnx.merge(graph, params, state, copy=True)
            return measure(problem, model(x), y)["loss"], nnx.state(model, nnx.Not(nnx.Param))

        def metrics(params, state, x, y):
            model = nnx.merge(graph, params, state, copy=True)
            model.eval()
            return {name: (mean, (y != IGNORED).sum()) for name, mean in measure(problem, model(x), y).items()}

        data = problem.train, problem.test
        return JaxLearner(context, params, loss, OPTIMIZER, *data, metrics, state, keep_optimizer=True)

    def train_natively(self, problem, initial, tasks):
        @nnx.jit
        def step(model, optimizer, x, y):
            optimizer.update(model, nnx.grad(lambda model: measure(problem, model(x), y)["loss"])(model))

        model, (x, y) = network(problem), problem.train
        optimizer = nnx.Optimizer(model, OPTIMIZER, wrt=nnx.Param)
        for task in tasks:
            for batch in task.batches(len(x)):
                step(model, optimizer, x[batch], y[batch])
        _, params, state = nnx.split(model, nnx.Param, ...)
        return named_arrays(params) | named_arrays(state, "state")

    def predict(self, problem, model_file):
        graph, params, state = nnx.split(network(problem), nnx.Param, ...)
        model = nnx.merge(graph, *load_model(params, state, metisfl.read_model(model_file)))
        model.eval()
        return np.asarray(model(problem.test[0]))
