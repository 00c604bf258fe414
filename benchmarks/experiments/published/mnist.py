"""The perceptron "2NN" of McMahan et al. 2017 (arXiv 1602.05629) on MNIST: 784-200-200-10, with rectified units.

Parameters: `data`, a folder with the four files of MNIST, compressed with gzip; `split`, `iid` or `shards`; `seed`.
Each client has 600 images. With more than 100 clients, images are repeated, as by Geyer et al. 2017 (arXiv 1712.07557).
"""

from __future__ import annotations

import gzip
import math
from functools import cache
from itertools import pairwise
from pathlib import Path

import numpy as np

from metisfl_learner import Evaluation, Learner, TrainingResult

WIDTHS = (784, 200, 200, 10)
LAYERS = len(WIDTHS) - 1
EXAMPLES = 600


@cache
def read_mnist(folder: str, part: str) -> tuple[np.ndarray, np.ndarray]:
    """Images, float32 from 0 to 1 with shape (n, 784), and labels of the part `train` or `t10k`."""
    images = gzip.decompress(Path(folder, f"{part}-images-idx3-ubyte.gz").read_bytes())
    labels = gzip.decompress(Path(folder, f"{part}-labels-idx1-ubyte.gz").read_bytes())
    pixels = np.frombuffer(images, np.uint8, offset=16).reshape(-1, WIDTHS[0])
    return pixels / np.float32(255), np.frombuffer(labels, np.uint8, offset=8)


@cache
def shares(folder: str, split: str, clients: int, seed: int) -> np.ndarray:
    """The examples of each client, shape (clients, 600): two random shards. With `shards`, the examples are first
    sorted by label, so that most clients have two digits."""
    _, labels = read_mnist(folder, "train")
    rng = np.random.default_rng(seed)
    shards = []
    for _ in range(math.ceil(clients * EXAMPLES / len(labels))):
        order = rng.permutation(len(labels))
        if split == "shards":
            order = order[np.argsort(labels[order], kind="stable")]
        shards.append(order.reshape(-1, EXAMPLES // 2))
    return rng.permutation(np.concatenate(shards)).reshape(-1, EXAMPLES)[:clients]


@cache
def first_weights(seed: int) -> dict[str, np.ndarray]:
    """Glorot's uniform initialisation."""
    rng = np.random.default_rng(seed)
    weights = {}
    for layer, (inputs, outputs) in enumerate(pairwise(WIDTHS)):
        bound = np.sqrt(6 / (inputs + outputs))
        weights[f"w{layer}"] = rng.uniform(-bound, bound, (inputs, outputs)).astype(np.float32)
        weights[f"b{layer}"] = np.zeros(outputs, np.float32)
    return weights


def softmax_error(scores: np.ndarray, labels: np.ndarray) -> np.ndarray:
    """The gradient of the mean cross-entropy with respect to the scores."""
    error = np.exp(scores - scores.max(axis=1, keepdims=True))
    error /= error.sum(axis=1, keepdims=True)
    error[np.arange(len(labels)), labels] -= 1
    return error / len(labels)


def activations(weights, inputs):
    """The inputs of each layer, and the scores."""
    values = [inputs]
    for layer in range(LAYERS):
        sums = values[-1] @ weights[f"w{layer}"] + weights[f"b{layer}"]
        values.append(sums if layer == LAYERS - 1 else np.maximum(sums, 0))
    return values


class Perceptron(Learner):
    """Clients only train. An evaluator has the 10,000 test images."""

    def __init__(self, context):
        super().__init__(context)
        folder = context.parameters["data"]
        place = context.partition
        self.seed = context.integer("seed", 0)
        self.images, self.labels = read_mnist(folder, "t10k" if context.evaluator else "train")
        if context.evaluator:
            self.train_examples = 0
            self.test_examples = len(self.labels)
        else:
            self.mine = shares(folder, context.parameters["split"], place.count, self.seed)[place.index]
            self.train_examples = EXAMPLES
            self.test_examples = 0

    def initial_weights(self):
        return first_weights(self.seed)

    def train(self, weights, task):
        model = {name: values.copy() for name, values in weights.items()}
        for batch in task.batches(EXAMPLES):
            rows = self.mine[batch]
            values = activations(model, self.images[rows])
            step = task.learning_rate * softmax_error(values[-1], self.labels[rows])
            for layer in reversed(range(LAYERS)):
                below = (step @ model[f"w{layer}"].T) * (values[layer] > 0) if layer else None
                model[f"w{layer}"] -= values[layer].T @ step
                model[f"b{layer}"] -= step.sum(axis=0)
                step = below
        return TrainingResult(model, examples=EXAMPLES)

    def evaluate(self, weights):
        right = activations(weights, self.images)[-1].argmax(axis=1) == self.labels
        return Evaluation(len(right), {"accuracy": right.mean()})
