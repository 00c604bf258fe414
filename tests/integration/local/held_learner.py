"""A `LineLearner` that a test can hold before each training, by the learner's name and the round."""

from tests.integration.local.line_learner import LineLearner
from tests.support.holds import hold


class HeldLearner(LineLearner):
    def train(self, weights, task):
        hold(self.context.learner_id, task.round)
        return super().train(weights, task)
