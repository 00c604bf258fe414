"""A learner for federations that start from the model of the month before."""

from metisfl_learner import Evaluation
from tests.support.row_learners import IdleLearner


class Site(IdleLearner):
    """Each round adds 1 to its weight, which is best at 1. It also reports the offset of the target."""

    def __init__(self, context):
        super().__init__(context)
        table = context.table(context.parameters["data"], divide=True)
        self.train_examples, self.test_examples = len(table.train.x), len(table.test.x)
        self.offset, _ = table.target_scale

    def evaluate(self, weights):
        return Evaluation(self.test_examples, {"loss": 9 + abs(float(weights["w"][0]) - 1), "offset": self.offset})
