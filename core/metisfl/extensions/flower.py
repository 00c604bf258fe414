"""Aggregation rules for those of Flower's strategies whose arithmetic differs from that of the built-in rules.

Their parameters have the names and the defaults of the arguments of Flower's classes.
"""

from abc import abstractmethod
from collections.abc import Sequence
from typing import Any, ClassVar

import numpy as np
from numpy.typing import NDArray

from metisfl.extensions.interfaces import Aggregation, Update, Weights

Array = NDArray[Any]


class _Rule(Aggregation):
    defaults: ClassVar[dict[str, float]]

    def constant(self, name: str) -> float:
        if unknown := self.parameters.keys() - self.defaults.keys():
            raise ValueError(f"{min(unknown)} is not a parameter of this rule; it has {', '.join(self.defaults)}")
        return float(self.parameters.get(name, self.defaults[name]))


class _FedOpt(_Rule):
    """An adaptive server optimiser. Unlike in `serverOptimizer`, the second moment starts at 0 instead of tau²."""

    @abstractmethod
    def second_moment(self, before: Array | float, square: Array) -> Array:
        """Return the next second moment. `square` is the square of the mean update."""

    def rate(self) -> float:
        return self.constant("eta")

    def aggregate(self, model: Weights, updates: Sequence[Update]) -> Weights:
        beta_1 = self.constant("beta_1")
        stepped = {}
        for name, weights in model.items():
            change = _mean_change(updates, name)
            first = beta_1 * self.state.get(f"m/{name}", 0.0) + (1 - beta_1) * change
            second = self.second_moment(self.state.get(f"v/{name}", 0.0), change**2)
            self.state |= {f"m/{name}": first, f"v/{name}": second}
            stepped[name] = weights + self.rate() * first / (np.sqrt(second) + self.constant("tau"))
        return stepped


class FedAdagrad(_FedOpt):
    defaults: ClassVar = {"eta": 0.1, "beta_1": 0.0, "tau": 0.001}

    def second_moment(self, before: Array | float, square: Array) -> Array:
        return before + square


class FedYogi(_FedOpt):
    defaults: ClassVar = {"eta": 0.01, "beta_1": 0.9, "beta_2": 0.99, "tau": 0.001}

    def second_moment(self, before: Array | float, square: Array) -> Array:
        return np.asarray(before - (1 - self.constant("beta_2")) * square * np.sign(before - square))


class FedAdam(_FedOpt):
    defaults: ClassVar = {"eta": 0.1, "beta_1": 0.9, "beta_2": 0.99, "tau": 0.001}

    def second_moment(self, before: Array | float, square: Array) -> Array:
        return self.constant("beta_2") * before + (1 - self.constant("beta_2")) * square

    def rate(self) -> float:
        step = self.round + 1  # Flower's correction of the bias is one step ahead.
        correction = np.sqrt(1 - self.constant("beta_2") ** step) / (1 - self.constant("beta_1") ** step)
        return float(super().rate() * correction)


class MultiKrum(_Rule):
    """Unlike the built-in rule, this one weights the chosen updates."""

    defaults: ClassVar = {"num_malicious_nodes": 0, "num_nodes_to_select": 1}

    def aggregate(self, model: Weights, updates: Sequence[Update]) -> Weights:
        ranked = _by_krum_score(updates, int(self.constant("num_malicious_nodes")))
        chosen = ranked[: int(self.constant("num_nodes_to_select"))]
        return {name: weights + _mean_change(chosen, name) for name, weights in model.items()}


class Bulyan(_Rule):
    """Unlike the built-in rule, this one chooses all updates at once, as in Flower's Message API."""

    defaults: ClassVar = {"num_malicious_nodes": 0}

    def aggregate(self, model: Weights, updates: Sequence[Update]) -> Weights:
        attackers = int(self.constant("num_malicious_nodes"))
        if len(updates) < 4 * attackers + 3:
            raise ValueError(f"Bulyan needs {4 * attackers + 3} updates; set custom.minUpdates to that")
        chosen = _by_krum_score(updates, attackers)[: len(updates) - 2 * attackers]
        stepped = {}
        for name, weights in model.items():
            changes = np.array([update.change[name] for update in chosen])
            nearest = np.argsort(abs(changes - np.median(changes, axis=0)), axis=0)[: len(chosen) - 2 * attackers]
            stepped[name] = weights + np.take_along_axis(changes, nearest, axis=0).mean(axis=0)
        return stepped


def _by_krum_score(updates: Sequence[Update], attackers: int) -> list[Update]:
    """Sort the updates by the sum of their squared distances to their nearest neighbours."""
    distances = np.zeros((len(updates), len(updates)))
    for name in updates[0].change:
        changes = np.array([update.change[name].ravel() for update in updates], np.float64)
        distances += [np.square(changes - change).sum(axis=1) for change in changes]
    neighbours = max(1, len(updates) - attackers - 2)
    scores = np.sort(distances, axis=1)[:, 1 : neighbours + 1].sum(axis=1)
    return [updates[index] for index in np.argsort(scores)]


def _mean_change(updates: Sequence[Update], name: str) -> Array:
    total_weight = sum(update.weight for update in updates)
    return np.asarray(sum(update.change[name] * (update.weight / total_weight) for update in updates))
