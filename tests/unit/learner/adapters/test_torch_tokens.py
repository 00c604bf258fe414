"""The numbers of tokens by which the controller weights a site's metrics."""

import pytest
import torch
from torch import nn
from torch.nn.functional import cross_entropy

from metisfl_learner.adapters.torch import TorchLearner

WORDS = torch.randint(0, 5, (12, 7), generator=torch.Generator().manual_seed(0))
LABELS = WORDS.where(torch.arange(7) < torch.arange(12)[:, None], -100)
TOKENS = sum(min(7, length) for length in range(12))


def evaluate(context, x=WORDS, y=LABELS, learner_class=TorchLearner, **options):
    learner = learner_class(context, nn.Embedding(5, 5), (x, y), (x, y), micro_batch_size=5, **options)
    return learner.evaluate(learner.initial_weights()), learner.model


def test_the_loss_and_the_tokens_give_the_summed_cross_entropy(make_context):
    evaluation, model = evaluate(make_context())
    total = cross_entropy(model(WORDS).flatten(0, 1), LABELS.flatten(), reduction="sum").item()
    assert evaluation.metric_tokens == {"loss": TOKENS, "accuracy": TOKENS}
    assert evaluation.metrics["loss"] * TOKENS == pytest.approx(total, rel=1e-5)
    assert not evaluation.sums


def test_only_the_tokens_that_a_shifting_loss_predicts_count(make_context):
    evaluation, _ = evaluate(make_context(), loss=lambda out, y: cross_entropy(out[:, :-1].mT, y[:, 1:]))
    assert evaluation.metric_tokens["loss"] == TOKENS - 11


def test_the_number_of_tokens_does_not_reveal_their_classes(make_context):
    weights = torch.tensor([1.0, 1, 1, 1, 1000])
    evaluation, _ = evaluate(make_context(), loss=lambda out, y: cross_entropy(out.mT, y, weights))
    assert evaluation.metric_tokens["loss"] == TOKENS


def test_loss_terms_count_the_tokens_of_a_custom_loss(make_context):
    class Counting(TorchLearner):
        def loss_terms(self, batch):
            return int((batch[1] >= 0).sum())

    def loss(outputs, labels):
        return cross_entropy(outputs.mT, labels, reduction="none").sum() / (labels >= 0).sum()

    assert evaluate(make_context(), learner_class=Counting, loss=loss)[0].metric_tokens == {"loss": TOKENS}
    assert not evaluate(make_context(), loss=loss)[0].metric_tokens


def test_a_classifier_and_a_metric_of_ones_own_have_no_tokens(make_context):
    assert not evaluate(make_context(), WORDS[:, 0], LABELS[:, 0])[0].metric_tokens
    evaluation, _ = evaluate(make_context(), metrics={"accuracy": lambda outputs, labels: 0.5})
    assert evaluation.metric_tokens == {"loss": TOKENS}
