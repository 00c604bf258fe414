"""The default loss, the accuracy and the weights of batches, against one computation over all examples."""

import pytest
import torch
from torch import nn
from torch.nn import functional
from torch.utils.data import DataLoader

from metisfl_learner.adapters.torch import TorchLearner
from tests.support.torch_samples import INPUTS, LABELS, assert_equal, network, task

SCORES = INPUTS[:, :3]
BINARY = (INPUTS[:, 1:] > -0.5).float()
CORRECT = SCORES.argmax(1) == LABELS
LABELLED = torch.arange(23) % 7 > 3
ONE_HOT = functional.one_hot(LABELS).float()


def measured(context, scores, targets, loss=None, kind=TorchLearner):
    data = (scores, targets)
    return kind(context, nn.Identity(), data, data, loss, micro_batch_size=3).evaluate({}).metrics


@pytest.mark.parametrize(
    ("scores", "targets"),
    [
        (SCORES[:, :1], BINARY[:, :1]),
        (SCORES[:, 0], BINARY[:, 0]),
        (SCORES[:, :1], 0 * LABELS),
        (SCORES, BINARY),
        (SCORES, SCORES),
    ],
    ids=["one output", "squeezed output", "one output with labels", "multi-label", "regression"],
)
def test_the_default_loss_refuses_targets_that_are_not_classes(make_context, scores, targets):
    with pytest.raises(ValueError, match=r"cross-entropy.* Pass loss=torch.nn.BCEWithLogitsLoss"):
        measured(make_context(), scores, targets)


CASES = {
    "ignored": (SCORES, LABELS.where(LABELLED, -100), None, CORRECT[LABELLED]),
    "ignore_index": (SCORES, LABELS, lambda x, y: functional.cross_entropy(x, y, ignore_index=0), CORRECT[LABELS > 0]),
    "class weights": (SCORES, LABELS, nn.CrossEntropyLoss(torch.tensor([1.0, 9, 3])), CORRECT),
    "hinge": (SCORES, LABELS, nn.MultiMarginLoss(), CORRECT),
    "one-hot": (SCORES, ONE_HOT, None, CORRECT),
    "soft targets": (SCORES, SCORES.softmax(1), None, None),
    "pixels": (SCORES[..., None].expand(-1, -1, 2), LABELS[:, None].expand(-1, 2), None, CORRECT),
    "binary with integer labels": (
        SCORES[:, :1],
        BINARY[:, 0].long(),
        lambda x, y: functional.binary_cross_entropy_with_logits(x[:, 0], y.float()),
        (SCORES[:, 0] > 0) == BINARY[:, 0],
    ),
    "probabilities": (SCORES.sigmoid(), BINARY, nn.BCELoss(), (SCORES > 0) == BINARY),
    "grey values": (SCORES, SCORES.sigmoid(), nn.BCEWithLogitsLoss(), None),
    "regression of counts": (SCORES[:, :1], LABELS, lambda x, y: (x[:, 0] - y).square().mean(), None),
}


class WithOwnMeasure(TorchLearner):
    def measure(self, outputs, targets):
        return dict(super().measure(outputs, targets))


@pytest.mark.parametrize("kind", [TorchLearner, WithOwnMeasure])
@pytest.mark.parametrize("case", CASES)
def test_the_loss_is_that_of_all_examples_and_the_accuracy_is_right_or_absent(make_context, case, kind):
    scores, targets, loss, correct = CASES[case]
    expected = {"loss": (loss or functional.cross_entropy)(scores, targets).item()}
    if correct is not None:
        expected["accuracy"] = correct.float().mean().item()
    assert measured(make_context(), scores, targets, loss, kind) == pytest.approx(expected, rel=1e-5)


def test_batches_of_tokens_may_differ_in_length_and_have_as_many_tokens_as_classes(make_context):
    batches = [(SCORES[None, part], LABELS[None, part]) for part in (slice(20), slice(20, 23))]
    loader = DataLoader(batches, batch_size=None)
    metrics = {"own": lambda out, y: (out.argmax(-1) == y)[y != -100].float().mean().item()}
    found = TorchLearner(make_context(), nn.Identity(), loader, loader, metrics=metrics).evaluate({}).metrics
    loss, accuracy = functional.cross_entropy(SCORES, LABELS).item(), CORRECT.float().mean().item()
    assert found == pytest.approx({"loss": loss, "accuracy": accuracy, "own": accuracy})


def test_an_ambiguous_class_axis_is_reported(make_context):
    measured(context := make_context(), SCORES[None, :3], LABELS[None, :3])
    assert "AmbiguousClassAxis" in context.warnings.messages


@pytest.mark.parametrize("case", ["ignored", "ignore_index", "class weights", "hinge"])
def test_micro_batches_do_not_change_the_steps(make_context, case):
    _, targets, loss, _ = CASES[case]
    whole, divided = (
        TorchLearner(make_context(), network(), (INPUTS, targets), None, loss, micro_batch_size=size)
        for size in (None, 2)
    )
    expected, found = (each.train(each.initial_weights(), task(batch_size=9)) for each in (whole, divided))
    assert_equal(found.weights, expected.weights)
    assert found.metrics == pytest.approx(expected.metrics)
