"""TorchLearner with Adam, warm-up and clipping, against the usual PyTorch loop."""

import pytest
import torch

from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.adapters.torch.weight_copies import move_copies, offsets_of
from tests.conformance.factors import RATE_CHANGE, STEPS_BEFORE_CHANGE, ConformanceWithFactors
from tests.conformance.overlap import check_overlap
from tests.conformance.problems import PROBLEMS
from tests.conformance.rounds import LEARNING_RATE, tasks
from tests.conformance.suite import check_received_weights_are_returned
from tests.conformance.torch_models import LOSSES, Lookahead, batches, network, published_outputs, warm_up

# PyTorch's advice if a loss scale has skipped the first step.
pytestmark = pytest.mark.filterwarnings("ignore:Detected call of `lr_scheduler.step:UserWarning")


class TestTorch(ConformanceWithFactors):
    evaluates_in_batches = True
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


@pytest.mark.parametrize("name", ["slow_buffer", "unknown"])
def test_a_kept_optimiser_does_not_bring_back_old_weights(tmp_path, name):
    problem = PROBLEMS["classification"]

    def optimizer(parameters, rate):
        return Lookahead(parameters, 0.0, name)

    def create(site):
        return TorchLearner(site, network(problem), problem.train, optimizer=optimizer, keep_optimizer=True)

    check_received_weights_are_returned(create, tmp_path)


def test_the_moments_of_an_unknown_optimiser_are_not_taken_for_weights():
    class Own(torch.optim.Adam):
        pass

    problem = PROBLEMS["classification"]
    model = network(problem)
    optimizer = Own(model.parameters(), LEARNING_RATE)
    for x, y in batches(problem, tasks()):
        optimizer.zero_grad()
        LOSSES[problem.name](model(x), y).backward()
        optimizer.step()
        assert offsets_of(optimizer) == {}


def test_a_momentum_that_equals_the_weights_is_no_copy():
    weight = torch.nn.Parameter(torch.arange(32.0))
    assert offsets_of(Lookahead([weight], 0.0, "unknown"))
    assert offsets_of(Lookahead([weight], 0.0, "velocity")) == {}


def test_a_copy_keeps_its_offset_from_the_weights():
    weight = torch.nn.Parameter(torch.tensor([1.0, 2.0]))
    optimizer = Lookahead([weight], 0.0, "x0")
    weight.data += 0.5
    offsets = offsets_of(optimizer)
    weight.data.fill_(7)
    move_copies(optimizer, offsets)
    assert optimizer.state[weight]["x0"].tolist() == [6.5, 6.5]
