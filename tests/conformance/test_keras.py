"""KerasLearner with Adam, a decaying rate and clipping, against one call of `fit`, on the backend in KERAS_BACKEND."""

import keras
import numpy as np
import pytest

import metisfl
from metisfl_learner.adapters.keras import KerasLearner, load_weights
from metisfl_learner.adapters.keras.weights import weights_of
from tests.conformance.problems import FEATURES, IGNORED, LENGTH, VOCABULARY
from tests.conformance.rounds import EPOCHS, ROUNDS
from tests.conformance.suite import Conformance

# Keras' own, with PyTorch and NumPy 2.
pytestmark = pytest.mark.filterwarnings("ignore:__array__ implementation doesn't accept a copy:DeprecationWarning")


def network(problem):
    keras.utils.set_random_seed(0)
    first = [keras.Input((FEATURES,)), keras.layers.Normalization(), keras.layers.BatchNormalization(momentum=0.9)]
    if problem.name == "tokens":
        first = [keras.Input((LENGTH,), dtype="int32"), keras.layers.Embedding(VOCABULARY, 8)]
    return keras.Sequential([*first, keras.layers.Dense(problem.outputs)])


def compiled(problem):
    model = network(problem)
    if problem.name != "tokens":
        model.layers[0].adapt(problem.train[0])
    loss, metrics = keras.losses.MeanSquaredError(), []
    if problem.name in ("binary", "multi_label"):
        loss, metrics = keras.losses.BinaryCrossentropy(True), [keras.metrics.BinaryAccuracy("accuracy", threshold=0.0)]
    elif problem.name != "regression":
        loss, metrics = keras.losses.SparseCategoricalCrossentropy(True, ignore_class=IGNORED), ["accuracy"]
    model.compile(keras.optimizers.Adam(0.02, global_clipnorm=0.5), loss, metrics=metrics)
    return model


def decay():
    return keras.callbacks.LearningRateScheduler(lambda epoch, rate: rate if epoch < 3 else rate * 0.5)


class TestKeras(Conformance):
    def learner(self, context, problem):
        return KerasLearner(context, compiled(problem), problem.train, problem.test, [decay()], keep_optimizer=True)

    def train_natively(self, problem, initial, tasks):
        model, (x, y) = compiled(problem), problem.train
        batches = [(x[rows], y[rows]) for task in tasks for rows in task.batches(len(x))]
        epochs = ROUNDS * EPOCHS
        options = {"epochs": epochs, "steps_per_epoch": len(batches) // epochs, "shuffle": False, "verbose": 0}
        model.fit((batch for batch in batches * 2), callbacks=[decay()], **options)
        return weights_of(model)

    def predict(self, problem, model_file):
        model = network(problem)
        load_weights(model, metisfl.read_model(model_file))
        return np.asarray(model.predict(problem.test[0], verbose=0))

    def expected_metrics(self, problem, outputs):
        """Keras's accuracy would count ignored labels, so it is left out."""
        metrics = problem.metrics(outputs)
        return {"loss": metrics["loss"]} if problem.name == "tokens" else metrics
