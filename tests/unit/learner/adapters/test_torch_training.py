"""Frozen layers, the order and size of batches, and float16 in TorchLearner."""

from contextlib import nullcontext
from dataclasses import replace

import numpy as np
import pytest
import torch
from torch import nn
from torch.utils.data import DataLoader, Subset, TensorDataset

from metisfl_learner.adapters.torch import TorchLearner, names_without_batch_norm
from tests.conformance.rounds import federate
from tests.support.faults import stops
from tests.support.torch_samples import INPUTS, LABELS, assert_equal, network, task

DATA = (INPUTS, LABELS)


@pytest.mark.parametrize(
    ("prepare", "frozen"),
    [
        (lambda model: model[0][0].eval(), True),
        (lambda model: model[0].requires_grad_(False).eval(), True),
        (lambda model: model.eval()[0].requires_grad_(False), True),
        (lambda model: model.eval(), False),
        (lambda model: model[0].eval(), False),
        (lambda model: model[0].requires_grad_(False), False),
    ],
    ids=["layer", "backbone", "loaded, then frozen", "loaded", "loaded backbone", "only without gradients"],
)
def test_frozen_batch_norm_keeps_its_statistics(prepare, frozen, tmp_path):
    model = nn.Sequential(nn.Sequential(nn.BatchNorm1d(4)), network())
    prepare(model)
    run = federate(lambda context: TorchLearner(context, model, DATA, DATA), tmp_path)
    assert run.final["0.0.num_batches_tracked"] == (0 if frozen else 18)


def pretrained():
    return nn.Sequential(nn.Linear(4, 6), nn.BatchNorm1d(6), nn.ReLU(), nn.Linear(6, 10)).eval()


@pytest.mark.parametrize(
    ("layers", "batches", "said"),
    [
        (lambda: pretrained()[:3], 10, "are trained"),
        (lambda: [nn.Linear(4, 6), *pretrained()[1:3]], 10, "are trained"),
        (lambda: pretrained().requires_grad_(False)[:3], 0, "do not change"),
        (lambda: [nn.Linear(4, 6), nn.BatchNorm1d(6).eval(), nn.Dropout().eval()], 0, "do not change"),
        (lambda: [nn.Linear(4, 6).requires_grad_(False).eval(), nn.BatchNorm1d(6).eval()], 0, "do not change"),
    ],
    ids=["loaded", "loaded, with a new first layer", "loaded and frozen", "with dropout", "beside a frozen layer"],
)
def test_batch_norm_in_a_new_container_is_named_in_the_log(make_context, notes, layers, batches, said):
    learner = TorchLearner(make_context(), nn.Sequential(*layers(), nn.Linear(6, 3)), DATA, None)
    assert learner.train(learner.initial_weights(), task()).weights["1.num_batches_tracked"] == batches
    assert not learner.context.warnings.messages
    (note,) = notes.messages
    assert said in note
    assert ": '1'. " in note


def test_batch_norm_is_found_by_type_and_not_by_name():
    downsample = nn.Sequential(nn.Conv2d(1, 1, 1, bias=False), nn.BatchNorm2d(1))
    model = nn.ModuleDict({"bn1": nn.BatchNorm2d(1), "downsample": downsample, "subnet": nn.Linear(1, 1, bias=False)})
    assert names_without_batch_norm(model) == ["downsample.0.weight", "subnet.weight"]


def test_batch_norm_in_micro_batches_is_reported(make_context):
    learner = TorchLearner(make_context(), nn.BatchNorm1d(4), DATA, None, micro_batch_size=3)
    learner.train(learner.initial_weights(), task())
    assert "BatchNormInMicroBatches" in learner.context.warnings.messages


@pytest.mark.parametrize(
    ("loss", "targets", "is_sum"),
    [
        (nn.MSELoss(reduction="sum"), INPUTS, True),
        (lambda out, y: nn.functional.cross_entropy(out, y, reduction="sum"), LABELS, True),
        (lambda out, y: nn.functional.cross_entropy(out, y, reduction="sum") / len(y), LABELS, False),
        (nn.MSELoss(), INPUTS, False),
    ],
)
def test_a_summed_loss_is_reported(make_context, loss, targets, is_sum):
    learner = TorchLearner(make_context(), nn.Linear(4, 4), (INPUTS, targets), None, loss)
    with stops("LossIsSum") if is_sum else nullcontext():
        learner.check_one_batch()


@pytest.mark.parametrize(
    ("stored", "steps_by_round"), [(True, {1: 2, 4: 5, 5: 3}), (False, dict.fromkeys(range(1, 6), 2))]
)
def test_steps_continue_through_an_ordered_loader_after_restarts(make_context, tmp_path, stored, steps_by_round):
    loaded = []

    class Recorded(TensorDataset):
        def __getitem__(self, index):
            loaded.append(index)
            return super().__getitem__(index)

    for number, steps in steps_by_round.items():
        context = replace(make_context(), state_dir=tmp_path if stored else None)
        learner = TorchLearner(context, network(), DataLoader(Recorded(*DATA), 5), None)
        learner.train(learner.initial_weights(), task(round=number, steps=steps))
    assert loaded == 2 * list(range(23))


@pytest.mark.parametrize(("width", "size"), [(2, 23), (2**18, 5)])
def test_large_activations_are_evaluated_in_batches_of_the_trainings_size(make_context, width, size):
    model, sizes = nn.Sequential(nn.Linear(4, width), nn.Linear(width, 3)), []
    model.register_forward_pre_hook(lambda _, inputs: sizes.append(len(inputs[0])))
    learner = TorchLearner(make_context(), model, DATA, DATA)
    learner.evaluate_before_training(learner.initial_weights(), task(batch_size=5))
    assert max(sizes) == size


def test_examples_that_fit_a_training_batch_are_evaluated_in_one_forward_pass(make_context):
    model, sizes = network(), []
    model.register_forward_pre_hook(lambda _, inputs: sizes.append(len(inputs[0])))
    learner = TorchLearner(make_context(), model, DATA, DATA)
    learner.evaluate_before_training(learner.initial_weights(), task(batch_size=23))
    assert sizes == [23]


def test_a_stored_float16_model_is_converted_only_for_an_optimizer_that_needs_it(make_context):
    def train(model, inputs, optimizer):
        context = replace(make_context(), widens_16_bits=False)
        learner = TorchLearner(context, model, (inputs, LABELS), None, optimizer=optimizer)
        return learner.train(learner.initial_weights(), task()).weights

    expected = train(network().half().float(), INPUTS.half().float(), torch.optim.Adam)
    assert_equal(train(network().half(), INPUTS.half(), torch.optim.Adam), expected)
    assert train(network().half(), INPUTS.half(), torch.optim.SGD)["0.weight"].dtype == np.float16


def test_the_loss_scale_survives_restarts(tmp_path_factory):
    def create(context):
        return TorchLearner(context, network(), (30 * INPUTS, LABELS), DATA, mixed_precision=torch.float16)

    runs = [federate(create, tmp_path_factory.mktemp("run"), restarts=restarts) for restarts in (False, True)]
    assert_equal(runs[0].final, runs[1].final)


def test_class_names_are_compared_unless_layers_are_personal(make_context):
    folder = TensorDataset(*DATA)
    folder.class_to_idx = {"dog": 1, "cat": 0, "fox": 2}
    for data in (folder, Subset(folder, range(9)), DataLoader(Subset(folder, range(9)))):
        assert TorchLearner(make_context(), network(), data, None).input_names == {"classes": ["cat", "dog", "fox"]}
    assert not TorchLearner(make_context(), network(), data, None, send=["0.*"]).input_names

    model = torch.nn.Sequential(network(), torch.nn.BatchNorm1d(3))
    fed_bn = TorchLearner(make_context(), model, data, None, send=["0.*"])
    assert fed_bn.has_personal_weights
    assert fed_bn.input_names == {"classes": ["cat", "dog", "fox"]}


@pytest.mark.parametrize(
    "options",
    [{"max_grad_norm": 0}, {"micro_batch_size": 0}, {"scheduler_interval": "batch", "scheduler": lambda _: None}],
)
def test_invalid_options_are_named(make_context, options):
    with pytest.raises(ValueError, match=f"{next(iter(options))} is .*; it must be"):
        TorchLearner(make_context(), network(), DATA, DATA, **options)
