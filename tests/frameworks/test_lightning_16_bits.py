"""A LightningModule in bfloat16 learns from small steps as much as a plain loop in float32."""

import lightning
import numpy as np
import pytest
import torch
from torch import nn

from metisfl_learner.adapters.lightning import LightningLearner
from tests.conformance.rounds import context
from tests.support.torch_samples import INPUTS, LABELS, task

DATA = (INPUTS.bfloat16(), LABELS)


class Module(lightning.LightningModule):
    def __init__(self, *, frozen=False):
        super().__init__()
        torch.manual_seed(0)
        self.layers = nn.Sequential(nn.Linear(4, 8), nn.LayerNorm(8), nn.Linear(8, 3)).bfloat16()
        self.layers[1:].requires_grad_(not frozen)

    def training_step(self, batch, index):
        return nn.functional.cross_entropy(self.layers(batch[0]), batch[1])

    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), 1e-4)


@pytest.mark.parametrize("frozen", [False, True])
def test_small_steps_are_those_of_a_plain_loop(frozen):
    plain = Module(frozen=frozen).float()
    plain.training_step((DATA[0].float(), LABELS), 0).backward()
    plain.configure_optimizers().step()
    expected = plain.layers[0].weight.detach().numpy()

    learner = LightningLearner(context(), Module(frozen=frozen), DATA)
    start = learner.initial_weights()
    trained = learner.train(start, task(epochs=1, batch_size=len(LABELS), learning_rate=1e-4)).weights
    name = "layers.0.weight"
    assert np.linalg.norm(trained[name] - expected) < 0.1 * np.linalg.norm(expected - start[name])
    assert trained["layers.2.weight"].dtype.name == ("bfloat16" if frozen else "float32")


@pytest.mark.parametrize("options", [{"keep_bfloat16": True}, {"precision": "bf16-true"}])
def test_options_keep_bfloat16(options):
    learner = LightningLearner(context(), Module(), DATA, **options)
    assert {array.dtype.name for array in learner.initial_weights().values()} == {"bfloat16"}
