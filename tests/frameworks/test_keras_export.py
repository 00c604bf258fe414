"""A .keras file is loaded again and compared with the trained model."""

import numpy as np
import pandas as pd
import pytest

from metisfl_learner import Predictor, TrainedModel, TrainingTask
from metisfl_learner.adapters.predictor_export import export_predictor

keras = pytest.importorskip("keras", reason="needs the extra keras")

from metisfl_learner.adapters.keras import KerasLearner  # noqa: E402

# Keras' own, with PyTorch and NumPy 2.
pytestmark = pytest.mark.filterwarnings("ignore:__array__ implementation doesn't accept a copy:DeprecationWarning")

X = np.random.default_rng(0).normal(size=(8, 3)).astype(np.float32)


class Scaled(keras.layers.Layer):
    def __init__(self, factor=1.0, **options):
        super().__init__(**options)
        self.factor = factor

    def call(self, x):
        return x * self.factor


class Forgetful(Scaled):
    def get_config(self):
        return {"name": self.name}


def own_activation(x):
    return 2 * x


@pytest.fixture
def export(make_context, tmp_path):
    """Returns the trained model's outputs, and the learner."""

    def run(*layers, x=X, lora=False):
        model = keras.Sequential([keras.Input((3,)), keras.layers.Dense(2), *layers])
        if lora:
            model.layers[0].enable_lora(1)
        model.compile(keras.optimizers.SGD(0.1), "mse")
        learner = KerasLearner(make_context(), model, (x, X[:, :2]), ())
        weights = learner.train(learner.initial_weights(), TrainingTask(1, 1, 4, 0.1, seed=0)).weights
        expected = model.predict_on_batch(X)
        learner.export_model(weights, tmp_path)
        return expected, learner

    return run


@pytest.mark.parametrize("case", ["own layer", "lambda", "lora", "table"])
def test_what_loads_as_the_trained_model_is_exported(export, tmp_path, case):
    layer = keras.layers.Lambda(lambda x: x + 1, output_shape=(2,)) if case == "lambda" else Scaled(3.0)
    expected, learner = export(layer, x=pd.DataFrame(X) if case == "table" else X, lora=case == "lora")
    loaded = keras.saving.load_model(tmp_path / "model.keras", {"Scaled": Scaled}, compile=False, safe_mode=False)
    np.testing.assert_allclose(loaded.predict_on_batch(X), expected, atol=1e-5)
    assert not learner.context.warnings.messages


def test_a_layer_that_does_not_save_its_arguments_is_refused(export):
    with pytest.raises(ValueError, match=r"outputs differ .*get_config"):
        export(Forgetful(3.0))


def test_a_file_that_only_load_weights_reads_is_exported_with_a_warning(export):
    expected, learner = export(keras.layers.Dense(2, own_activation))
    assert "load_weights" in learner.context.warnings.messages["ExportNeedsCode"]
    np.testing.assert_array_equal(learner.model.predict_on_batch(X), expected)


def test_a_predictor_is_exported_without_a_learner(tmp_path, make_context):
    model = keras.Sequential([keras.Input((3,)), keras.layers.Dense(2, "softmax")])
    export_predictor(Predictor(model.predict), TrainedModel({}, {}), "keras", tmp_path, make_context(), merge=False)
    np.testing.assert_equal(keras.saving.load_model(tmp_path / "model.keras").get_weights(), model.get_weights())
