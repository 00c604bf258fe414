"""The warning about steps that 16-bit weights round away, on models that PyTorch trains."""

import pytest
import torch
from torch import nn

from metisfl_learner import TrainingTask
from metisfl_learner.adapters.torch import TorchLearner
from tests.conformance.rounds import context


@pytest.mark.parametrize(
    ("dtype", "learning_rate", "round_number", "expected"),
    [
        (torch.bfloat16, 3e-5, 1, ["StepsRounded"]),
        (torch.bfloat16, 1e-3, 1, []),
        (torch.float32, 3e-5, 1, []),
        pytest.param(torch.bfloat16, 3e-5, 9, [], id="the end of a schedule"),
    ],
)
def test_rounding_is_reported_and_unused_embeddings_are_not(dtype, learning_rate, round_number, expected):
    torch.manual_seed(0)
    model = nn.Sequential(nn.Embedding(5000, 64), nn.LayerNorm(64), nn.Linear(64, 16))
    nn.init.normal_(model[0].weight, std=0.02)
    tokens = torch.arange(64)
    data = (tokens, tokens % 16)
    learner = TorchLearner(context(), model.to(dtype), data, optimizer=torch.optim.AdamW, keep_bfloat16=True)
    task = TrainingTask(round=round_number, epochs=1, batch_size=16, learning_rate=learning_rate, seed=0)
    learner.train(learner.initial_weights(), task)
    assert list(learner.context.warnings.messages) == expected
