"""This is the adapter for Keras 3, with the TensorFlow, JAX or PyTorch backend. `KerasLearner` trains a compiled model
by calling `model.fit`."""

from metisfl_learner.adapters.keras.examples import Examples
from metisfl_learner.adapters.keras.learner import KerasLearner
from metisfl_learner.adapters.keras.weights import load_weights

__all__ = ["Examples", "KerasLearner", "load_weights"]
