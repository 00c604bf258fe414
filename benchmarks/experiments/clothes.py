"""A perceptron on Fashion-MNIST (Xiao et al. 2017, arXiv 1708.07747), from Debian's package dataset-fashion-mnist.

The images are scaled down to 14 × 14 pixels. The parameter `examples` limits the number of training images. The sites'
shares of each class follow Dirichlet(`alpha`), and the 10,000 test images are divided evenly. `training.seed` chooses
the shares and the initial model.
"""

import gzip
from collections.abc import Mapping
from functools import cache
from pathlib import Path

import numpy as np

from metisfl_learner import LearnerContext
from metisfl_learner.adapters.numpy import Examples, NumpyLearner
from metisfl_learner.learner import Array, Weights
from metisfl_learner.partitioning import dirichlet, iid

FOLDER = Path("/usr/share/datasets/fashion-mnist")
PIXELS = 14 * 14
HIDDEN = 64
CLASSES = 10


class Site(NumpyLearner):
    def __init__(self, context: LearnerContext) -> None:
        seed = context.seed or 0
        random = np.random.default_rng(seed)
        weights = {
            "hidden": random.normal(0, (2 / PIXELS) ** 0.5, (PIXELS, HIDDEN)),
            "hidden_bias": np.zeros(HIDDEN),
            "output": random.normal(0, (1 / HIDDEN) ** 0.5, (HIDDEN, CLASSES)),
            "output_bias": np.zeros(CLASSES),
        }
        train, test = examples_of(context)
        super().__init__(context, {name: value.astype(np.float32) for name, value in weights.items()}, train, test)

    def gradient(self, weights: Mapping[str, Array], inputs: Array, targets: Array) -> Mapping[str, Array]:
        hidden, logits = _forward(weights, inputs)
        odds = np.exp(logits - logits.max(1, keepdims=True))
        error = (odds / odds.sum(1, keepdims=True) - np.eye(CLASSES, dtype=np.float32)[targets]) / len(targets)
        back = error @ weights["output"].T * (hidden > 0)
        return {
            "hidden": inputs.T @ back,
            "hidden_bias": back.sum(0),
            "output": hidden.T @ error,
            "output_bias": error.sum(0),
        }

    def measure(self, weights: Weights, inputs: Array, targets: Array) -> Mapping[str, float]:
        return {"accuracy": float(np.mean(_forward(weights, inputs)[1].argmax(1) == targets))}


def _forward(weights: Mapping[str, Array], inputs: Array) -> tuple[Array, Array]:
    hidden = np.maximum(inputs @ weights["hidden"] + weights["hidden_bias"], 0)
    return hidden, hidden @ weights["output"] + weights["output_bias"]


def examples_of(context: LearnerContext) -> tuple[Examples, Examples]:
    """Return the training and the held-out examples of one site."""
    images, labels = _read("train")
    test_images, test_labels = _read("t10k")
    used = labels[: context.integer("examples", len(labels))]
    place = context.partition
    own = dirichlet(used, place.index, place.count, context.number("alpha", 0.3), context.seed or 0, minimum=100)
    held_out = iid(len(test_labels), place.index, place.count)
    return (images[own], labels[own]), (test_images[held_out], test_labels[held_out])


@cache
def _read(part: str) -> Examples:
    """Return the images and the labels of the part "train" or "t10k"."""

    def content(name: str, header: int) -> Array:
        return np.frombuffer(gzip.decompress((FOLDER / f"{part}-{name}-ubyte.gz").read_bytes()), np.uint8)[header:]

    images = content("images-idx3", 16).reshape(-1, 28, 28)
    sums = sum(images[:, row::2, column::2].astype(np.float32) for row in (0, 1) for column in (0, 1))
    return np.reshape(sums, (-1, PIXELS)) / (4 * 255) - 0.3, content("labels-idx1", 8)
