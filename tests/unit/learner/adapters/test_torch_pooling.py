"""Pooled metrics of TorchLearner, over several batches, against scikit-learn and formulas."""

import pytest
import torch
from sklearn import metrics as oracle
from torch import nn
from torch.nn import functional

from metisfl.metrics.pooled import values_of
from metisfl_learner.adapters.torch import TorchLearner
from tests.support.torch_samples import INPUTS, LABELS

ONE_HOT = functional.one_hot(LABELS).float()


@pytest.fixture
def evaluate(make_context):
    def outputs_and_metrics(width, targets, loss, *names):
        torch.manual_seed(1)
        model, data = nn.Linear(4, width), (INPUTS, targets)
        learner = TorchLearner(make_context(), model, data, data, loss, pooled_metrics=names, micro_batch_size=5)
        learner.check_one_batch()
        return model(INPUTS).detach(), values_of(learner.evaluate(learner.initial_weights()).sums)

    return outputs_and_metrics


@pytest.mark.parametrize("targets", [LABELS, ONE_HOT], ids=["labels", "one-hot"])
def test_classes(evaluate, targets):
    outputs, found = evaluate(3, targets, functional.cross_entropy, "f1")
    assert found == {"f1": pytest.approx(oracle.f1_score(LABELS, outputs.argmax(1), average="macro"))}


def test_the_auc_of_classes_of_two_classes_and_of_labels(evaluate):
    outputs, found = evaluate(3, LABELS, functional.cross_entropy, "auc")
    assert found["auc"] == pytest.approx(oracle.roc_auc_score(LABELS, outputs.softmax(1), multi_class="ovr"), abs=0.02)
    outputs, found = evaluate(2, LABELS % 2, functional.cross_entropy, "auc")
    assert found["auc"] == pytest.approx(oracle.roc_auc_score(LABELS % 2, outputs.softmax(1)[:, 1]), abs=0.02)
    outputs, found = evaluate(3, ONE_HOT, functional.binary_cross_entropy_with_logits, "auc")
    assert found["auc"] == pytest.approx(oracle.roc_auc_score(ONE_HOT, outputs), abs=0.02)


def test_ignored_labels_do_not_count_and_smoothing_does_not_change_the_perplexity(evaluate):
    loss, kept = nn.CrossEntropyLoss(ignore_index=2, label_smoothing=0.3), LABELS != 2
    outputs, found = evaluate(3, LABELS, loss, "recall", "perplexity")
    recall = oracle.recall_score(LABELS[kept], outputs.argmax(1)[kept], average="macro", zero_division=0)
    perplexity = functional.cross_entropy(outputs[kept], LABELS[kept]).exp().item()
    assert found == pytest.approx({"recall": recall, "perplexity": perplexity})


@pytest.mark.parametrize(("width", "average"), [(1, "binary"), (3, "macro")])
def test_decisions(evaluate, width, average):
    outputs, found = evaluate(width, ONE_HOT[:, :width], nn.BCEWithLogitsLoss(), "f1")
    assert found == {"f1": pytest.approx(oracle.f1_score(ONE_HOT[:, :width], outputs > 0, average=average))}


def test_regression(evaluate):
    targets = INPUTS[:, :2]
    outputs, found = evaluate(2, targets, functional.l1_loss, "rmse", "r2")
    expected = {"rmse": oracle.root_mean_squared_error(targets, outputs), "r2": oracle.r2_score(targets, outputs)}
    assert found == pytest.approx(expected, rel=1e-5)


@pytest.mark.parametrize("name", ["f1", "perplexity"])
def test_a_metric_that_does_not_fit_the_model_is_refused_before_the_first_task(evaluate, name):
    with pytest.raises(ValueError, match=f"{name} cannot be computed"):
        evaluate(2, INPUTS[:, :2], functional.mse_loss, name)
