"""A learner without an adapter. Runs with real processes use it, because importing PyTorch would take most of their
time."""

import numpy as np

from metisfl_learner import Evaluation, Learner, TrainingResult
from tests.outcomes import plain
from tests.outcomes.problems import site_of


class Site(Learner):
    def __init__(self, context):
        super().__init__(context)
        self.problem, (self.images, self.labels), self.test = site_of(context)
        self.train_examples, self.test_examples = len(self.labels), len(self.test[1])
        self.not_trainable = plain.STATISTICS if self.problem.has_batch_norm else ()

    def initial_weights(self):
        return plain.initial_weights(self.problem)

    def train(self, weights, task):
        model = {name: np.array(array) for name, array in weights.items()}
        optimizer = plain.optimizer_of(self.problem, task.learning_rate)
        for batch in task.batches(self.train_examples):
            optimizer.step(model, plain.gradients(model, self.images[batch], self.labels[batch]))
        return TrainingResult(model, self.train_examples)

    def evaluate(self, weights):
        return Evaluation(self.test_examples, {"loss": plain.loss(weights, *self.test)})
