"""The model, the data and the training that all simulators get. It imports none of them."""

from functools import cache

import torch
from torch import nn

from benchmarks.experiments.simulators.sizes import BATCH, LEARNING_RATE, Sizes

SIZES = Sizes.given()
EXAMPLES = 60
"""Each client has a thousandth of a data set with the size of MNIST."""
_DISTINCT_CLIENTS = 1000
"""Further clients have the same data as these, so that a million need no more memory."""

torch.set_num_threads(1)


def model() -> nn.Module:
    """A perceptron with 199,210 parameters, unless the sizes ask for a model that only has to be transferred."""
    if SIZES.parameters:
        return nn.ParameterDict({"w": torch.ones(SIZES.parameters)})
    return nn.Sequential(nn.Linear(784, 200), nn.ReLU(), nn.Linear(200, 200), nn.ReLU(), nn.Linear(200, 10))


@cache
def kept_model() -> nn.Module:
    """The one model that this process uses for all its tasks. Each task loads its own weights."""
    return model()


@cache
def _all_examples() -> tuple[torch.Tensor, torch.Tensor]:
    generator = torch.Generator().manual_seed(0)
    inputs = torch.rand(_DISTINCT_CLIENTS + EXAMPLES, 784, generator=generator)
    return inputs, inputs[:, :10].argmax(dim=1)


def examples_of(client: int) -> tuple[torch.Tensor, torch.Tensor]:
    """A client's inputs and labels, as views, which take no time to load."""
    inputs, labels = _all_examples()
    start = client % _DISTINCT_CLIENTS
    return inputs[start : start + EXAMPLES], labels[start : start + EXAMPLES]


def train(model: nn.Module, client: int) -> None:
    if SIZES.parameters:
        model.get_parameter("w").detach().mul_(0.99)
        return
    inputs, labels = examples_of(client)
    optimizer = torch.optim.SGD(model.parameters(), LEARNING_RATE)
    for batch in torch.randperm(EXAMPLES).split(BATCH):
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(inputs[batch]), labels[batch]).backward()
        optimizer.step()
