"""The networks and losses that the suites of PyTorch and Lightning share."""

import torch
from safetensors.torch import load_file
from torch import nn
from torch.nn import functional

from tests.conformance.problems import FEATURES, VOCABULARY

LOSSES = {
    "classification": functional.cross_entropy,
    "binary": functional.binary_cross_entropy_with_logits,
    "multi_label": functional.binary_cross_entropy_with_logits,
    "regression": functional.mse_loss,
    "tokens": lambda outputs, labels: functional.cross_entropy(outputs.flatten(0, 1), labels.flatten()),
}


def network(problem):
    torch.manual_seed(0)
    if problem.name == "tokens":
        return nn.Sequential(nn.Embedding(VOCABULARY, 8), nn.Linear(8, problem.outputs))
    return nn.Sequential(nn.BatchNorm1d(FEATURES), nn.Linear(FEATURES, 8), nn.Tanh(), nn.Linear(8, problem.outputs))


def warm_up(optimizer):
    """Lasts into the second round."""
    return torch.optim.lr_scheduler.LinearLR(optimizer, 0.1, total_iters=20)


def batches(problem, tasks):
    x, y = map(torch.tensor, problem.train)
    return [(x[batch], y[batch]) for task in tasks for batch in task.batches(len(x))]


def published_outputs(model, problem, model_file):
    model.load_state_dict(load_file(model_file))
    with torch.no_grad():
        return model.eval()(torch.tensor(problem.test[0]))


class Lookahead(torch.optim.SGD):
    """After each step, the weights return half of the way to a slow copy, which is the entry `name` of the state."""

    def __init__(self, parameters, lr, name="slow_buffer"):
        super().__init__(parameters, lr)
        self.name = name
        for weight in self.param_groups[0]["params"]:
            self.state[weight][name] = weight.detach().clone()

    def step(self, closure=None):
        loss = super().step(closure)
        for weight in self.param_groups[0]["params"]:
            weight.data.copy_(self.state[weight][self.name].lerp_(weight.data, 0.5))
        return loss
