"""A learner that really trains, and keeps Adam's moments. With the parameter `large`, these count as a large state."""

import torch

from metisfl_learner import LearnerContext
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.state import optimizer_store


class AdamLearner(TorchLearner):
    def __init__(self, context: LearnerContext) -> None:
        if context.parameters["large"] == "yes":
            optimizer_store.LARGE_BYTES = 0
            optimizer_store._SHARE_OF_TIME = 0  # Whatever the machine's speed, no write is due by itself.
        torch.manual_seed(0)
        model = torch.nn.Sequential(torch.nn.Linear(500, 500), torch.nn.Tanh(), torch.nn.Linear(500, 100))
        x = torch.randn(16, 500, generator=torch.Generator().manual_seed(context.partition.index))
        super().__init__(context, model, (x, torch.arange(16)), optimizer=torch.optim.Adam, keep_optimizer=True)
