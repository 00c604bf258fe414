"""This is the adapter for Flower. `FlowerLearner` runs an existing ClientApp or NumPyClient unchanged."""

from metisfl_learner.adapters.flower.learner import FlowerLearner
from metisfl_learner.adapters.flower.recorded_server import RecordedMessages, RecordedServer

__all__ = ["FlowerLearner", "RecordedMessages", "RecordedServer"]
