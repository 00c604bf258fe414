"""Softmax regression on handwritten digits. Every second site calls a 0 a 1, a 1 a 2, and so on."""

import numpy as np
from sklearn.datasets import load_digits

from metisfl_learner import Evaluation, Learner, TrainingResult


class DigitsLearner(Learner):
    def __init__(self, context):
        super().__init__(context)
        site = context.partition
        x, y = (values[site.index :: site.count] for values in load_digits(return_X_y=True))
        x, y = x / 16, (y + site.index % 2) % 10
        held_out = np.arange(len(x)) % 5 == 0
        self.x, self.y = x[~held_out], y[~held_out]
        self.test_x, self.test_y = x[held_out], y[held_out]
        self.train_examples, self.test_examples = len(self.x), len(self.test_x)

    def initial_weights(self):
        return {"w": np.zeros((64, 10)), "b": np.zeros(10)}

    def train(self, weights, task):
        w, b = weights["w"].copy(), weights["b"].copy()
        for batch in task.batches(len(self.x)):
            error = softmax(self.x[batch] @ w + b) - np.eye(10)[self.y[batch]]
            w -= task.learning_rate * self.x[batch].T @ error / len(batch)
            b -= task.learning_rate * error.mean(axis=0)
        class_means = np.array([self.x[self.y == label].mean(axis=0) for label in range(10)])
        return TrainingResult({"w": w, "b": b}, examples=len(self.x), values={"class_means": class_means})

    def evaluate(self, weights):
        predicted = (self.test_x @ weights["w"] + weights["b"]).argmax(axis=1)
        return Evaluation(len(predicted), {"accuracy": np.mean(predicted == self.test_y)})


def softmax(scores):
    powers = np.exp(scores - scores.max(axis=1, keepdims=True))
    return powers / powers.sum(axis=1, keepdims=True)
