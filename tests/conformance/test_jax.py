"""JaxLearner with a model of Flax's NNX, Adam, warm-up and clipping, against NNX's own training loop."""

import operator
from dataclasses import replace

import jax
import jax.numpy as jnp
import numpy as np
import optax
import pytest
from flax import nnx

import metisfl
from metisfl_learner.adapters.jax import JaxLearner, load_model, named_arrays
from tests.conformance.factors import RATE_CHANGE, STEPS_BEFORE_CHANGE, ConformanceWithFactors
from tests.conformance.problems import FEATURES, IGNORED, PROBLEMS, VOCABULARY
from tests.conformance.rounds import context, tasks
from tests.conformance.suite import check_received_weights_are_returned
from tests.support.devices import SECOND_DEVICE, SIMULATED

OPTIMIZER = optax.chain(optax.clip_by_global_norm(0.5), optax.adam(optax.linear_schedule(0.002, 0.02, 20)))


def network(problem, mixed=False):
    rngs = nnx.Rngs(0)
    first = nnx.BatchNorm(FEATURES, momentum=0.9, rngs=rngs)
    if problem.name == "tokens":
        first = nnx.Embed(VOCABULARY, FEATURES, rngs=rngs)
    last = nnx.Linear(FEATURES, problem.outputs, dtype=jnp.bfloat16 if mixed else None, rngs=rngs)
    return nnx.Sequential(first, jnp.tanh, last, lambda outputs: outputs.astype(jnp.float32))


def measure(problem, outputs, y):
    if problem.name == "regression":
        return {"loss": optax.squared_error(outputs, y).mean()}
    if problem.name in ("binary", "multi_label"):
        return {"loss": optax.sigmoid_binary_cross_entropy(outputs, y).mean(), "accuracy": ((outputs > 0) == y).mean()}
    losses = optax.softmax_cross_entropy_with_integer_labels(outputs, y.clip(0))
    return {"loss": losses.mean(where=y != IGNORED), "accuracy": (outputs.argmax(-1) == y).mean(where=y != IGNORED)}


class TestJax(ConformanceWithFactors):
    evaluates_in_batches = True
    second_device = "cpu:1" if SECOND_DEVICE == SIMULATED else f"{SECOND_DEVICE}:0"

    @pytest.fixture
    def with_second_device(self):
        return operator.call

    @pytest.mark.slow
    def test_overlap_equals_the_recurrence_of_ordinary_trainings(self, tmp_path):
        """Each of its two learners compiles its steps."""
        super().test_overlap_equals_the_recurrence_of_ordinary_trainings(tmp_path)

    def device_of(self, learner):
        (device,) = {device for leaf in jax.tree.leaves(learner._params) for device in leaf.devices()}
        return str(device) if device.platform == "gpu" else f"{device.platform}:{device.id}"

    def optimizer(self):
        """With inject_hyperparams, the learning rate is part of the state."""
        injected = optax.chain(
            optax.clip_by_global_norm(0.5), optax.inject_hyperparams(optax.adam)(0.02 * self.rate_factor)
        )
        return injected if self.continued else OPTIMIZER

    def learner(self, context, problem):
        graph, params, state = nnx.split(network(problem, self.mixed), nnx.Param, ...)

        def loss(params, state, x, y):
            model = nnx.merge(graph, params, state, copy=True)
            return measure(problem, model(x), y)["loss"], nnx.state(model, nnx.Not(nnx.Param))

        def metrics(params, state, x, y):
            model = nnx.merge(graph, params, state, copy=True)
            model.eval()
            return {name: (mean, (y != IGNORED).sum()) for name, mean in measure(problem, model(x), y).items()}

        data = problem.train, problem.test
        return JaxLearner(context, params, loss, self.optimizer(), *data, metrics, state, keep_optimizer=True)

    def train_natively(self, problem, initial, tasks):
        @nnx.jit
        def step(model, optimizer, x, y):
            optimizer.update(model, nnx.grad(lambda model: measure(problem, model(x), y)["loss"])(model))

        model, (x, y) = network(problem, self.mixed), problem.train
        optimizer = nnx.Optimizer(model, self.optimizer(), wrt=nnx.Param)
        for number, batch in enumerate(batch for task in tasks for batch in task.batches(len(x))):
            if self.continued and number == STEPS_BEFORE_CHANGE:
                optimizer.opt_state[1].hyperparams["learning_rate"][...] *= RATE_CHANGE
            step(model, optimizer, x[batch], y[batch])
        _, params, state = nnx.split(model, nnx.Param, ...)
        return named_arrays(params) | named_arrays(state, "state")

    def predict(self, problem, model_file):
        graph, params, state = nnx.split(network(problem), nnx.Param, ...)
        model = nnx.merge(graph, *load_model(params, state, metisfl.read_model(model_file)))
        model.eval()
        return np.asarray(model(problem.test[0]))


@pytest.mark.parametrize("sharded", [False, True])
def test_every_step_has_the_placement_that_the_user_has_chosen(sharded):
    mesh = jax.sharding.Mesh(np.array(jax.devices()), "rows")
    place = jax.sharding.NamedSharding(mesh, jax.sharding.PartitionSpec("rows")) if sharded else jax.devices()[1]
    start, data, used = {"w": np.ones((FEATURES, 1), np.float32)}, PROBLEMS["regression"].train, set()

    def loss(params, x, y):
        return optax.squared_error(x @ params["w"], y).mean()

    def train(params):
        learner = JaxLearner(context(), params, loss, optax.adam, data, data, keep_optimizer=True)
        step, weights = learner._step, start

        def observed(current, *others):
            used.update(each["w"].sharding for each in (current.params, current.optimizer_state[0].mu))
            return step(current, *others)

        learner._step = observed
        for task in tasks():
            task = replace(task, proximal_mu=0.1, correction=start)
            weights = learner.train(weights, task).weights
        return weights["w"]

    params = jax.device_put(start, place)
    found = train(params)
    assert all(sharding.is_equivalent_to(params["w"].sharding, 2) for sharding in used)
    np.testing.assert_allclose(found, train(start), atol=1e-5)


def test_a_kept_optimiser_does_not_bring_back_old_weights(tmp_path):
    start, data = {"w": np.zeros((FEATURES, 1), np.float32)}, PROBLEMS["regression"].train
    # The second rate only weights the average of the iterates.
    optimizer = optax.contrib.schedule_free(optax.sgd(0.0), 0.1)

    def loss(params, x, y):
        return optax.squared_error(x @ params["w"], y).mean()

    check_received_weights_are_returned(
        lambda site: JaxLearner(site, start, loss, optimizer, data, data, keep_optimizer=True), tmp_path
    )
