import lightning
import torch
from rows import LEARNING_RATE, WIDTH, rows_of

from metisfl_learner.adapters.lightning import LightningLearner


class Module(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        torch.manual_seed(0)
        self.layer = torch.nn.Linear(WIDTH, WIDTH).bfloat16()

    def training_step(self, batch, index):
        return torch.nn.functional.cross_entropy(self.layer(batch[0]), batch[1])

    def configure_optimizers(self):
        return torch.optim.Adam(self.parameters(), LEARNING_RATE)


class Site(LightningLearner):
    def __init__(self, context):
        super().__init__(context, Module(), rows_of(context))
