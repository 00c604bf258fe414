"""TorchLearner with Adam, warm-up and clipping, against the usual PyTorch loop."""

import torch

from metisfl_learner.adapters.torch import TorchLearner
from tests.conformance.rounds import LEARNING_RATE
from tests.conformance.suite import Conformance
from tests.conformance.torch_models import LOSSES, batches, network, published_outputs, warm_up


class TestTorch(Conformance):
    tolerance = 0

    def learner(self, context, problem):
        loss = None if problem.name in ("classification", "tokens") else LOSSES[problem.name]
        options = {"scheduler": warm_up, "scheduler_interval": "step", "max_grad_norm": 0.5, "keep_optimizer": True}
        return TorchLearner(context, network(problem), problem.train, problem.test, loss, torch.optim.Adam, **options)

    def train_natively(self, problem, initial, tasks):
        model = network(problem)
        optimizer = torch.optim.Adam(model.parameters(), LEARNING_RATE)
        scheduler = warm_up(optimizer)
        for x, y in batches(problem, tasks):
            optimizer.zero_grad()
            LOSSES[problem.name](model(x), y).backward()
            torch.nn.utils.clip_grad_norm_(model.parameters(), 0.5)
            optimizer.step()
            scheduler.step()
        return model.state_dict()

    def predict(self, problem, model_file):
        return published_outputs(network(problem), problem, model_file)
