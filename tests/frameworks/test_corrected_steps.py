"""SCAFFOLD with each adapter and optimiser, on two sites whose pooled optimum is known from least squares."""

from functools import partial

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn.functional import mse_loss

from metisfl_learner import TrainingTask
from metisfl_learner.adapters.torch import TorchLearner
from tests.conformance.rounds import context

# Keras' own, with PyTorch and NumPy 2.
pytestmark = pytest.mark.filterwarnings("ignore:__array__ implementation doesn't accept a copy:DeprecationWarning")

RATE, STEPS, ROWS = 0.02, 8, 64
TORCH_OPTIMIZERS = {
    "SGD": partial(torch.optim.SGD, lr=RATE),
    "momentum": partial(torch.optim.SGD, lr=RATE, momentum=0.9),
    "Adam": partial(torch.optim.Adam, lr=RATE),
}


def site(seed, scales, slopes):
    random = np.random.default_rng(seed)
    x = random.normal(size=(ROWS, 2)) * scales
    return np.float32(x), np.float32(x @ slopes + random.normal(size=ROWS))[:, None]


SITES = [site(1, [1.2, 0.8], [1.2, -0.8]), site(2, [0.8, 1.2], [0.8, -1.2])]


def with_torch(optimizer, data, **options):
    def create(parameters, rate):
        return TORCH_OPTIMIZERS[optimizer](parameters)

    tensors = tuple(map(torch.tensor, data))
    return TorchLearner(context(), nn.Linear(2, 1, bias=False), tensors, loss=mse_loss, optimizer=create, **options)


def with_lightning(optimizer, data):
    lightning = pytest.importorskip("lightning")
    from metisfl_learner.adapters.lightning import LightningLearner

    class Line(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.line = nn.Linear(2, 1, bias=False)

        def training_step(self, batch, index):
            return mse_loss(self.line(batch[0]), batch[1])

        def configure_optimizers(self):
            return TORCH_OPTIMIZERS[optimizer](self.parameters())

    return LightningLearner(context(), Line(), tuple(map(torch.tensor, data)), keep_optimizer=False)


def with_keras(optimizer, data, **options):
    keras = pytest.importorskip("keras")
    from metisfl_learner.adapters.keras import KerasLearner

    sgd = keras.optimizers.SGD
    create = {"SGD": sgd, "momentum": partial(sgd, momentum=0.9), "Adam": keras.optimizers.Adam}[optimizer]
    model = keras.Sequential([keras.Input((2,)), keras.layers.Dense(1, use_bias=False)])
    model.compile(create(RATE), "mse")
    return KerasLearner(context(), model, data, data, **options)


def with_jax(optimizer, data):
    optax = pytest.importorskip("optax")
    from metisfl_learner.adapters.jax import JaxLearner

    def loss(params, x, y):
        return ((x @ params["w"] - y) ** 2).mean()

    create = {"SGD": optax.sgd, "momentum": partial(optax.sgd, momentum=0.9), "Adam": optax.adam}[optimizer]
    return JaxLearner(context(), {"w": np.zeros((2, 1), np.float32)}, loss, create(RATE), data, data)


def trained(learner, slopes, correction, round=1, rate=RATE, epochs=1):
    ((name, like),) = learner.initial_weights().items()
    weights, correction = ({name: np.float32(each).reshape(like.shape)} for each in (slopes, correction))
    task = TrainingTask(round, epochs, ROWS // STEPS, rate, seed=round, correction=correction)
    return learner.train(weights, task).weights[name].ravel()


ADAPTERS = pytest.mark.parametrize("create", [with_torch, with_lightning, with_keras, with_jax])


@ADAPTERS
@pytest.mark.parametrize("optimizer", ["momentum", "Adam"])
def test_the_sites_agree_on_the_pooled_optimum(create, optimizer):
    """The task's rate is not that of the optimisers, which must keep their own."""
    learners, rate = [create(optimizer, data) for data in SITES], RATE / 10
    slopes, variates = np.zeros(2), np.zeros((2, 2))
    for round in range(1, 15):
        corrections = variates.mean(axis=0) - variates
        local = np.array([trained(learners[k], slopes, corrections[k], round, rate) for k in range(2)])
        variates = (slopes - local) / (STEPS * rate) - corrections
        slopes = local.mean(axis=0)
    x, y = map(np.concatenate, zip(*SITES, strict=True))
    optimum = np.linalg.lstsq(x, y.ravel())[0]
    assert local == pytest.approx(np.array([optimum, optimum]), abs=0.12)


NO_GRADIENTS = (np.zeros((ROWS, 2), np.float32), np.zeros((ROWS, 1), np.float32))


@ADAPTERS
@pytest.mark.parametrize("optimizer", TORCH_OPTIMIZERS)
def test_no_optimizer_changes_the_size_of_the_correction(create, optimizer):
    found = trained(create(optimizer, NO_GRADIENTS), [0, 0], [1, -3])
    assert found == pytest.approx(STEPS * RATE * np.array([-1, 3]), rel=1e-5)


@pytest.mark.parametrize("optimizer", ["SGD", "Adam"])
def test_the_correction_shrinks_with_a_scheduled_rate(optimizer):
    keras = pytest.importorskip("keras")
    callback = keras.callbacks.LearningRateScheduler(lambda epoch: RATE * 0.1**epoch)
    for learner in (
        with_torch(optimizer, NO_GRADIENTS, scheduler=partial(torch.optim.lr_scheduler.ExponentialLR, gamma=0.1)),
        with_keras(optimizer, NO_GRADIENTS, callbacks=[callback]),
    ):
        found = trained(learner, [0, 0], [1, -3], epochs=2)
        assert found == pytest.approx(1.1 * STEPS * RATE * np.array([-1, 3]), rel=1e-5)
