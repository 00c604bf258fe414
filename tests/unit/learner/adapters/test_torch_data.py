"""The forms in which people have their data, each against a loop written out by hand."""

import collections
from collections.abc import Callable, Iterator
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest
import torch
from torch import nn
from torch.utils.data import BatchSampler, DataLoader, Dataset, IterableDataset, SubsetRandomSampler, TensorDataset

from metisfl_learner import LearnerContext, TaskCancelled, TrainingTask
from metisfl_learner.adapters.torch import TorchLearner
from tests.support.torch_samples import INPUTS, LABELS, arrays, assert_equal, network, task

Context = Callable[..., LearnerContext]


def by_hand(batches: Any, model: nn.Module | None = None) -> dict[str, Any]:
    """Plain SGD on (inputs, labels)."""
    model = model or network()
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    for inputs, labels in batches:
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(inputs), labels).backward()
        optimizer.step()
    return arrays(model)


def in_the_tasks_order(asked: TrainingTask) -> Iterator[Any]:
    return ((INPUTS[batch], LABELS[batch]) for batch in asked.batches(len(INPUTS)))


class Rows(Dataset[Any]):
    """A map-style data set whose items `form` makes from an input and a label."""

    def __init__(self, form: Callable[[Any, Any], Any]) -> None:
        self.form = form

    def __len__(self) -> int:
        return len(INPUTS)

    def __getitem__(self, index: int) -> Any:
        return self.form(INPUTS[index], LABELS[index])


class Halves(nn.Module):
    """The same network for inputs that come in two parts."""

    def __init__(self) -> None:
        super().__init__()
        self.network = network()

    def forward(self, left: Any, right: Any) -> Any:
        return self.network(torch.cat([left, right], dim=1))


class WithLoss(Halves):
    """Returns an object with logits and its own loss, as the models of Hugging Face do. The loss is twice the usual."""

    def forward(self, left: Any, right: Any, labels: Any = None, **more: Any) -> Any:
        logits = super().forward(left, right)
        loss = None if labels is None else 2 * nn.functional.cross_entropy(logits, labels)
        return SimpleNamespace(loss=loss, logits=logits)


FORMS: dict[str, tuple[type[nn.Module] | None, Any]] = {
    "dictionary": (None, Rows(lambda x, y: {"pixel_values": x, "labels": y})),
    "dictionary with text": (None, Rows(lambda x, y: {"id": "row 7", "image": x, "label": y})),
    "dictionary of tensors": (None, {"x": INPUTS, "labels": LABELS}),
    "TensorDataset": (None, TensorDataset(INPUTS, LABELS)),
    "arrays": (None, (INPUTS.numpy(), LABELS.numpy())),
    "three columns": (Halves, (INPUTS[:, :2], INPUTS[:, 2:], LABELS)),
    "nested": (Halves, Rows(lambda x, y: ((x[:2], x[2:]), y))),
    "names and targets": (Halves, Rows(lambda x, y: ({"right": x[2:], "left": x[:2]}, y))),
    "names": (Halves, Rows(lambda x, y: {"right": x[2:], "left": x[:2], "row": 7, "targets": y})),
}


@pytest.mark.parametrize("form", FORMS)
def test_every_form_of_batches_trains_the_same_model(make_context: Context, form: str) -> None:
    model, data = FORMS[form]
    learner = TorchLearner(make_context(), model() if model else network(), data, data)
    learner.check_one_batch()
    result = learner.train(learner.initial_weights(), task())
    found = {name.removeprefix("network."): array for name, array in result.weights.items()}
    assert_equal(found, by_hand(in_the_tasks_order(task())))
    assert (result.examples, result.batches, result.epochs) == (23, 10, 2)
    evaluation = learner.evaluate(result.weights)
    assert evaluation.examples == 23
    assert set(evaluation.metrics) == {"loss", "accuracy"}


def test_the_loss_that_a_model_returns_counts_unless_another_is_given(make_context: Context) -> None:
    data = Rows(lambda x, y: {"left": x[:2], "right": x[2:], "labels": y})
    own = TorchLearner(make_context(), WithLoss(), data, data)
    given = TorchLearner(
        make_context(), WithLoss(), data, data, loss=lambda out, y: nn.functional.cross_entropy(out.logits, y)
    )
    start = own.initial_weights()
    assert own.evaluate(start).metrics["loss"] == pytest.approx(2 * given.evaluate(start).metrics["loss"])
    assert own.evaluate(start).metrics["accuracy"] == given.evaluate(start).metrics["accuracy"]
    doubled = given.train(start, task(learning_rate=0.2)).weights
    assert_equal(own.train(start, task()).weights, doubled)


def test_a_model_may_return_its_loss_in_a_dictionary(make_context: Context) -> None:
    class WithDictionary(WithLoss):
        def forward(self, left: Any, right: Any, labels: Any = None, **more: Any) -> Any:
            return vars(super().forward(left, right, labels))

    data = Rows(lambda x, y: {"left": x[:2], "right": x[2:], "labels": y})
    found, expected = (TorchLearner(make_context(), model(), data, data) for model in (WithDictionary, WithLoss))
    start = expected.initial_weights()
    assert found.evaluate(start) == expected.evaluate(start)
    assert_equal(found.train(start, task()).weights, expected.train(start, task()).weights)


class HuggingFace(Rows):
    """What a `datasets.Dataset` does that matters here: lists of numbers unless it is told a format."""

    def __init__(self, kind: str | None = None) -> None:
        super().__init__(lambda x, y: {"x": x if kind else x.tolist(), "label": y if kind else y.item()})
        self.format = {"type": kind}

    def with_format(self, kind: str) -> HuggingFace:
        return HuggingFace(kind)


def test_a_hugging_face_data_set_needs_no_format(make_context: Context) -> None:
    learner = TorchLearner(make_context(), network(), HuggingFace(), HuggingFace())
    result = learner.train(learner.initial_weights(), task())
    assert_equal(result.weights, by_hand(in_the_tasks_order(task())))


def test_a_dataloader_keeps_its_batches(make_context: Context) -> None:
    def collate(rows: Any) -> Any:
        return torch.stack([x for x, _ in rows]) * 2, torch.stack([y for _, y in rows])

    loader = DataLoader(TensorDataset(INPUTS, LABELS), batch_size=8, collate_fn=collate)
    learner = TorchLearner(make_context(), network(), loader, loader)
    start = learner.initial_weights()
    result = learner.train(start, task(batch_size=8))
    batches = [(2 * INPUTS[i : i + 8], LABELS[i : i + 8]) for i in (0, 8, 16)]
    assert_equal(result.weights, by_hand(batches * 2))
    assert (result.examples, result.batches, result.epochs) == (23, 6, 2)
    assert learner.evaluate(result.weights).examples == 23
    steps = learner.train(start, task(steps=4, batch_size=8))
    assert_equal(steps.weights, by_hand([*batches, batches[0]]))
    assert (steps.batches, steps.epochs) == (4, pytest.approx(4 / 3))


def test_a_dataloaders_random_order_depends_on_the_task(make_context: Context) -> None:
    loader = DataLoader(TensorDataset(INPUTS, LABELS), batch_size=8, shuffle=True)
    learner = TorchLearner(make_context(), network(), loader, loader)
    start = learner.initial_weights()
    first, again, other = (learner.train(start, task(seed=seed, batch_size=8)).weights for seed in (1, 1, 2))
    assert_equal(first, again)
    assert not (first["0.weight"] == other["0.weight"]).all()


ROWS = TensorDataset(INPUTS, LABELS)


@pytest.mark.parametrize(
    ("loader", "examples"),
    [
        (DataLoader(ROWS, batch_size=5), 23),
        (DataLoader(ROWS, batch_size=5, drop_last=True), 23),
        (DataLoader(ROWS, batch_size=5, sampler=SubsetRandomSampler(range(12))), 12),
        (DataLoader(ROWS, batch_sampler=BatchSampler(SubsetRandomSampler(range(12)), 5, drop_last=False)), 12),
        (DataLoader(ROWS, batch_sampler=[[0, 1, 2], [3, 4]]), 5),
        (DataLoader([(INPUTS[:9], LABELS[:9]), (INPUTS[9:], LABELS[9:])], batch_size=None), 23),  # type: ignore[arg-type]
    ],
    ids=["plain", "drop_last", "sampler", "batch_sampler", "list of batches", "batches in the data set"],
)
def test_a_dataloaders_examples_are_counted(make_context: Context, loader: Any, examples: int) -> None:
    assert TorchLearner(make_context(), network(), loader, loader).train_examples == examples


def test_a_task_with_a_dataloader_reports_progress_and_can_be_cancelled(make_context: Context) -> None:
    asked, seen = task(batch_size=8), []

    def collate(rows: Any) -> Any:
        seen.append(asked.progress.fraction)
        if len(seen) == 4:
            asked.progress.cancel()
        return torch.utils.data.default_collate(rows)

    learner = TorchLearner(make_context(), network(), DataLoader(ROWS, batch_size=8, collate_fn=collate), ROWS)
    with pytest.raises(TaskCancelled):
        learner.train(learner.initial_weights(), asked)
    assert seen == pytest.approx([0, 0, 1 / 6, 2 / 6])


class Stream(IterableDataset[Any]):
    """A data set without a length."""

    def __iter__(self) -> Iterator[Any]:
        return iter(ROWS)


class Endless(torch.utils.data.Sampler[int]):
    """A sampler without a length."""

    def __iter__(self) -> Iterator[int]:
        return iter(range(23))


@pytest.mark.parametrize(
    ("data", "error", "message"),
    [
        (Stream(), TypeError, "the train data set has no length; a map-style data set is needed"),
        (DataLoader(Stream()), TypeError, "the data set of the train DataLoader has no length"),
        (DataLoader(ROWS, sampler=Endless()), TypeError, "sampler of the train DataLoader, Endless, has no length"),
        (DataLoader(ROWS, 32, drop_last=True), ValueError, "23 examples are less than its batch size of 32"),
        ({"train": ROWS, "test": ROWS}, TypeError, "data are several data sets, train, test: pass one of them"),
        ((INPUTS, LABELS[:5]), ValueError, "the train tensors must have one length; they have 23, 5"),
        ((INPUTS[:0], LABELS[:0]), ValueError, "no training examples"),
    ],
)
def test_unusable_data_are_refused(make_context: Context, data: Any, error: Any, message: str) -> None:
    with pytest.raises(error, match=message):
        TorchLearner(make_context(), network(), data, (INPUTS, LABELS))


@pytest.mark.parametrize(
    ("data", "message"),
    [
        ((INPUTS,), "a batch is a tuple of length 1; it must have inputs and targets"),
        (Rows(lambda x, y: x), "a batch is a Tensor; it must have inputs and targets"),
        (Rows(lambda x, y: {"a": x, "b": x, "label": y}), r"the data have a, b, label, and .* takes input: give the"),
        ({"x": INPUTS}, "the data have no targets; in a dictionary, their name is labels"),
    ],
)
def test_batches_of_an_unknown_form_are_named_before_the_first_task(
    make_context: Context, data: Any, message: str
) -> None:
    learner = TorchLearner(make_context(), network(), data, data)
    with pytest.raises((TypeError, ValueError), match=message):
        learner.check_one_batch()


class Normalised(nn.Module):
    """Counts the batches that BatchNorm saw."""

    def __init__(self) -> None:
        super().__init__()
        torch.manual_seed(5)
        self.norm, self.out = nn.BatchNorm1d(4), nn.Linear(4, 3)
        self.sizes: collections.Counter[int] = collections.Counter()

    def forward(self, x: Any) -> Any:
        self.sizes[len(x)] += 1
        return self.out(self.norm(x))


@pytest.mark.parametrize(("side", "sizes"), [(8, [512, 88]), (256, [63] * 9 + [33])])
def test_large_examples_are_evaluated_in_smaller_batches(make_context: Context, side: int, sizes: list[int]) -> None:
    class Images(Dataset[Any]):
        def __len__(self) -> int:
            return 600

        def __getitem__(self, index: int) -> Any:
            return torch.zeros(()).expand(side, side), 0

    class Classifier(nn.Linear):
        def forward(self, x: Any) -> Any:
            seen.append(len(x))
            return super().forward(x[:, 0, :1])

    seen: list[int] = []
    learner = TorchLearner(make_context(), Classifier(1, 2), Images(), Images())
    assert learner.evaluate(learner.initial_weights()).examples == 600
    assert seen == [2, *sizes], "two examples measure the activations"


def test_held_out_data_may_be_missing(make_context: Context) -> None:
    learner = TorchLearner(make_context(), network(), (INPUTS, LABELS), None)
    learner.check_one_batch()
    assert learner.test_examples == 0
    evaluator = TorchLearner(replace(make_context(), evaluator=True), network(), None, (INPUTS, LABELS))
    evaluator.check_one_batch()
    assert evaluator.evaluate(learner.initial_weights()).examples == 23


class Graphs:
    """A batch of a type of its own, as libraries for graphs have them."""

    def __init__(self, rows: Any) -> None:
        self.x, self.y = torch.utils.data.default_collate(rows)

    def to(self, device: Any, non_blocking: bool) -> Graphs:
        self.x, self.y = (value.to(device, non_blocking=non_blocking) for value in (self.x, self.y))
        return self


def test_batches_may_have_a_type_of_their_own(make_context: Context) -> None:
    class Site(TorchLearner):
        def outputs_and_targets(self, batch: Any) -> Any:
            return self.model(batch.x), batch.y

    loader = DataLoader(ROWS, batch_size=8, collate_fn=Graphs)
    learner, plain = (
        Site(make_context(), network(), loader, loader),
        TorchLearner(make_context(), network(), ROWS, ROWS),
    )
    learner.check_one_batch()
    trained = learner.train(learner.initial_weights(), task(batch_size=8))
    assert_equal(trained.weights, by_hand([(INPUTS[i : i + 8], LABELS[i : i + 8]) for i in (0, 8, 16)] * 2))
    found, expected = (each.evaluate(trained.weights) for each in (learner, plain))
    assert (found.examples, found.metrics) == (23, pytest.approx(expected.metrics, rel=1e-5))


@pytest.mark.parametrize("data", [(INPUTS, LABELS), DataLoader(ROWS, batch_size=11)], ids=["tensors", "DataLoader"])
def test_batch_norm_does_without_a_last_batch_of_one_example(make_context: Context, data: Any) -> None:
    model = Normalised()
    result = (learner := TorchLearner(make_context(), model, data, data)).train(
        learner.initial_weights(), task(batch_size=11)
    )
    assert model.sizes == {11: 4}
    assert (result.examples, result.batches) == (23, 4)
    assert result.weights["norm.num_batches_tracked"] == 4


def test_the_check_before_the_first_task_changes_nothing(make_context: Context) -> None:
    learner = TorchLearner(make_context(), Normalised(), (INPUTS, LABELS), (INPUTS, LABELS))
    before, generator = learner.initial_weights(), torch.get_rng_state()
    learner.check_one_batch()
    assert_equal(learner.initial_weights(), before)
    assert torch.equal(torch.get_rng_state(), generator)


class Remembers(nn.Module):
    """Keeps a tensor of one forward pass for the next, as models with caches do."""

    def __init__(self) -> None:
        super().__init__()
        self.layer, self.scale = nn.Linear(4, 3), None

    def forward(self, x: Any) -> Any:
        if self.scale is None:
            self.scale = x.abs().max()
        return self.layer(x / self.scale)


def test_a_model_that_keeps_tensors_can_train_after_an_evaluation(make_context: Context) -> None:
    learner = TorchLearner(make_context(), Remembers(), (INPUTS, LABELS), (INPUTS, LABELS))
    learner.evaluate(learner.initial_weights())
    learner.train(learner.initial_weights(), task())


def test_batches_of_another_form_have_a_method_to_override(make_context: Context) -> None:
    class Autoencoder(TorchLearner):
        def outputs_and_targets(self, batch: Any) -> Any:
            (inputs,) = batch
            return self.model(inputs), inputs

    model = nn.Linear(4, 4)
    learner = Autoencoder(make_context(), model, (INPUTS,), (INPUTS,), loss=nn.functional.mse_loss)
    learner.check_one_batch()
    before, after = (
        learner.evaluate(weights).metrics["loss"]
        for weights in (learner.initial_weights(), learner.train(learner.initial_weights(), task()).weights)
    )
    assert after < before
