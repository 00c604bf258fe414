"""Drives a script with its own PyTorch code through two rounds."""

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import script
from metisfl_learner.script.job import ScriptError
from tests.conformance.rounds import context, received
from tests.integration.script.crashes import Crash
from tests.integration.script.started_scripts import task
from tests.support.faults import accepting
from tests.support.script_threads import scripts

torch = pytest.importorskip("torch")
X = torch.linspace(0, 1, 120).view(40, 3)


def two_rounds(site, main):
    """The final weights. A round in which the script crashes is repeated."""
    with scripts() as start:
        learner = start(site, main)
        weights = received(learner.initial_weights())
        for number in (1, 2):
            site.timeline.enter(pb.Task(round=number, model_version=number - 1))
            try:
                weights = learner.train(weights, task(number)).weights
            except ScriptError:
                weights = learner.train(weights, task(number)).weights
    return weights


def step(optimizer, outputs):
    optimizer.zero_grad()
    outputs.square().mean().backward()
    optimizer.step()


def check_restart_with_head(folder, device):
    def final(crash):
        def main():
            torch.manual_seed(0)
            model, head = torch.nn.Linear(3, 4).to(device), torch.nn.Linear(4, 2).to(device)
            optimizer = torch.optim.SGD([*model.parameters(), *head.parameters()], 0.1, foreach=False)
            for _ in script.rounds(model, examples=40, keep=[optimizer]):
                step(optimizer, head(model(X.to(device) + torch.rand(3, device=device))))
                crash()

        site = accepting(context(folder / str(crash.at)), "ParameterNotInState")
        weights = two_rounds(site, main)
        assert list(site.warnings.messages) == ["ParameterNotInState"]
        return weights["weight"]

    np.testing.assert_array_equal(final(Crash(at=2)), final(Crash()))
