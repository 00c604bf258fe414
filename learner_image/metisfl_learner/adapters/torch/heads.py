"""Trains the linear head of a pretrained network on features that each site computes once."""

import tempfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor, nn
from torch.utils.data import ConcatDataset

from metisfl_learner.adapters.torch.batches import Batches, Collate, Columns, DatasetBatches, Examples, moved
from metisfl_learner.adapters.torch.learner import TorchLearner
from metisfl_learner.adapters.torch.optimizers import GradientDescent
from metisfl_learner.adapters.torch.privacy.single_examples import SingleExamples
from metisfl_learner.adapters.torch.tensors.checksums import checksums
from metisfl_learner.learner import LearnerContext, TrainingTask, Weights

FEATURE_LENGTH = 20.0
"""The length of each example's features. With it, the same learning rates suit all networks."""

_PENALTY = 8.0
"""The head's weight decay, times the number of examples of all sites."""

_PRETRAINED_RATE = 1 / 20
"""The pretrained layers take smaller steps than the head, so that they keep what they have learned."""

_HEAD_EPS = 0.01
"""A class that a site lacks has small gradients of one sign. With its usual `eps`, Adam would scale them up to full
steps, which would undo the other sites' training."""

_MEMORY_BYTES = 256 * 2**20
_NETWORK_BATCH = 16
_HEAD_BATCH = 1024


def standardised(features: Tensor) -> Tensor:
    """Return features of shape (examples, width), each row shifted to a mean of 0 and scaled to a length of 20."""
    return FEATURE_LENGTH * nn.functional.normalize(features - features.mean(dim=1, keepdim=True))


class _Features(NamedTuple):
    """The features of some examples, under the pretrained layers that have these checksums."""

    layers: Mapping[str, int]
    batches: DatasetBatches


class PretrainedLearner(TorchLearner):
    """This `TorchLearner` trains only the head of a pretrained network in the rounds of `training.gradientSteps`, and
    fine-tunes the network in the other rounds. It computes each example's features once, without augmentation, and
    again only when the network has changed. Features beyond 256 MiB go to a private file that has no name.

    `model` has these members, and its `forward` returns `from_features(features(...))`:

    - `features`: a method from a batch's inputs to float32 of shape (examples, width), usually `standardised`.
    - `from_features`: a method from these to the outputs, whose only parameters are those of `head`.
    - `head`: the new layer.

    `train` and `test` are map-style data sets of pairs of an input and a target. A batch's inputs are a tensor, or a
    dictionary of keyword arguments. The other arguments are those of `TorchLearner`. Only the parameters that need a
    gradient are sent. By default, Adam trains the head with weight decay, and the others with a twentieth of its rate.
    With differential privacy and nothing to fine-tune, every round uses the features, and the default is plain SGD.
    """

    needs_initial_model = True
    model: Any

    def __init__(
        self,
        context: LearnerContext,
        model: Any,
        train: Examples,
        test: Examples | None = None,
        *,
        collate: Collate | None = None,
        **options: Any,
    ) -> None:
        self._collate = collate
        self._private_features: DatasetBatches | None = None
        is_frozen = sum(each.requires_grad for each in model.parameters()) == len(list(model.head.parameters()))
        self._is_private_head = context.private_training and is_frozen
        optimizer = GradientDescent if self._is_private_head else self._adam  # The controller takes a private step.
        options = {"optimizer": optimizer, "send": "trainable", **options}
        super().__init__(context, model, train, test, collate=collate, **options)

    def outputs_and_targets(self, batch: Any) -> tuple[Any, Any]:
        if isinstance(batch, Mapping) and "features" in batch:
            return self.model.from_features(batch["features"]), batch["labels"]
        return super().outputs_and_targets(batch)

    def set_examples(self, train: Examples | None, test: Examples | None) -> None:
        super().set_examples(train, test)
        self.context.kept_features.clear()

    @contextmanager
    def _during_training(self, weights: Weights, task: TrainingTask) -> Iterator[Iterator[Any]]:
        with super()._during_training(weights, task) as batches:
            if self._is_private_head:
                self._clip_on_features()
            yield self._features_of("train", self._train).for_training(task, 0) if task.gradient_step else batches

    def _clip_on_features(self) -> None:
        """Let the gradients of single examples come from their features, so that no round runs the network."""
        features = self._features_of("train", self._train)
        if features is not self._private_features:
            self._private_features = features
            self._single_examples = partial(SingleExamples, None, features.dataset, None)
            vars(self).pop("_private_gradients", None)
            if self.context.kept_trials:
                self.context.kept_trials.clear()
            self._set_mode(training=True)

    def _held_out_batches(self) -> Iterable[Any]:
        return self._features_of("test", self._test).for_evaluation(lambda: _HEAD_BATCH) if self.test_examples else ()

    def _adam(self, _: Iterable[nn.Parameter], learning_rate: float) -> torch.optim.Adam:
        # The fewer examples all sites have, the smaller the head's weights have to stay.
        decay = _PENALTY / (max(1, self.train_examples) * max(1, self.context.partition.count))
        head = {"params": self.model.head.parameters(), "eps": _HEAD_EPS, "weight_decay": decay}
        fine_tuned = [each for each in self._pretrained().values() if each.requires_grad]
        pretrained = {"params": fine_tuned, "lr": _PRETRAINED_RATE * learning_rate}
        return torch.optim.Adam([head, pretrained], learning_rate)

    def _pretrained(self) -> dict[str, Tensor]:
        head = set(self.model.head.parameters())
        return {name: each for name, each in self.model.named_parameters() if each not in head}

    def _features_of(self, name: str, examples: Batches) -> DatasetBatches:
        """Return the features of the "train" or "test" examples under the weights that are loaded."""
        layers = checksums(self._pretrained())
        key = name, examples.examples  # A baseline's client also has the examples of all sites.
        kept = self.context.kept_features.get(key)
        if kept is None or kept.layers != layers:
            batches = DatasetBatches(Columns(name, self._computed(_without_augmentation(examples.dataset))))
            kept = self.context.kept_features[key] = _Features(layers, batches)
        return kept.batches

    @torch.no_grad()
    def _computed(self, dataset: Any) -> dict[str, Tensor]:
        """Pass all examples through the network, and return their `features` and `labels`."""
        self._set_mode(training=False)
        labels: list[Tensor] = []
        folder = str(self.context.state_dir) if self.context.state_dir else None
        with tempfile.SpooledTemporaryFile(_MEMORY_BYTES, dir=folder) as file:
            for inputs, targets in DatasetBatches(dataset, self._collate).for_evaluation(lambda: _NETWORK_BATCH):
                self.context.report(len(labels) * _NETWORK_BATCH / len(dataset))
                inputs = moved(inputs, self._device)
                found = self.model.features(**inputs) if isinstance(inputs, Mapping) else self.model.features(inputs)
                file.write(found.float().cpu().numpy().tobytes())
                labels.append(targets)
            is_in_memory = file.tell() <= _MEMORY_BYTES
            file.seek(0)
            values = np.frombuffer(bytearray(file.read()), np.float32) if is_in_memory else np.memmap(file, np.float32)
        return {"features": torch.from_numpy(values).view(len(dataset), -1), "labels": torch.cat(labels)}


def _without_augmentation(dataset: Any) -> Any:
    if isinstance(dataset, ConcatDataset):
        return ConcatDataset(list(map(_without_augmentation, dataset.datasets)))
    return dataset.without_augmentation() if hasattr(dataset, "without_augmentation") else dataset
