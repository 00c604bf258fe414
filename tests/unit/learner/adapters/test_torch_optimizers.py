"""One learner that trains round after round does what one long training does."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import nn

from metisfl import logs
from metisfl_learner import LearnerContext, PartitionPlace
from metisfl_learner.adapters.torch import TorchLearner
from tests.support.torch_samples import INPUTS, LABELS, arrays, assert_equal, network, task

Context = Callable[..., LearnerContext]
DATA = (INPUTS, LABELS)
ROUNDS = (1, 2, 3)


def adam(parameters: Any, learning_rate: float) -> torch.optim.Optimizer:
    return torch.optim.Adam(parameters, lr=learning_rate)


def halve(optimizer: Any) -> Any:
    return torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.5)


def central(optimizer: torch.optim.Optimizer, model: nn.Module, scheduler: Any = None) -> dict[str, Any]:
    """Three rounds of two epochs as one training."""
    for number in ROUNDS:
        for index, batch in enumerate(task(seed=number).batches(len(INPUTS)), start=1):
            optimizer.zero_grad()
            nn.functional.cross_entropy(model(INPUTS[batch]), LABELS[batch]).backward()
            optimizer.step()
            if scheduler and index % 5 == 0:
                scheduler.step()
    return arrays(model)


def rounds(make: Callable[[], TorchLearner], **changes: Any) -> Any:
    """Three rounds, each by a learner that `make` returns."""
    weights = arrays(network())
    for number in ROUNDS:
        weights = make().train(weights, task(round=number, seed=number, **changes)).weights  # type: ignore[assignment]
    return weights


@pytest.fixture
def context(tmp_path: Path) -> LearnerContext:
    return LearnerContext(
        "silo-0", "test", {}, PartitionPlace(0, 1), tmp_path, logs.logger("test"), False, "uid", fixed_seeds=True
    )


@pytest.mark.parametrize("restarts", [False, True], ids=["one process", "a restart before each round"])
def test_adam_continues_from_round_to_round(context: LearnerContext, restarts: bool) -> None:
    def make() -> TorchLearner:
        return TorchLearner(context, network(), DATA, DATA, optimizer=adam, keep_optimizer=True)

    kept = make()
    model = network()
    expected = central(adam(model.parameters(), 0.1), model)
    assert_equal(rounds(make if restarts else lambda: kept), expected)


def test_without_a_state_directory_the_optimiser_continues_in_memory(make_context: Context) -> None:
    learner = TorchLearner(make_context(), network(), DATA, DATA, optimizer=adam, keep_optimizer=True)
    model = network()
    assert_equal(rounds(lambda: learner), central(adam(model.parameters(), 0.1), model))


def test_each_task_begins_with_a_new_optimiser_by_default(make_context: Context) -> None:
    learner = TorchLearner(make_context(), network(), DATA, DATA, optimizer=adam)
    start = learner.initial_weights()
    assert_equal(learner.train(start, task()).weights, learner.train(start, task()).weights)


def test_the_tasks_learning_rate_counts_and_not_the_kept_one(context: LearnerContext) -> None:
    learner = TorchLearner(context, network(), DATA, DATA, optimizer=adam, keep_optimizer=True)
    trained = learner.train(learner.initial_weights(), task()).weights
    assert_equal(learner.train(trained, task(learning_rate=0.0)).weights, trained)


def test_the_state_of_a_training_that_diverged_is_not_kept(context: LearnerContext) -> None:
    loss = nn.functional.cross_entropy
    factor = 1.0

    def sometimes_nan(outputs: Any, labels: Any) -> Any:
        return loss(outputs, labels) * factor

    learner = TorchLearner(context, network(), DATA, DATA, sometimes_nan, adam, keep_optimizer=True)
    start = learner.initial_weights()
    factor = float("nan")
    assert np.isnan(learner.train(start, task()).weights["0.weight"]).all()
    factor = 1.0
    assert np.isfinite(learner.train(start, task()).weights["0.weight"]).all()


def test_a_state_from_a_gpu_continues_without_one(context: LearnerContext, monkeypatch: pytest.MonkeyPatch) -> None:
    def train() -> Any:
        learner = TorchLearner(context, network(), DATA, DATA, optimizer=adam, keep_optimizer=True)
        return learner.train(learner.initial_weights(), task()).weights

    with monkeypatch.context() as gpu:
        gpu.setattr(torch.serialization, "location_tag", lambda storage: "cuda:0")
        first = train()
    assert not np.allclose(train()["0.weight"], first["0.weight"]), "with Adam's moments the same task leads elsewhere"


@pytest.mark.parametrize("other", ["optimiser", "federation"])
def test_the_state_of_another_optimiser_or_federation_is_not_used(
    context: LearnerContext, tmp_path: Path, other: str
) -> None:
    before = TorchLearner(context, network(), DATA, DATA, optimizer=adam, keep_optimizer=True)
    before.train(before.initial_weights(), task())
    if other == "federation":
        context = LearnerContext("silo-0", "test", {}, PartitionPlace(0, 1), tmp_path, context.logger, False, "other")
    rmsprop = adam if other == "federation" else lambda p, lr: torch.optim.RMSprop(p, lr=lr, momentum=0.9)
    kept = TorchLearner(context, network(), DATA, DATA, optimizer=rmsprop, keep_optimizer=True)
    fresh = TorchLearner(context, network(), DATA, DATA, optimizer=rmsprop)
    start = fresh.initial_weights()
    assert_equal(kept.train(start, task()).weights, fresh.train(start, task()).weights)


def test_a_schedule_runs_over_the_epochs_of_all_rounds(make_context: Context) -> None:
    def make() -> TorchLearner:
        return TorchLearner(make_context(), network(), DATA, DATA, scheduler=halve)

    model = network()
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    assert_equal(rounds(make), central(optimizer, model, halve(optimizer)))


def test_a_schedule_with_a_kept_optimiser_is_one_long_training(context: LearnerContext) -> None:
    def make() -> TorchLearner:
        return TorchLearner(context, network(), DATA, DATA, optimizer=adam, scheduler=halve, keep_optimizer=True)

    model = network()
    optimizer = adam(model.parameters(), 0.1)
    assert_equal(rounds(make), central(optimizer, model, halve(optimizer)))


def test_a_schedule_has_one_step_a_round_where_tasks_have_steps(make_context: Context) -> None:
    learner = TorchLearner(make_context(), network(), DATA, DATA, scheduler=halve)
    plain = TorchLearner(make_context(), network(), DATA, DATA)
    start = learner.initial_weights()
    found = learner.train(start, task(steps=12, round=4)).weights
    assert_equal(found, plain.train(start, task(steps=12, learning_rate=0.1 / 8)).weights)


@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float16])
def test_mixed_precision_trains_nearly_the_same_model_in_float32(make_context: Context, dtype: torch.dtype) -> None:
    seen = set()

    def loss(outputs: Any, labels: Any) -> Any:
        seen.add(outputs.dtype)
        return nn.functional.cross_entropy(outputs, labels)

    mixed = TorchLearner(make_context(), network(), DATA, DATA, loss, mixed_precision=dtype)
    plain = TorchLearner(make_context(), network(), DATA, DATA)
    start = plain.initial_weights()
    asked = task(proximal_mu=0.5, epochs=5)
    expected = plain.train(start, asked)
    found = mixed.train(start, asked)
    assert seen == {dtype}
    for name, array in found.weights.items():
        assert array.dtype == np.float32
        change = np.abs(expected.weights[name] - start[name]).max()
        assert np.abs(array - expected.weights[name]).max() < 0.05 * change, name
    assert found.metrics["train_loss"] == pytest.approx(expected.metrics["train_loss"], rel=0.01)
    assert mixed.evaluate(start).metrics["loss"] == pytest.approx(plain.evaluate(start).metrics["loss"], rel=0.01)


def test_a_loss_scale_below_one_continues(make_context) -> None:
    def large(outputs, targets):
        return 1e7 * nn.functional.cross_entropy(outputs, targets)

    learner = TorchLearner(make_context(), network(), (INPUTS, LABELS), None, large, mixed_precision=torch.float16)
    weights = start = learner.initial_weights()
    for number in range(1, 16):
        weights = learner.train(weights, task(round=number, steps=2, learning_rate=1e-8)).weights
    assert not np.allclose(weights["2.bias"], start["2.bias"])


def test_the_loss_scale_survives_a_task_whose_loss_is_nan(make_context) -> None:
    learner = TorchLearner(make_context(), network(), (INPUTS, LABELS), None, mixed_precision=torch.float16)
    start = learner.initial_weights()
    learner.train({name: array * np.nan for name, array in start.items()}, task(steps=38))
    assert not np.allclose(learner.train(start, task(round=2)).weights["2.bias"], start["2.bias"])


@pytest.mark.parametrize("zero", [int, np.float64, lambda: torch.zeros(())], ids=["int", "numpy", "tensor"])
def test_a_kept_optimiser_keeps_what_it_counts_in_its_groups_but_not_its_settings(context, zero):
    steps = []

    class Counting(torch.optim.SGD):
        """Counts its steps as schedule-free optimisers and Prodigy do."""

        def __init__(self, parameters, lr, warmup):
            super().__init__(parameters, lr, momentum=0.9)
            self.param_groups[0].update(k=zero(), warmup=warmup)

        def step(self, closure=None):
            group = self.param_groups[0]
            group["k"] += 1
            steps.append((int(group["k"]), group["warmup"]))
            return super().step(closure)

    seen = []
    for warmup in (10, 20, 30):
        optimizer = partial(Counting, warmup=warmup)
        learner = TorchLearner(context, network(), DATA, DATA, optimizer=optimizer, keep_optimizer=True)
        steps.clear()
        learner.train(learner.initial_weights(), task(batch_size=len(INPUTS)))
        seen += steps
    assert seen == [(1, 10), (2, 10), (3, 20), (4, 20), (5, 30), (6, 30)]
