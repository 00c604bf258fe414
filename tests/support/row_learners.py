"""Learners that only read their data, for tests of the counts of rows."""

import numpy as np

from metisfl_learner import Evaluation, Learner, TrainingResult

TABLE = {
    "columns": [{"name": "x", "type": "Number"}, {"name": "y", "type": "Number"}],
    "target": "y",
    "statistics": "Disabled",
    "scaling": "None",
}


class IdleLearner(Learner):
    """Subclasses set the numbers of examples."""

    def initial_weights(self):
        return {"w": np.zeros(1, np.float32)}

    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] + 1}, self.train_examples)

    def evaluate(self, weights):
        return Evaluation(self.test_examples, {"w": float(weights["w"][0])})


class TableLearner(IdleLearner):
    def __init__(self, context):
        super().__init__(context)
        table = context.table(context.parameters["data"], divide=True)
        self.train_examples = len(table.train.x)
        self.test_examples = len(table.test.x)
