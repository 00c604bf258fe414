"""This is the adapter for Flower. `FlowerLearner` runs an existing ClientApp or NumPyClient unchanged."""

from metisfl_learner.adapters.flower.learner import FlowerLearner

__all__ = ["FlowerLearner"]
