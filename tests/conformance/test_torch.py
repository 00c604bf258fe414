"""TorchLearner with Adam, warm-up and clipping, against the usual PyTorch loop."""

import pytest
import torch

from metisfl_learner.adapters.torch import TorchLearner
from tests.conformance.factors import RATE_CHANGE, STEPS_BEFORE_CHANGE, ConformanceWithFactors
from tests.conformance.overlap import check_overlap
from tests.conformance.problems import PROBLEMS
from tests.conformance.rounds import LEARNING_RATE
from tests.conformance.torch_models import LOSSES, batches, network, published_outputs, warm_up

# PyTorch's advice if a loss scale has skipped the first step.
pytestmark = pytest.mark.filterwarnings("ignore:Detected call of `lr_scheduler.step:UserWarning")


class TestTorch(ConformanceWithFactors):
    tolerance = 0

    def learner(self, context, problem):
        loss = None if problem.name in ("classification", "tokens") else LOSSES[problem.name]
        options = {"scheduler": warm_up, "scheduler_interval": "step", "max_grad_norm": 0.5, "keep_optimizer": True}
        options["mixed_precision"] = torch.float16 if self.mixed else None
        return TorchLearner(context, network(problem), problem.train, problem.test, loss, torch.optim.Adam, **options)

    def train_natively(self, problem, initial, tasks):
        model = network(problem)
        optimizer = torch.optim.Adam(model.parameters(), LEARNING_RATE)
        scheduler, scaler = warm_up(optimizer), torch.amp.GradScaler("cpu", enabled=self.mixed)
        for step, (x, y) in enumerate(batches(problem, tasks)):
            if self.continued and step == STEPS_BEFORE_CHANGE:
                optimizer.param_groups[0]["lr"] *= RATE_CHANGE
            optimizer.zero_grad()
            with torch.autocast("cpu", torch.float16, enabled=self.mixed):
                loss = LOSSES[problem.name](model(x), y)
            scaler.scale(loss).backward()
            scaler.unscale_(optimizer)
            torch.nn.utils.clip_grad_norm_(model.parameters(), 0.5)
            scaler.step(optimizer)
            scaler.update()
            scheduler.step()
        return model.state_dict()

    def device_of(self, learner):
        return next(learner.model.parameters()).device.type

    def predict(self, problem, model_file):
        return published_outputs(network(problem), problem, model_file)


def test_overlap_with_personal_tensors_and_dropout(tmp_path):
    problem = PROBLEMS["classification"]

    def create(site):
        model = network(problem).insert(3, torch.nn.Dropout(0.2))
        return TorchLearner(site, model, problem.train, problem.test, send=["1.*"])

    check_overlap(create, tmp_path)
