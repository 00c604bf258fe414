import torch
from rows import WIDTH, rows_of

from metisfl_learner.adapters.torch import TorchLearner


class Site(TorchLearner):
    def __init__(self, context):
        torch.manual_seed(0)
        layer = torch.nn.Linear(WIDTH, WIDTH).bfloat16()
        super().__init__(context, layer, rows_of(context), optimizer=torch.optim.Adam, keep_optimizer=True)
