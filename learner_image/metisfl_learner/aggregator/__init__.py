"""The aggregator: a learner that represents a group of learners in a parent federation.

To train, it has the group's own controller run a round, and sends the result to the parent.
"""

from metisfl_learner.aggregator.learner import Aggregator

__all__ = ["Aggregator"]
