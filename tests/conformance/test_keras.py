"""KerasLearner with Adam, a decaying rate and clipping, against one call of `fit`, on the backend in KERAS_BACKEND."""

import keras
import numpy as np
import pytest

import metisfl
from metisfl_learner import TrainingTask
from metisfl_learner.adapters.keras import KerasLearner, load_weights
from metisfl_learner.adapters.keras.weights import weights_of
from tests.conformance.factors import RATE_CHANGE, ConformanceWithFactors
from tests.conformance.problems import FEATURES, IGNORED, LENGTH, PROBLEMS, VOCABULARY
from tests.conformance.rounds import EPOCHS, ROUNDS, context
from tests.conformance.suite import check_received_weights_are_returned

# Keras' own, with PyTorch and NumPy 2.
pytestmark = pytest.mark.filterwarnings("ignore:__array__ implementation doesn't accept a copy:DeprecationWarning")


def initial(shape, dtype):
    """Keras's initialisers need a generator on the device, which the simulated one does not have."""
    return keras.ops.convert_to_tensor(np.random.default_rng(0).uniform(-0.5, 0.5, shape).astype(np.float32), dtype)


def network(problem, mixed=False):
    first = [keras.Input((FEATURES,)), keras.layers.Normalization(), keras.layers.BatchNormalization(momentum=0.9)]
    if problem.name == "tokens":
        first = [keras.Input((LENGTH,), dtype="int32"), keras.layers.Embedding(VOCABULARY, 8, initial)]
    return keras.Sequential(
        [
            *first,
            keras.layers.Dense(problem.outputs, kernel_initializer=initial, dtype="mixed_float16" if mixed else None),
        ]
    )


def compiled(problem, optimizer, mixed):
    model = network(problem, mixed)
    if problem.name != "tokens":
        model.layers[0].adapt(problem.train[0])
    loss, metrics = keras.losses.MeanSquaredError(), []
    if problem.name in ("binary", "multi_label"):
        loss, metrics = keras.losses.BinaryCrossentropy(True), [keras.metrics.BinaryAccuracy("accuracy", threshold=0.0)]
    elif problem.name != "regression":
        loss, metrics = keras.losses.SparseCategoricalCrossentropy(True, ignore_class=IGNORED), ["accuracy"]
    model.compile(optimizer, loss, metrics=metrics)
    return model


def decay(changed=False):
    """`changed`: the last round begins with a new compiled rate."""

    def rate_of(epoch, rate):
        rate = 0.02 * RATE_CHANGE if changed and epoch == (ROUNDS - 1) * EPOCHS else rate
        return rate if epoch < 3 else rate * 0.6

    return keras.callbacks.LearningRateScheduler(rate_of)


class TestKeras(ConformanceWithFactors):
    evaluates_in_batches = True

    def compiled(self, problem):
        optimizer = keras.optimizers.Adam(0.02 * self.rate_factor, global_clipnorm=0.5)
        if self.mixed:
            # SGD has no state, so the loss scale is all that must continue. It skips more steps than a round has.
            optimizer = keras.optimizers.LossScaleOptimizer(keras.optimizers.SGD(0.02), initial_scale=2.0**30)
        return compiled(problem, optimizer, self.mixed)

    def learner(self, context, problem):
        data = problem.train, problem.test
        return KerasLearner(context, self.compiled(problem), *data, [decay()], keep_optimizer=not self.mixed)

    @pytest.fixture
    def with_second_device(self, request):
        if keras.backend.backend() != "torch":
            pytest.skip("the simulated device is one of PyTorch")
        return request.getfixturevalue("second_device")

    def run_on_second_device(self, name, folder):
        with keras.device(self.second_device):
            return super().run_on_second_device(name, folder)

    def device_of(self, learner):
        device = learner.model.weights[0].value.device
        assert learner.context.placement.device == str(device)
        return device.type

    def train_natively(self, problem, initial, tasks):
        model, (x, y) = self.compiled(problem), problem.train
        batches = [(x[rows], y[rows]) for task in tasks for rows in task.batches(len(x))]
        epochs = ROUNDS * EPOCHS
        options = {"epochs": epochs, "steps_per_epoch": len(batches) // epochs, "shuffle": False, "verbose": 0}
        model.fit((batch for batch in batches * 2), callbacks=[decay(self.continued)], **options)
        return weights_of(model)

    def predict(self, problem, model_file):
        model = network(problem)
        load_weights(model, metisfl.read_model(model_file))
        return np.asarray(model.predict(problem.test[0], verbose=0))

    def expected_metrics(self, problem, outputs):
        """Keras's accuracy would count ignored labels, so it is left out."""
        metrics = problem.metrics(outputs)
        return {"loss": metrics["loss"]} if problem.name == "tokens" else metrics


@pytest.mark.parametrize(("name", "keep"), [("SGD", True), ("ScheduleFreeAdamW", True), ("ScheduleFreeAdamW", False)])
def test_an_optimiser_does_not_bring_back_old_weights(tmp_path, name, keep):
    if not hasattr(keras.optimizers, name):
        pytest.skip(f"this release of Keras has no {name}")
    problem = PROBLEMS["regression"]

    def create(site):
        optimizer = getattr(keras.optimizers, name)(0.0, use_ema=name == "SGD")
        data = tuple(part[:8] for part in problem.train)
        return KerasLearner(site, compiled(problem, optimizer, mixed=False), data, (), keep_optimizer=keep)

    check_received_weights_are_returned(create, tmp_path)


def test_a_kept_moving_average_does_not_hold_a_round_back(tmp_path):
    """One step reaches the slope 1 from anywhere, so every round must end there."""
    x = np.array([[1.0], [-1.0]] * 4, "float32")
    model = keras.Sequential([keras.Input((1,)), keras.layers.Dense(1, use_bias=False)])
    model.compile(keras.optimizers.SGD(0.5, use_ema=True), "mse")
    learner = KerasLearner(context(tmp_path), model, (x, x), (), keep_optimizer=True)
    zeros = {name: np.zeros_like(array) for name, array in learner.initial_weights().items()}
    for number in (1, 2):
        trained = learner.train(zeros, TrainingTask(number, epochs=1, batch_size=2, learning_rate=0.05, seed=number))
        assert [array.item() for array in trained.weights.values()] == [pytest.approx(1)]
