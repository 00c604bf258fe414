"""The oracle for differential privacy: the plain loop with DP-SGD (Abadi et al. 2016, arXiv 1607.00133).

Like `plain`, it imports nothing of the product. Opacus's accountant chooses the noise for the budget.
"""

import warnings
from dataclasses import dataclass
from functools import cache

import numpy as np

from tests.outcomes import plain
from tests.outcomes.problems import BATCH_SIZE

EPSILON, DELTA, CLIP_NORM = 8, 1e-5, 3


@dataclass(frozen=True, kw_only=True)
class PrivateLoop:
    seeds: int

    def models(self, problem):
        """One model for each seed. A subclass defines `train`."""
        return [self.train(problem, np.random.default_rng(seed)) for seed in range(self.seeds)]


@dataclass(frozen=True)
class NoiseAtEachSite(PrivateLoop):
    """Each site trains for one epoch with DP-SGD. A unit is an example, or a person with consecutive examples."""

    batch_size: int = BATCH_SIZE
    examples_per_unit: int = 1

    def train(self, problem, random):
        weights = plain.initial_weights(problem)
        sites = [_units(problem.examples_of(site), self.examples_per_unit) for site in range(problem.sites)]
        sizes = [len(labels) for _, labels in sites]
        for _ in range(problem.rounds):
            models = [self._train_epoch(problem, weights, units, random) for units in sites]
            weights = {name: plain.weighted_mean([model[name] for model in models], sizes) for name in weights}
        return weights

    def _train_epoch(self, problem, weights, units, random):
        weights = {name: array.astype(np.float64) for name, array in weights.items()}
        optimizer = plain.optimizer_of(problem)
        size = len(units[1])
        rate, steps = self.batch_size / size, -(-size // self.batch_size)
        noise = noise_multiplier(rate, steps * problem.rounds)
        for _ in range(steps):
            optimizer.step(weights, noisy_gradients(weights, units, rate, noise, random))
        return weights


@dataclass(frozen=True)
class SharedNoise(PrivateLoop):
    """A round is one step of plain SGD on the examples of all sites. Any `shares` sites add the whole noise."""

    batch_size: int
    learning_rate: float
    shares: int

    def train(self, problem, random):
        weights = {name: array.astype(np.float64) for name, array in plain.initial_weights(problem).items()}
        images, labels = zip(*map(problem.examples_of, range(problem.sites)), strict=True)
        units = _units((np.concatenate(images), np.concatenate(labels)), 1)
        rate = self.batch_size / len(units[1])
        noise = noise_multiplier(rate, problem.rounds) * np.sqrt(problem.sites / self.shares)
        for _ in range(problem.rounds):
            plain.Sgd(self.learning_rate).step(weights, noisy_gradients(weights, units, rate, noise, random))
        return weights


def scatter(weights, references):
    """How far `weights` lie from the expected model, as a multiple of how far the plain loop's `references` do.

    With SGD, this is the ratio of the noises, which the loss hardly shows: twice the noise changes it by 1 to 4 %.
    """
    own, *others = (np.concatenate([model[name].ravel() for name in weights]) for model in (weights, *references))
    variance = np.var(others, axis=0, ddof=1).mean()
    # The mean of the references has an error of its own, which adds to the distance.
    own_variance = np.mean((own - np.mean(others, axis=0)) ** 2) - variance / len(others)
    return float(np.sqrt(max(own_variance, 0) / variance))


@cache
def noise_multiplier(rate, steps):
    """The least noise with which these steps keep the budget."""
    from opacus.accountants.utils import get_noise_multiplier  # Flower's environment does not have it.

    orders = [3, 3.5, 4, 4.5]  # For this budget, the best order lies among these. Each one takes time.
    with warnings.catch_warnings(action="ignore"):  # The search passes through noises with other best orders.
        return get_noise_multiplier(
            target_epsilon=EPSILON, target_delta=DELTA, sample_rate=rate, steps=steps, accountant="rdp", alphas=orders
        )


def noisy_gradients(weights, units, rate, noise, random):
    """Sample units, clip the gradient of each, add noise to the sum, and divide it by the expected batch size."""
    images, labels = units
    is_sampled = random.random(len(labels)) < rate
    total = clipped_sum(weights, images[is_sampled], labels[is_sampled])
    return {
        name: (part + random.normal(scale=noise * CLIP_NORM, size=part.shape)) / (rate * len(labels))
        for name, part in total.items()
    }


def clipped_sum(weights, images, labels):
    """The sum of the units' clipped gradients. `labels` has the shape (units, examples of a unit)."""
    active = np.maximum(images @ weights["hidden.weight"].T + weights["hidden.bias"], 0)
    logits = active @ weights["output.weight"].T + weights["output.bias"]
    output_error = (np.exp(plain.log_softmax(logits)) - np.eye(plain.CLASSES)[labels]) / labels.shape[1]
    hidden_error = output_error @ weights["output.weight"] * (active > 0)
    layers = {"output": (output_error, active), "hidden": (hidden_error, images)}

    # An example's gradient is the outer product of a layer's error and its input, with a 1 for the bias.
    squares = sum((_products(error) * (_products(inputs) + 1)).sum((1, 2)) for error, inputs in layers.values())
    scale = CLIP_NORM / np.maximum(np.sqrt(squares), CLIP_NORM)
    total = {}
    for name, (error, inputs) in layers.items():
        clipped = error * scale[:, None, None]
        total[f"{name}.weight"] = np.tensordot(clipped, inputs, axes=([0, 1], [0, 1]))
        total[f"{name}.bias"] = clipped.sum((0, 1))
    return total


def _products(vectors):
    """The inner products of all pairs of vectors within each unit."""
    return vectors @ vectors.transpose(0, 2, 1)


def _units(examples, size):
    images, labels = examples
    count = len(labels) // size
    return images[: count * size].reshape(count, size, -1), labels[: count * size].reshape(count, size)
