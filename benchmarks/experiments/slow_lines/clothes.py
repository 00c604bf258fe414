"""A perceptron on Fashion-MNIST, from Debian's package dataset-fashion-mnist.

The sites' shares of each class follow Dirichlet(0.3). The 10,000 test images are divided evenly. Parameter: `seed`, for
the shares and the initial model.

In each round, four sites take 30 steps of SGD on 32 images each. The measurements use the seeds 0, 1 and 2.
"""

from __future__ import annotations

import gzip
from collections.abc import Mapping
from functools import cache
from pathlib import Path

import numpy as np

from metisfl_learner import LearnerContext
from metisfl_learner.adapters.numpy import NumpyLearner
from metisfl_learner.learner import Array, Weights
from metisfl_learner.partitioning import dirichlet, iid

FOLDER = Path("/usr/share/datasets/fashion-mnist")
PIXELS = 784
HIDDEN = 64
CLASSES = 10
ALPHA = 0.3


class Site(NumpyLearner):
    def __init__(self, context: LearnerContext) -> None:
        seed = context.integer("seed", 0)
        random = np.random.default_rng(seed)
        weights = {
            "hidden": random.normal(0, (2 / PIXELS) ** 0.5, (PIXELS, HIDDEN)),
            "hidden_bias": np.zeros(HIDDEN),
            "output": random.normal(0, (1 / HIDDEN) ** 0.5, (HIDDEN, CLASSES)),
            "output_bias": np.zeros(CLASSES),
        }
        train, test = examples(context.partition.index, context.partition.count, seed)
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


@cache
def examples(index: int, count: int, seed: int) -> tuple[tuple[Array, Array], tuple[Array, Array]]:
    labels = _read("train-labels-idx1", 8)
    test_labels = _read("t10k-labels-idx1", 8)
    mine = dirichlet(labels, index, count, ALPHA, seed)
    held_out = iid(len(test_labels), index, count)
    return (_images("train", mine), labels[mine]), (_images("t10k", held_out), test_labels[held_out])


def _images(part: str, rows: Array) -> Array:
    return _read(f"{part}-images-idx3", 16).reshape(-1, PIXELS)[rows].astype(np.float32) / 255 - 0.3


@cache
def _read(name: str, header: int) -> Array:
    return np.frombuffer(gzip.decompress((FOLDER / f"{name}-ubyte.gz").read_bytes()), np.uint8, offset=header)
