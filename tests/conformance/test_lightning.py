"""LightningLearner against one call of Trainer.fit."""

import lightning
import torch

from metisfl_learner.adapters.lightning import LightningLearner
from tests.conformance.problems import IGNORED
from tests.conformance.suite import Conformance
from tests.conformance.torch_models import LOSSES, batches, network, published_outputs, warm_up
from tests.frameworks.lightning_samples import fit


class Module(lightning.LightningModule):
    def __init__(self, problem):
        super().__init__()
        self.network, self.loss = network(problem), LOSSES[problem.name]

    def forward(self, x):
        return self.network(x)

    def training_step(self, batch, index):
        return self.loss(self(batch[0]), batch[1])

    def validation_step(self, batch, index):
        self.log("val_loss", self.loss(self(batch[0]), batch[1]), batch_size=int((batch[1] != IGNORED).sum()))

    def configure_optimizers(self):
        optimizer = torch.optim.Adam(self.parameters(), 0.02)
        return [optimizer], [{"scheduler": warm_up(optimizer), "interval": "step"}]


class TestLightning(Conformance):
    tolerance = 0

    def learner(self, context, problem):
        return LightningLearner(context, Module(problem), problem.train, problem.test, gradient_clip_val=0.5)

    def train_natively(self, problem, initial, tasks):
        loader = torch.utils.data.DataLoader(batches(problem, tasks), batch_size=None)
        return fit(Module(problem), loader, max_epochs=1, gradient_clip_val=0.5)

    def predict(self, problem, model_file):
        return published_outputs(Module(problem), problem, model_file)

    def expected_metrics(self, problem, outputs):
        return {"loss": problem.metrics(outputs)["loss"]}
