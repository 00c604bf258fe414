"""FedProto (Tan et al. 2022, arXiv 2105.00243) on handwritten digits. Each site has six of the ten classes.

A prototype is the mean embedding of a class. The network never leaves the site, and its width differs between sites.
"""

import numpy as np
from sklearn.datasets import load_digits

from metisfl_learner import Evaluation, Learner, TrainingResult

EMBEDDING = 16


class FedProtoLearner(Learner):
    has_personal_weights = True

    def __init__(self, context):
        super().__init__(context)
        site = context.partition
        x, y = (values[site.index :: site.count] for values in load_digits(return_X_y=True))
        self.classes = (np.arange(6) + 2 * site.index) % 10
        x, y = x[np.isin(y, self.classes)] / 16, y[np.isin(y, self.classes)]
        held_out = np.arange(len(x)) % 5 == 0
        self.x, self.y = x[~held_out], y[~held_out]
        self.test_x, self.test_y = x[held_out], y[held_out]
        self.train_examples, self.test_examples = len(self.x), len(self.test_x)

        random = np.random.default_rng(site.index)
        width = 24 + 8 * site.index
        for name, shape in {"hidden": (64, width), "embed": (width, EMBEDDING), "head": (EMBEDDING, 10)}.items():
            context.state[name] = random.normal(size=shape) / np.sqrt(shape[0])

    def initial_weights(self):
        return {"prototypes": np.zeros((10, EMBEDDING))}

    def personal_weights(self):
        return dict(self.context.state)

    def train(self, weights, task):
        network = self.context.state
        pull = task.values["pull"]  # It is lambda for each class that has a prototype, and 0 for the others.
        for batch in task.batches(len(self.x)):
            x, y = self.x[batch], self.y[batch]
            hidden, embedded = self.forward(x)
            at_head = softmax(embedded @ network["head"]) - np.eye(10)[y]
            at_embedding = at_head @ network["head"].T + pull[y, None] * (embedded - weights["prototypes"][y])
            at_hidden = at_embedding @ network["embed"].T * (1 - hidden**2)
            gradients = {"hidden": x.T @ at_hidden, "embed": hidden.T @ at_embedding, "head": embedded.T @ at_head}
            for name, gradient in gradients.items():
                network[name] -= task.learning_rate * gradient / len(batch)

        _, embedded = self.forward(self.x)
        members = np.eye(10)[self.y].T
        values = {"sums": members @ embedded, "counts": members.sum(axis=1)}
        # The rule needs only the values. This site's own prototypes take the place of a trained model.
        own_prototypes = values["sums"] / np.maximum(values["counts"], 1)[:, None]
        return TrainingResult({"prototypes": own_prototypes}, examples=len(self.x), values=values)

    def evaluate(self, weights):
        _, embedded = self.forward(self.test_x)
        distances = np.linalg.norm(embedded[:, None] - weights["prototypes"][self.classes], axis=2)
        predicted = self.classes[distances.argmin(axis=1)]
        return Evaluation(len(predicted), {"accuracy": np.mean(predicted == self.test_y)})

    def forward(self, x):
        hidden = np.tanh(x @ self.context.state["hidden"])
        return hidden, hidden @ self.context.state["embed"]


def softmax(scores):
    powers = np.exp(scores - scores.max(axis=1, keepdims=True))
    return powers / powers.sum(axis=1, keepdims=True)
