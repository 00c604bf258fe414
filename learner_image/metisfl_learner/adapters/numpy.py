"""This module implements mini-batch gradient descent in plain NumPy, for models whose gradient you can write down."""

from abc import abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, ClassVar

import numpy as np
from numpy.typing import NDArray

from metisfl.metrics.events import count_events
from metisfl_learner.adapters.array_gradients import ArrayGradients
from metisfl_learner.adapters.common import class_labels, joined
from metisfl_learner.adapters.logits import add_outputs
from metisfl_learner.checks.training_checks import check_steps
from metisfl_learner.learner import (
    Array,
    Capability,
    Evaluation,
    Learner,
    LearnerContext,
    Reusable,
    TrainingResult,
    TrainingTask,
    Weights,
)
from metisfl_learner.pooling import PooledMetrics, pooled_names

Examples = tuple[Array, Array]
"""Inputs and targets, of the same length along their first axis."""


class NumpyLearner(Learner):
    """A learner for NumPy models. Pass the initial weights and the data, and define `gradient` and `measure`. The class
    provides the training loop, and supports the FedProx and SCAFFOLD algorithms. With differential privacy, `gradient`
    is called for each example or person.

    `train` and `test` are the training and held-out data, each a pair of arrays `(inputs, targets)`. The arrays in
    `test` may be empty.

    `pooled_metrics`: the names of metrics that the controller computes over the examples of all sites, such as `["f1"]`
    or `["rmse"]`. To use them, also pass a function `predict(weights, inputs)` that returns regression values, boolean
    decisions, or a logit for each class.

    With differential privacy, the `weights` passed to `gradient` are read-only. Differential privacy also requires that
    the gradient of a batch equals the mean of the gradients of its individual examples. If your `gradient` does not
    have this property, the learner refuses to train.

    Raises ValueError when inputs and targets differ in length or there is nothing to train on.
    """

    supports: ClassVar[Collection[Capability]] = (
        Capability.PROXIMAL_TERM,
        Capability.CONTROL_VARIATES,
        Capability.PRIVATE_TRAINING,
        Capability.SHARED_NOISE,
    )

    def __init__(
        self,
        context: LearnerContext,
        weights: Weights,
        train: Examples | None = None,
        test: Examples | None = None,
        *,
        pooled_metrics: Iterable[str] = (),
        predict: Callable[[Weights, Array], Array] | None = None,
    ) -> None:
        super().__init__(context)
        self._pooled_metrics = pooled_names(pooled_metrics, private=context.private_metrics)
        self._pooled_outputs = predict if self._pooled_metrics else None
        if self._pooled_metrics and predict is None:
            raise ValueError(
                "pooled_metrics needs predict(weights, inputs), which returns the model's outputs. So does "
                "differentialPrivacy.metrics Private"
            )
        self._weights = weights
        if train is not None and test is not None:
            NumpyLearner.set_examples(self, train, test)  # A subclass may use this name for another purpose.
        elif not (isinstance(self, Reusable) and train is None and test is None):
            raise TypeError("train and test must both be (inputs, targets), unless a Reusable learner gives neither")

    def set_examples(self, train: Examples, test: Examples) -> None:
        """Set the training and held-out data of the current client. Call this in `Reusable.load_client`, instead of
        passing data to the constructor."""
        self._train = train
        self._test = test
        self.train_examples = _length("train", train)
        self.test_examples = _length("test", test)
        self.context.person_ids.note_inputs(train[0], test[0])
        if self.train_examples == 0 and not self.context.evaluator:
            raise ValueError("there are no training examples")

    @abstractmethod
    def gradient(self, weights: Mapping[str, Array], inputs: Array, targets: Array) -> Mapping[str, Array]:
        """Return the gradient of one batch's mean loss for every trainable tensor, in the shape of that tensor."""

    @abstractmethod
    def measure(self, weights: Weights, inputs: Array, targets: Array) -> Mapping[str, float]:
        """Return metrics as means over the given examples, such as {"accuracy": …, "loss": …}."""

    def initial_weights(self) -> Weights:
        return self._weights

    def example_sets(self) -> tuple[Any, Any]:
        return self._train, self._test

    def _pool_examples(self, parts: Sequence[Any]) -> None:
        NumpyLearner.set_examples(self, joined(parts), self._test)

    def train_labels(self) -> Array | None:
        return class_labels(self._train[1])

    def check_one_batch(self) -> None:
        if self.context.private_training and type(self).train is NumpyLearner.train:
            self._private_gradients(self.initial_weights()).check(self.train_examples)

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        inputs, targets = self._train
        model = {name: np.array(array) for name, array in weights.items()}
        for batch in task.batches(self.train_examples):
            if task.privacy is None:
                gradients = self.gradient(model, inputs[batch], targets[batch])
            elif task.privacy.is_shared:
                task.privacy.submit(self._private_gradients(model).clipped_sums(batch, task.privacy))
                continue
            else:
                gradients = self._private_gradients(model).noisy_mean(batch, task.privacy)

            for name, gradient in gradients.items():
                if task.proximal_mu:
                    gradient = gradient + task.proximal_mu * (model[name] - weights[name])
                if task.correction is not None and name in task.correction:
                    gradient = gradient + task.correction[name]
                model[name] -= _step(task.learning_rate, gradient, model[name])

        check_steps(self, task, weights, model)
        measured = self.measure(model, inputs, targets) if task.privacy is None else {}
        metrics = {f"train_{name}": value for name, value in measured.items()}
        return TrainingResult(model, examples=self.train_examples, metrics=metrics)

    def evaluate(self, weights: Weights) -> Evaluation:
        inputs, targets = self._test
        pooled = PooledMetrics(self._pooled_metrics)
        if self._pooled_outputs is not None:
            add_outputs(pooled, np.asarray(self._pooled_outputs(weights, inputs)), np.asarray(targets))
        return Evaluation(self.test_examples, self.measure(weights, inputs, targets), sums=pooled.sums)

    def _count_events(self) -> float | None:
        return count_events([self._test[1]])

    def _private_gradients(self, model: Weights) -> ArrayGradients:
        inputs, targets = self._train

        def gradient_of_rows(weights: Weights, rows: Array) -> Mapping[str, Array]:
            return self.gradient(weights, inputs[rows], targets[rows])

        return ArrayGradients(model, self.not_trainable, gradient_of_rows)


def _step(learning_rate: float, gradient: Array, like: Array) -> NDArray[np.generic]:
    """Return the gradient times the learning rate, in the dtype of `like`."""
    return (learning_rate * np.asarray(gradient)).astype(like.dtype, copy=False)


def _length(name: str, examples: Examples) -> int:
    """Return the number of examples. Raises ValueError if the inputs and the targets differ in length."""
    inputs, targets = examples
    if len(inputs) != len(targets):
        raise ValueError(f"{name} has {len(inputs)} inputs and {len(targets)} targets")
    return len(inputs)
