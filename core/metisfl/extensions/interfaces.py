"""The classes that users derive from, and the values that their methods receive."""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Any

import numpy as np
from numpy.typing import NDArray

Weights = Mapping[str, NDArray[Any]]
"""Tensor names to arrays."""


@dataclass(frozen=True)
class Update:
    """The result of one learner's training."""

    learner: str
    change: Weights
    """The learner's trained model minus the current global model, or minus the named model `model`. The tensors have
    the same names, shapes and dtypes as in the argument `model` of `Aggregation.aggregate`. The arrays are read-only,
    and are decoded at each access."""

    weight: float = 1.0
    """The weight of this update according to `spec.aggregation.weighting`. It is above 0. The weights of a round do not
    add up to 1."""

    examples: int = 1
    """Size of the training data."""

    steps: int = 1
    """Number of batches that the learner trained on."""

    metrics: Mapping[str, float] = field(default_factory=dict)
    """What the learner's `train` has reported."""

    undefined_metrics: Sequence[str] = field(default=(), kw_only=True)
    """The names of the further metrics that it has reported as NaN or infinite."""

    model: str | None = field(default=None, kw_only=True)
    """The key of `Aggregation.models` that the learner has trained, or None for the global model. It is also None for
    a late update whose model the rule has removed since."""

    values: Mapping[str, Any] = field(default_factory=dict, kw_only=True)
    """The `values` of the learner's `TrainingResult`. Only a rule that defines `instruct` gets them."""


@dataclass(frozen=True)
class Instruction:
    """What `Aggregation.instruct` tells one learner."""

    model: str | None = None
    """The key of `Aggregation.models` that the learner trains and evaluates, or None for the global model."""

    values: Mapping[str, Any] = field(default_factory=dict)
    """Arrays, numbers and texts by name, which the learner finds in `context.values`. They may take 1 MiB in all."""


@dataclass(frozen=True)
class Candidate:
    """Describes a learner that can be selected for the current round."""

    learner: str
    examples: int = 0
    """The number of the learner's training examples."""

    last_round: int = 0
    """The last round in which the learner took part; 0 if there is none."""

    rounds: int = 0
    """Number of rounds in which the learner took part."""

    metrics: Mapping[str, float] = field(default_factory=dict)
    """The last value that the learner reported for each metric, from training or evaluation. A restarted controller
    knows only the training metrics."""

    seconds: float | None = None
    """The duration of the learner's last training task, or None if the learner has not delivered an update yet."""

    @property
    def group(self) -> str:
        """The name of the learner's group, such as "hospital" for the learner "hospital-0"."""
        return self.learner.rpartition("-")[0]


class Extension:
    """What rules and selection policies have in common. The controller creates a new instance for each call, so a
    restart does not change any result."""

    def __init__(self, parameters: Mapping[str, str] | None = None, round: int = 1, seed: int = 0) -> None:
        self.parameters: Mapping[str, str] = MappingProxyType(dict(parameters or {}))
        """The strings in `custom.parameters`."""
        self.round = round
        """Number of the current round, from 1."""
        self.random = np.random.default_rng([seed, round])
        """Depends only on `custom.seed` and the round."""


class Aggregation(Extension, ABC):
    """Subclass this class to write an aggregation rule for `spec.aggregation.rule: Custom`.

    `self.parameters` holds the values of `spec.aggregation.custom.parameters` as strings, and `self.round` is the
    number of the round. `self.random` is a NumPy random generator whose seed depends only on
    `spec.aggregation.custom.seed` (by default `spec.training.seed`) and the round number. Arrays that your code creates
    do not count towards the controller's `memoryBudget`, so leave room for them in the memory limit of its pod. An
    exception in your code ends the federation with the reason `AggregationFailed`.
    """

    def __init__(self, parameters: Mapping[str, str] | None = None, round: int = 1, seed: int = 0) -> None:
        super().__init__(parameters, round, seed)
        self.state: dict[str, Any] = {}
        """Arrays and numbers to keep for the next round. The controller stores them together with the model version.
        Numbers are restored as arrays with shape ()."""
        self.models: dict[str, Weights] = {}
        """Up to 256 named models for `instruct`, each with the tensors of `model`. `aggregate` may add, replace and
        remove entries, and the controller stores them with the version. Names have lower-case letters, digits, - and _.
        Tensors that rules do not get, such as running means, are averaged over the learners that get the model next."""

    @abstractmethod
    def aggregate(self, model: Weights, updates: Sequence[Update]) -> Weights:
        """Return the next global model. Its tensors must have the same names and shapes as the tensors in `model`, and
        all values must be finite.

        `model` contains the trainable floating-point tensors of the global model that the learners received. They are
        read-only. Their dtype is float32, or float64 where the model uses float64. Tensors that are not trainable or
        not floating-point are not passed to your rule; the controller computes their weighted mean itself. `updates` is
        sorted by learner name.
        """

    def instruct(self, learner: str) -> Instruction:
        """Define this method to give each learner its own model and values, and to get `Update.values`.

        It is called for each task of a learner or an evaluator, and for the model that a site gets at the end. It must
        return quickly, and may depend only on `learner`, `parameters`, `random`, `round`, `state` and `models`. The
        last two are read-only. They belong to the task's version, which is `round` - 1, and are empty for version 0.
        """
        del learner
        return Instruction()


class Selection(Extension, ABC):
    """Subclass this class to choose the learners of each round, with `spec.selection.type: Custom`.

    A Selection has the attributes `parameters`, `round` and `random`, as an `Aggregation` does. An exception in your
    code ends the federation with the reason `SelectionFailed`.
    """

    def __init__(
        self,
        parameters: Mapping[str, str] | None = None,
        round: int = 1,
        seed: int = 0,
        *,
        state: Mapping[str, Any] | None = None,
    ) -> None:
        super().__init__(parameters, round, seed)
        self.__state = MappingProxyType(state or {})

    @property
    def state(self) -> Mapping[str, Any]:
        """The read-only `Aggregation.state` of the newest version. It is empty unless the rule is Custom."""
        return self.__state

    @abstractmethod
    def select(self, candidates: Sequence[Candidate], count: int) -> Iterable[Candidate]:
        """Return exactly `count` of the candidates, without duplicates. `candidates` is sorted by name, and has at
        least `count` entries.

        `count` is the sum of two settings: `spec.selection.custom.learners`, and the protocol's `overSelect` (the
        number of spare learners in a round). If there are fewer candidates than that sum, `count` is the number of
        candidates. If selected learners have to be replaced during a round, `select` is called again, and `candidates`
        then contains only learners that are not yet in the round.
        """
