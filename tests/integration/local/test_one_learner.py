"""One learner and one round equal training without a federation, bit for bit."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from sklearn.datasets import load_wine
from sklearn.linear_model import LogisticRegression
from torch import nn
from torch.utils.data import DataLoader, TensorDataset

from metisfl import run
from metisfl_learner import LearnerContext
from metisfl_learner.adapters.sklearn import SklearnLearner
from metisfl_learner.adapters.torch import TorchLearner

EPOCHS = 7
FEDERATION = {
    "apiVersion": "metisfl.dev/v1alpha1",
    "kind": "Federation",
    "metadata": {"name": "alone"},
    "spec": {
        "learner": {"entrypoint": "replaced:Below"},
        "training": {"epochs": EPOCHS, "learningRate": "0.1"},
        "termination": {"maxRounds": 1},
        "learnerGroups": [{"name": "site"}],
    },
}


def wine() -> Any:
    x, y = load_wine(return_X_y=True)
    return (x - x.mean(axis=0)) / x.std(axis=0), y


def network() -> nn.Module:
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(13, 8), nn.ReLU(), nn.Linear(8, 3))


def batches() -> DataLoader[Any]:
    x, y = wine()
    return DataLoader(TensorDataset(torch.tensor(x, dtype=torch.float32), torch.tensor(y)), batch_size=32)


class Torch(TorchLearner):
    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context, network(), batches())


class Sklearn(SklearnLearner):
    def __init__(self, context: LearnerContext) -> None:
        x, y = wine()
        super().__init__(context, LogisticRegression(), (x, y), (x / 2, y), classes=range(3))


def test_pytorch(tmp_path: Path) -> None:
    found = run(FEDERATION, Torch, output=tmp_path / "out", progress=False).model
    model = network()
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    for _ in range(EPOCHS):
        for x, y in batches():
            optimizer.zero_grad()
            nn.functional.cross_entropy(model(x), y).backward()
            optimizer.step()
    for name, expected in model.state_dict().items():
        assert found[name].tobytes() == expected.numpy().tobytes(), name


@pytest.mark.filterwarnings("ignore::sklearn.exceptions.ConvergenceWarning")
@pytest.mark.slow
def test_scikit_learn_with_float64(tmp_path: Path) -> None:
    found = run(FEDERATION, Sklearn, output=tmp_path / "out", progress=False).model
    alone = LogisticRegression(max_iter=EPOCHS).fit(*wine())
    assert found["coef_"].dtype == np.float64
    assert found["coef_"].tobytes() == alone.coef_.tobytes()
    assert found["intercept_"].tobytes() == alone.intercept_.tobytes()
