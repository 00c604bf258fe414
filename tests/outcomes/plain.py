"""The oracle: a network with one hidden layer, and federated averaging as a plain loop in float64.

It imports nothing of the product, and no framework, so that it also runs in Flower's environment. Tensors have the
names and shapes that PyTorch gives them.
"""

from collections import defaultdict
from functools import cache

import numpy as np

from tests.outcomes import problems
from tests.outcomes.problems import BATCH_SIZE, WEIGHT_DECAY, Setting

PIXELS, HIDDEN, CLASSES = 64, 48, 10
NORM_EPSILON, NORM_MOMENTUM = 1e-5, 0.1
STATISTICS = ("norm.running_mean", "norm.running_var")


def progress(problem, weights):
    """The fall of the held-out loss from the initial model to `weights`, as a share of the plain loop's."""
    before = _held_out_loss(initial_weights(problem))
    return (before - _held_out_loss(weights)) / (before - _held_out_loss(federated_average(problem)))


@cache
def federated_average(problem):
    weights, random = initial_weights(problem), np.random.default_rng(2)
    sites = [problem.examples_of(site) for site in range(problem.sites)]
    sizes = [len(labels) for _, labels in sites]
    for _ in range(problem.rounds):
        models = [train_epoch(weights, examples, optimizer_of(problem), random) for examples in sites]
        weights = {name: np.average([model[name] for model in models], axis=0, weights=sizes) for name in weights}
    return weights


@cache
def initial_weights(problem):
    random = np.random.default_rng(3)
    weights = {
        "hidden.weight": random.normal(scale=PIXELS**-0.5, size=(HIDDEN, PIXELS)),
        "hidden.bias": np.zeros(HIDDEN),
        "output.weight": random.normal(scale=HIDDEN**-0.5, size=(CLASSES, HIDDEN)),
        "output.bias": np.zeros(CLASSES),
    }
    if problem.has_batch_norm:
        for name, value in {"weight": 1, "bias": 0, "running_mean": 0, "running_var": 1}.items():
            weights[f"norm.{name}"] = np.full(HIDDEN, value)
    if problem.setting == Setting.FINE_TUNING:
        for _ in range(20):
            weights = train_epoch(weights, problems.pretraining_examples(), Sgd(0.2), random)
    return {name: array.astype(np.float32) for name, array in weights.items()}


def train_epoch(weights, examples, optimizer, random):
    images, labels = examples
    weights = {name: array.astype(np.float64) for name, array in weights.items()}
    for batch in np.split(random.permutation(len(labels)), range(BATCH_SIZE, len(labels), BATCH_SIZE)):
        optimizer.step(weights, gradients(weights, images[batch], labels[batch]))
    return weights


def gradients(weights, images, labels):
    """The gradients of a batch's mean cross-entropy. The running statistics in `weights` are updated."""
    hidden = images @ weights["hidden.weight"].T + weights["hidden.bias"]
    if "norm.weight" in weights:
        for name, value in zip(STATISTICS, (hidden.mean(0), hidden.var(0, ddof=1)), strict=True):
            weights[name] += NORM_MOMENTUM * (value - weights[name])
        deviation = np.sqrt(hidden.var(0) + NORM_EPSILON)
        normalised = (hidden - hidden.mean(0)) / deviation
        hidden = normalised * weights["norm.weight"] + weights["norm.bias"]
    active = np.maximum(hidden, 0)
    logits = active @ weights["output.weight"].T + weights["output.bias"]

    error = (np.exp(_log_softmax(logits)) - np.eye(CLASSES)[labels]) / len(labels)
    found = {"output.weight": error.T @ active, "output.bias": error.sum(0)}
    error = error @ weights["output.weight"] * (hidden > 0)
    if "norm.weight" in weights:
        found |= {"norm.weight": (error * normalised).sum(0), "norm.bias": error.sum(0)}
        error = error * weights["norm.weight"]
        error = (error - error.mean(0) - normalised * (error * normalised).mean(0)) / deviation
    return found | {"hidden.weight": error.T @ images, "hidden.bias": error.sum(0)}


def loss(weights, images, labels):
    hidden = images.astype(np.float64) @ weights["hidden.weight"].T + weights["hidden.bias"]
    if "norm.weight" in weights:
        normalised = (hidden - weights["norm.running_mean"]) / np.sqrt(weights["norm.running_var"] + NORM_EPSILON)
        hidden = normalised * weights["norm.weight"] + weights["norm.bias"]
    logits = np.maximum(hidden, 0) @ weights["output.weight"].T + weights["output.bias"]
    return float(-_log_softmax(logits)[np.arange(len(labels)), labels].mean())


def _log_softmax(logits):
    return logits - np.logaddexp.reduce(logits, axis=1, keepdims=True)


def _held_out_loss(weights):
    return loss(weights, *problems.held_out_examples())


def optimizer_of(problem, learning_rate=None):
    rate = learning_rate or problem.learning_rate
    if problem.setting == Setting.FINE_TUNING:
        return AdamW(rate)
    return Sgd(rate, problem.momentum)


class Sgd:
    def __init__(self, rate, momentum=0.0):
        self.rate, self.momentum = rate, momentum
        self.velocity = defaultdict(float)

    def step(self, weights, gradients):
        for name, gradient in gradients.items():
            self.velocity[name] = self.momentum * self.velocity[name] + gradient
            weights[name] -= self.rate * self.velocity[name]


class AdamW:
    def __init__(self, rate):
        self.rate, self.steps = rate, 0
        self.first, self.second = defaultdict(float), defaultdict(float)

    def step(self, weights, gradients):
        self.steps += 1
        for name, gradient in gradients.items():
            self.first[name] = 0.9 * self.first[name] + 0.1 * gradient
            self.second[name] = 0.999 * self.second[name] + 0.001 * gradient**2
            first, second = self.first[name] / (1 - 0.9**self.steps), self.second[name] / (1 - 0.999**self.steps)
            weights[name] -= self.rate * (first / (np.sqrt(second) + 1e-8) + WEIGHT_DECAY * weights[name])
