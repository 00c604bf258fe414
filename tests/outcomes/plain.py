"""The oracle: a network with one hidden layer, and federated averaging as a plain loop in float64.

It imports nothing of the product, and no framework, so that it also runs in Flower's environment. Tensors have the
names and shapes that PyTorch gives them.
"""

from collections import defaultdict
from collections.abc import Callable
from functools import cache
from itertools import islice
from typing import NamedTuple

import numpy as np

from tests.outcomes import problems
from tests.outcomes.problems import BATCH_SIZE, WEIGHT_DECAY, Setting

PIXELS, HIDDEN, CLASSES = 64, 48, 10
NORM_EPSILON, NORM_MOMENTUM = 1e-5, 0.1
STATISTICS = ("norm.running_mean", "norm.running_var")


def weighted_mean(changes, sizes):
    return np.average(changes, axis=0, weights=sizes)


class Loop(NamedTuple):
    """How the plain loop trains. A rule combines the sites' changes, shape (sites, values), given their sizes."""

    rule: Callable = weighted_mean
    rule_for_statistics: Callable = weighted_mean
    steps: int | None = None
    """The number of batches in a round. By default, a site trains for one epoch."""

    def models(self, problem):
        """The models to compare with. A loop without noise needs only one."""
        return [federated_average(problem, self)]


FEDERATED_AVERAGING = Loop()


def progress(problem, weights, references=None):
    """The fall of the held-out loss from the initial model to `weights`, as a share of its mean fall to `references`.

    By default, the reference is the model of federated averaging.
    """
    before = _held_out_loss(initial_weights(problem))
    after = np.mean([_held_out_loss(model) for model in references or FEDERATED_AVERAGING.models(problem)])
    return (before - _held_out_loss(weights)) / (before - after)


@cache
def federated_average(problem, loop=FEDERATED_AVERAGING):
    weights, random = initial_weights(problem), np.random.default_rng(2)
    sites = [problem.examples_of(site) for site in range(problem.sites)]
    sizes = np.array([len(labels) for _, labels in sites])
    trained = [name for name in weights if name not in STATISTICS]
    statistics = [name for name in weights if name in STATISTICS]
    for _ in range(problem.rounds):
        models = [train_epoch(weights, examples, optimizer_of(problem), random, loop.steps) for examples in sites]
        combined = _combined(weights, models, sizes, trained, loop.rule)
        if statistics:
            combined |= _combined(weights, models, sizes, statistics, loop.rule_for_statistics)
        weights = combined
    return weights


def _combined(weights, models, sizes, names, rule):
    """The next values of these tensors. The rule sees them as one vector."""

    def flat(model):
        return np.concatenate([model[name].ravel() for name in names])

    changes = np.array([flat(model) for model in models]) - flat(weights)
    ends = np.cumsum([weights[name].size for name in names])
    parts = np.split(flat(weights) + rule(changes, sizes), ends[:-1])
    return {name: part.reshape(weights[name].shape) for name, part in zip(names, parts, strict=True)}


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


def train_epoch(weights, examples, optimizer, random, steps=None):
    """`steps`: train on so many batches instead."""
    images, labels = examples
    weights = {name: array.astype(np.float64) for name, array in weights.items()}
    for batch in islice(_batches(len(labels), random), steps or batches_in_epoch(len(labels))):
        optimizer.step(weights, gradients(weights, images[batch], labels[batch]))
    return weights


def batches_in_epoch(examples):
    return -(-examples // BATCH_SIZE)


def _batches(examples, random):
    while True:
        yield from np.split(random.permutation(examples), range(BATCH_SIZE, examples, BATCH_SIZE))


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

    error = (np.exp(log_softmax(logits)) - np.eye(CLASSES)[labels]) / len(labels)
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
    return float(-log_softmax(logits)[np.arange(len(labels)), labels].mean())


def log_softmax(logits):
    return logits - np.logaddexp.reduce(logits, axis=-1, keepdims=True)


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
