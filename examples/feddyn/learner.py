"""FedDyn (Acar et al. 2021, arXiv 2111.04264): the learner's side.

The model is a linear regression. Each site has other true weights, so its training drifts away from the common optimum.
"""

import numpy as np

from metisfl_learner import Evaluation, Learner, TrainingResult

COLUMNS = 5


def site_data(index):
    """Return 64 invented examples. Sites differ in their true weights, and in the scales of their columns."""
    random = np.random.default_rng(index)
    x = random.normal(size=(64, COLUMNS)) * random.uniform(0.5, 2, COLUMNS)
    return x, x @ random.normal(loc=1, size=COLUMNS)


class FedDynLearner(Learner):
    def __init__(self, context):
        super().__init__(context)
        self.alpha = context.number("alpha", 1.0)
        self.x, self.y = site_data(context.partition.index)
        # The example measures how well the training loss is minimised, so it holds out nothing.
        self.train_examples = self.test_examples = len(self.x)
        context.state["gradient"] = np.zeros(COLUMNS)  # This is the value before the first round.

    def initial_weights(self):
        return {"w": np.zeros(COLUMNS)}

    def train(self, weights, task):
        state = self.context.state
        w = weights["w"].copy()
        for batch in task.batches(self.train_examples):
            gradient = self.x[batch].T @ (self.x[batch] @ w - self.y[batch]) / len(batch)
            w -= task.learning_rate * (gradient - state["gradient"] + self.alpha * (w - weights["w"]))
        state["gradient"] -= self.alpha * (w - weights["w"])
        return TrainingResult({"w": w}, examples=self.train_examples)

    def evaluate(self, weights):
        return Evaluation(self.test_examples, {"mse": np.mean((self.x @ weights["w"] - self.y) ** 2)})
