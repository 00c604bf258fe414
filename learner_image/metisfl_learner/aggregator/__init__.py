"""A learner that stands for a group: it has the group's controller run a round, and sends the result."""

from metisfl_learner.aggregator.learner import Aggregator

__all__ = ["Aggregator"]
