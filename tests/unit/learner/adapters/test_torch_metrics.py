"""Losses and metrics of TorchLearner, against scikit-learn and formulas."""

import math
from collections.abc import Callable
from typing import Any

import numpy as np
import pytest
import torch
from sklearn.metrics import roc_auc_score
from torch import nn

from metisfl_learner import LearnerContext
from metisfl_learner.adapters.torch import TorchLearner
from tests.support.torch_samples import INPUTS, LABELS, network

Context = Callable[..., LearnerContext]
VALUES = INPUTS @ torch.tensor([1.0, -2.0, 3.0, 0.0])
mse = nn.functional.mse_loss


def regression(context: LearnerContext, targets: Any, loss: Any) -> TorchLearner:
    torch.manual_seed(5)
    return TorchLearner(context, nn.Linear(4, 1), (INPUTS, targets), (INPUTS, targets), loss=loss)


@pytest.mark.parametrize("loss", [mse, nn.SmoothL1Loss(), lambda out, y: ((out - y) ** 2).mean()])
def test_targets_that_the_loss_would_broadcast_are_refused(make_context: Context, loss: Any) -> None:
    learner = regression(make_context(), VALUES, loss)
    with pytest.raises(ValueError, match=r"targets of shape \(2,\) do not fit outputs of shape \(2, 1\)"):
        learner.check_one_batch()
    with pytest.raises(ValueError, match=r"targets of shape \(23,\) do not fit outputs of shape \(23, 1\)"):
        learner.evaluate(learner.initial_weights())


def test_targets_with_more_columns_than_the_outputs_are_refused(make_context: Context) -> None:
    learner = regression(make_context(), INPUTS[:, :3], mse)
    with pytest.raises(ValueError, match=r"targets of shape \(2, 3\) do not fit outputs of shape \(2, 1\)"):
        learner.check_one_batch()


def test_losses_that_compare_examples_with_each_other_are_right(make_context: Context) -> None:
    def ranking(outputs: Any, targets: Any) -> Any:
        scores = outputs.squeeze(1)
        wrong = (scores[:, None] - scores) * (targets[:, None] - targets).sign()
        return nn.functional.softplus(-wrong).mean()

    learner = regression(make_context(), VALUES, ranking)
    learner.check_one_batch()
    weights = learner.initial_weights()
    scores = INPUTS.double().numpy() @ weights["weight"][0]
    examples = list(zip(scores, VALUES.tolist(), strict=True))
    pairs = [math.log1p(math.exp((b - a) * np.sign(y - z))) for a, y in examples for b, z in examples]
    assert learner.evaluate(weights).metrics == {"loss": pytest.approx(np.mean(pairs), rel=1e-5)}


@pytest.mark.parametrize(
    ("targets", "loss"),
    [
        (VALUES.unsqueeze(1), mse),
        (VALUES, lambda out, y: mse(out.squeeze(1), y)),
        (VALUES, lambda out, y: mse(out, y.unsqueeze(1))),
        (VALUES, lambda out, y: mse(out.view(-1), y)),
    ],
)
def test_losses_that_fit_outputs_to_targets_are_right(make_context: Context, targets: Any, loss: Any) -> None:
    learner = regression(make_context(), targets, loss)
    learner.check_one_batch()
    weights = learner.initial_weights()
    expected = (INPUTS.numpy() @ weights["weight"][0] + weights["bias"] - VALUES.numpy()) ** 2
    assert learner.evaluate(weights).metrics == {"loss": pytest.approx(expected.mean(), rel=1e-5)}


def test_metrics_see_all_held_out_examples_at_once(make_context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("metisfl_learner.adapters.evaluation_size.EVALUATION_BATCH", 7)

    def auc(outputs: Any, labels: Any) -> float:
        return roc_auc_score(labels == 0, outputs[:, 0])

    model = network().to(torch.bfloat16)
    data = (INPUTS.to(torch.bfloat16), LABELS)
    learner = TorchLearner(make_context(), model, data, data, metrics={"auc": auc}, keep_bfloat16=True)
    with torch.no_grad():
        scores = model(data[0])[:, 0].float()
    found = learner.evaluate(learner.initial_weights()).metrics
    assert set(found) == {"loss", "accuracy", "auc"}
    assert found["auc"] == pytest.approx(roc_auc_score(LABELS == 0, scores))


def test_metrics_get_outputs_as_the_model_has_them(make_context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("metisfl_learner.adapters.evaluation_size.EVALUATION_BATCH", 7)

    class Segmentation(nn.Linear):
        """Returns a dictionary, as torchvision's models do."""

        def forward(self, x: Any) -> Any:
            out = super().forward(x)
            return {"out": out, "pair": (out * 2, out.bfloat16())}

    def difference(outputs: Any, labels: Any) -> float:
        assert len(outputs["out"]) == len(labels) == 23
        return float((outputs["pair"][0] + outputs["pair"][1] - 3 * outputs["out"]).abs().max())

    learner = TorchLearner(
        make_context(),
        Segmentation(4, 3),
        (INPUTS, LABELS),
        (INPUTS, LABELS),
        loss=lambda outputs, labels: nn.functional.cross_entropy(outputs["out"], labels),
        metrics={"difference": difference},
    )
    assert learner.evaluate(learner.initial_weights()).metrics["difference"] == pytest.approx(0, abs=0.05)


def test_a_metric_that_is_not_defined_for_the_examples_is_nan(
    make_context: Context, caplog: pytest.LogCaptureFixture
) -> None:
    def undefined(outputs: Any, labels: Any) -> float:
        raise ValueError("Only one class present in y_true")

    learner = TorchLearner(make_context(), network(), (INPUTS, LABELS), (INPUTS, LABELS), metrics={"auc": undefined})
    assert np.isnan(learner.evaluate(learner.initial_weights()).metrics["auc"])
    assert "metric 'auc' is left out: Only one class present" in caplog.text


def test_metrics_of_ones_own_are_not_tried_with_a_few_examples(make_context: Context) -> None:
    class WithAuc(TorchLearner):
        def measure(self, outputs: Any, targets: Any) -> Any:
            if len(set(targets.tolist())) < 3:
                raise ValueError("Number of classes in y_true not equal to the number of columns in y_score")
            return {**super().measure(outputs, targets), "auc": roc_auc_score(targets == 0, outputs[:, 0])}

    learner = WithAuc(make_context(), network(), (INPUTS, LABELS), (INPUTS, LABELS))
    learner.check_one_batch()
    assert set(learner.evaluate(learner.initial_weights()).metrics) == {"loss", "accuracy", "auc"}


def test_metrics_of_ones_own_may_calculate_with_the_usual_ones(make_context: Context) -> None:
    class WithPerplexity(TorchLearner):
        def measure(self, outputs: Any, targets: Any) -> Any:
            metrics = super().measure(outputs, targets)
            return {"perplexity": round(math.exp(metrics["loss"]), 3), "error": np.subtract(1, metrics["accuracy"])}

    learner = WithPerplexity(make_context(), network(), (INPUTS, LABELS), (INPUTS, LABELS))
    plain = TorchLearner(make_context(), network(), (INPUTS, LABELS), (INPUTS, LABELS))
    found, usual = (each.evaluate(plain.initial_weights()).metrics for each in (learner, plain))
    assert found["perplexity"] == pytest.approx(math.exp(usual["loss"]), abs=1e-3)
    assert found["error"] == pytest.approx(1 - usual["accuracy"])


def test_metrics_that_add_up_are_reset(make_context: Context) -> None:
    class Seen:
        """Like those of torchmetrics."""

        total = 0

        def __call__(self, outputs: Any, labels: Any) -> int:
            self.total += len(labels)
            return self.total

        def reset(self) -> None:
            self.total = 0

    learner = TorchLearner(make_context(), network(), (INPUTS, LABELS), (INPUTS, LABELS), metrics={"seen": Seen()})
    assert [learner.evaluate(learner.initial_weights()).metrics["seen"] for _ in range(2)] == [23, 23]


def test_means_over_bfloat16_losses_are_exact(make_context: Context) -> None:
    """Adding them up in bfloat16 would lose most of the later ones."""
    inputs, labels = INPUTS.repeat(300, 1).to(torch.bfloat16), LABELS.repeat(300)
    learner = TorchLearner(
        make_context(), network().to(torch.bfloat16), (inputs, labels), (inputs, labels), keep_bfloat16=True
    )
    one = TorchLearner(
        make_context(),
        network().to(torch.bfloat16),
        (inputs[:23], labels[:23]),
        (inputs[:23], labels[:23]),
        keep_bfloat16=True,
    )
    weights = learner.initial_weights()
    assert learner.evaluate(weights).metrics["loss"] == pytest.approx(one.evaluate(weights).metrics["loss"], rel=0.01)
