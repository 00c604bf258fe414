"""PretrainedLearner computes features once, trains only the head on them, and then fine-tunes."""

import mmap
import os
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn.functional import cross_entropy

from metisfl_learner.adapters.torch import PretrainedLearner, heads
from metisfl_learner.adapters.torch.gradient_step import NoisyGradient
from metisfl_learner.image_sets import ImageFiles
from metisfl_learner.private_training import PrivateTraining
from tests.support.heads import OnlyHead, learner_on
from tests.support.seeded_runs import context_with
from tests.support.torch_samples import INPUTS, LABELS, task

STEP = task(gradient_step=True)


class Network(OnlyHead):
    def __init__(self):
        super().__init__(6, 3)
        torch.manual_seed(0)
        self.layers = nn.Sequential(nn.Linear(4, 6), nn.Dropout())
        nn.init.normal_(self.head.weight)
        self.seen = []

    def features(self, x):
        self.seen.extend(x)
        return self.layers(x)


def new_learner(augment=None):
    files = [Path(str(row)) for row in range(len(INPUTS))]
    train = ImageFiles(files, LABELS.tolist(), lambda file: INPUTS[int(file.name)], augment=augment)
    return PretrainedLearner(context_with(1), Network(), train, (-INPUTS[:7], LABELS[:7]))


@pytest.fixture
def without_noise(monkeypatch):
    monkeypatch.setattr(NoisyGradient, "_sampling_error", lambda *_: 0.0)


def test_a_private_step_clips_each_examples_gradient_without_running_the_network_again():
    model = Network()
    model.layers.requires_grad_(False)
    learner = PretrainedLearner(replace(context_with(1), private_training=True), model, (INPUTS, LABELS))
    before = learner.initial_weights()
    for _ in range(2):
        privacy = PrivateTraining(len(INPUTS), sampling_rate=1, steps=1, clip_norm=0.5, noise_multiplier=1e-9)
        after = learner.train(before, task(privacy=privacy, steps=1)).weights
    assert len(model.seen) == len(INPUTS)

    model = Network().eval()
    total = 0
    for x, label in zip(INPUTS, LABELS, strict=True):
        weight, bias = torch.autograd.grad(cross_entropy(model(x[None]), label[None]), list(model.head.parameters()))
        total += weight * min(1, 0.5 / torch.hypot(weight.norm(), bias.norm()))
    np.testing.assert_allclose(before["head.weight"] - after["head.weight"], 0.1 * total / len(INPUTS), atol=1e-6)


@pytest.mark.parametrize("memory", [10**6, 100])
def test_a_step_has_the_heads_gradient_without_augmentation_and_dropout(memory, without_noise, monkeypatch):
    monkeypatch.setattr(heads, "_MEMORY_BYTES", memory)
    learner = new_learner(augment=lambda x: x + 5)
    before = learner.initial_weights()
    after = learner.train(before, STEP).weights

    model = Network().eval()
    cross_entropy(model(INPUTS), LABELS).backward()
    decay = 8 / (2 * len(INPUTS))  # The context has two sites.
    for name, parameter in model.named_parameters():
        expected = parameter.grad + decay * parameter if name.startswith("head") else 0 * parameter
        np.testing.assert_allclose(before[name] - after[name], 0.1 * expected.detach(), atol=1e-6)


def test_features_are_computed_once_and_again_after_fine_tuning():
    learner = new_learner(augment=lambda x: x + 50)
    weights = learner.initial_weights()
    for _ in range(3):
        weights = learner.train(weights, STEP).weights
        learner.evaluate(weights)
    assert len(learner.model.seen) == len(INPUTS) + 7

    learner.model.seen.clear()
    tuned = learner.train(weights, task()).weights
    assert torch.stack(learner.model.seen).min() > 40
    assert not np.array_equal(tuned["layers.0.weight"], weights["layers.0.weight"])

    model = Network().eval()
    model.load_state_dict({name: torch.tensor(array) for name, array in tuned.items()})
    expected = cross_entropy(model(-INPUTS[:7]), LABELS[:7]).item()
    assert learner.evaluate(tuned).metrics["loss"] == pytest.approx(expected)


def test_features_are_computed_again_for_other_frozen_layers_and_other_examples():
    model = Network()
    model.layers.requires_grad_(False)
    learner = PretrainedLearner(context_with(1), model, (INPUTS, LABELS), (INPUTS[:7], LABELS[:7]))
    weights = learner.initial_weights()
    learner.evaluate(weights)

    def check(x):
        expected = cross_entropy(model.eval()(x), LABELS[:7]).item()
        assert learner.evaluate(weights).metrics["loss"] == pytest.approx(expected)

    learner.load_frozen_weights({name: 2 * array for name, array in learner.frozen_weights().items()})
    check(INPUTS[:7])
    learner.set_examples((INPUTS, LABELS), (-INPUTS[:7], LABELS[:7]))
    check(-INPUTS[:7])


def test_features_beyond_the_memory_are_in_a_private_file_without_a_name(monkeypatch):
    files = []

    def mapped(descriptor, *arguments, original=mmap.mmap, **options):
        files.append(os.fstat(descriptor))
        return original(descriptor, *arguments, **options)

    monkeypatch.setattr(heads, "_MEMORY_BYTES", 100)
    monkeypatch.setattr(mmap, "mmap", mapped)
    learner = new_learner()
    learner.train(learner.initial_weights(), STEP)
    assert [(file.st_size, file.st_nlink, file.st_mode & 0o077) for file in files] == [(len(INPUTS) * 6 * 4, 0, 0)]


def test_a_site_leaves_the_head_alone_if_it_classifies_its_only_class_well():
    """With Adam's usual eps, this site would take a full step against the class that only other sites have."""
    pair = np.full((16, 8), 0.04, np.float32), np.zeros(16, np.int64)
    learner = learner_on([[pair, pair]], 2)(context_with(1))
    weights = {"head.weight": np.zeros((2, 8), np.float32), "head.bias": np.log(np.float32([0.99, 0.01]))}
    trained = learner.train(weights, task(epochs=1, batch_size=16, learning_rate=1.0)).weights
    assert 0 < np.abs(trained["head.weight"]).max() < 0.1


def recovered_examples():
    """Attack a site of 30 examples, whose first is the only one of its class, and the only one that is misjudged."""
    labels = np.minimum(np.arange(30), 1)
    x = np.float32(np.random.default_rng(0).normal(size=(30, 384)))
    learner = learner_on([[(x, labels)] * 2], 2)(context_with(1))
    weights = {"head.weight": np.zeros((2, 384), np.float32), "head.bias": np.float32([-10, 10])}
    updated = learner.train(weights, STEP).weights
    # The attacker knows the weight decay.
    weight, bias = (updated[name] - (1 - 0.1 * 8 / 60) * array for name, array in weights.items())
    return int((np.abs(weight[0] / bias[0] - x).max(axis=1) < 0.01).sum())


def test_one_division_recovers_no_features():
    assert recovered_examples() == 0


def test_it_recovers_features_without_the_noise(without_noise):
    assert recovered_examples() == 1
