"""`training.seed` with each adapter. All examples are equal for models with dropout, so only dropout can differ."""

import numpy as np
import pytest
import torch
from sklearn.neural_network import MLPClassifier
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

from metisfl_learner.adapters.sklearn import SklearnLearner
from metisfl_learner.adapters.torch import TorchLearner
from tests.support.seeded_runs import check_seed_decides

# Keras' own, with PyTorch and NumPy 2.
pytestmark = pytest.mark.filterwarnings("ignore:__array__ implementation doesn't accept a copy:DeprecationWarning")

EQUAL = np.ones((12, 8), np.float32), np.zeros(12, np.int64)
VARIED = np.random.default_rng(0).normal(size=(12, 8)).astype(np.float32), np.arange(12) % 2


def torch_with_dropout(context):
    return TorchLearner(context, nn.Sequential(nn.Dropout(), nn.Linear(8, 2)), tuple(map(torch.tensor, EQUAL)))


def torch_with_loader(context):
    return TorchLearner(
        context, nn.Linear(8, 2), DataLoader(TensorDataset(*map(torch.tensor, VARIED)), 4, shuffle=True)
    )


def sklearn_network(context):
    return SklearnLearner(context, MLPClassifier((4,)), VARIED, (-VARIED[0], VARIED[1]), range(2))


def lightning_with_dropout(context):
    import lightning

    from metisfl_learner.adapters.lightning import LightningLearner

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.network = nn.Sequential(nn.Dropout(), nn.Linear(8, 2))

        def training_step(self, batch, index):
            return nn.functional.cross_entropy(self.network(batch[0]), batch[1])

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters(), 0.1)

    return LightningLearner(context, Module(), tuple(map(torch.tensor, EQUAL)))


def keras_with_dropout(context):
    import keras

    from metisfl_learner.adapters.keras import KerasLearner

    model = keras.Sequential([keras.Input((8,)), keras.layers.Dropout(0.5), keras.layers.Dense(1)])
    model.compile("sgd", "mse")
    return KerasLearner(context, model, EQUAL, EQUAL)


def jax_with_dropout(context):
    import jax
    import optax

    from metisfl_learner.adapters.jax import JaxLearner

    def loss(params, x, y, rng):
        return (((x * jax.random.bernoulli(rng, shape=x.shape)) @ params["w"]) ** 2).mean()

    params = {"w": jax.random.normal(jax.random.key(context.seed), (8,))}
    return JaxLearner(context, params, loss, optax.sgd, EQUAL, EQUAL)


@pytest.mark.parametrize(
    "create",
    [
        torch_with_dropout,
        torch_with_loader,
        sklearn_network,
        lightning_with_dropout,
        keras_with_dropout,
        jax_with_dropout,
    ],
)
def test_the_seed_decides_the_initial_weights_and_the_training(create):
    pytest.importorskip(create.__name__.partition("_")[0])
    check_seed_decides(create)
