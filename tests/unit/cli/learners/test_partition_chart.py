"""`metisfl partitions`: who has which data."""

import sys
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest
import torch
from click.testing import CliRunner
from sklearn.linear_model import SGDClassifier
from torch import nn
from torch.utils.data import DataLoader, Subset, TensorDataset

from metisfl_cli.main import main
from metisfl_cli.partition_chart import DataShare, drawn
from metisfl_learner import Learner, LearnerContext
from metisfl_learner.adapters.sklearn import SklearnLearner
from metisfl_learner.adapters.torch import TorchLearner

LEARNER = """
import numpy as np
from metisfl_learner.adapters.numpy import NumpyLearner
from metisfl_learner.partitioning import by_column

class Writers(NumpyLearner):
    def __init__(self, context):
        writers = np.array(["ann", "bob", "cleo", "ann", "ann", "bob"])
        digits = np.array([0, 1, 1, 1, 1, 0])
        mine = by_column(writers, context.partition.index, context.partition.count)
        x = np.zeros((len(mine), 1))
        super().__init__(context, {"w": np.zeros(1)}, (x, digits[mine]), (x[:1], digits[mine][:1]))
    def gradient(self, weights, x, y): ...
    def measure(self, weights, x, y): ...
"""
FEDERATION = """
apiVersion: metisfl.dev/v1alpha1
kind: Federation
metadata: {name: writers}
spec:
  learner: {entrypoint: "writers:Writers"}
  learnerGroups:
    - {name: desk, replicas: 3}
    - {name: judge, role: Evaluator}
"""


def test_the_data_of_each_learner_are_drawn(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "writers.py").write_text(LEARNER)
    (tmp_path / "federation.yaml").write_text(FEDERATION)
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.delitem(sys.modules, "writers", raising=False)
    result = CliRunner().invoke(main, ["partitions", str(tmp_path / "federation.yaml")])
    assert result.output.splitlines() == [
        "learner  examples  held out                            01",
        "desk-0          3         1  ████████████████████████  ▄█",
        "desk-1          2         1  ████████████████          ▄▄",
        "desk-2          1         1  ████████                  ·▄",
    ]


def test_a_federation_without_data_here_is_refused(tmp_path: Path) -> None:
    text = FEDERATION.replace("replicas: 3", "external: true, maxLearners: 3").replace(
        "    - {name: judge, role: Evaluator}\n", ""
    )
    (tmp_path / "federation.yaml").write_text(text)
    result = CliRunner().invoke(main, ["partitions", str(tmp_path / "federation.yaml")])
    assert result.exit_code == 1
    assert "all groups are external" in result.output


def test_classes_have_names() -> None:
    def heading(*classes: object) -> str:
        return next(drawn([DataShare("a", 4, 0, dict.fromkeys(classes, 1))])).split()[-1]

    assert heading("x", "y") == "xy"
    assert next(drawn([DataShare("a", 4, 0, {"cat": 1, "dog": 3})])).endswith("classes cat to dog")
    assert heading(*range(100)) == "out"  # too many to draw
    assert list(drawn([DataShare("a", 4, 2)]))[1].split() == ["a", "4", "2", "█" * 24]


X, Y = torch.zeros(6, 2), torch.tensor([0, 1, 2, 2, 1, 0])


class Pictures(torch.utils.data.Dataset):
    """As those of torchvision."""

    targets = Y.tolist()

    def __len__(self) -> int:
        return 6

    def __getitem__(self, index: int) -> object:
        return X[index], self.targets[index]


class Table(torch.utils.data.Dataset):
    """As those of Hugging Face."""

    column_names = ("x", "label")

    def __len__(self) -> int:
        return 6

    def __getitem__(self, key: int | str) -> object:
        return Y.tolist() if key == "label" else {"x": X[key], "label": Y[key]}


def torch_learner(data: object) -> Callable[[LearnerContext], Learner]:
    return lambda context: TorchLearner(context, nn.Linear(2, 3), data, (X, Y))


@pytest.mark.parametrize(
    ("construct", "labels"),
    [
        (torch_learner((X, Y)), Y.tolist()),
        (torch_learner({"input": X, "labels": Y}), Y.tolist()),
        (torch_learner(TensorDataset(X, Y)), Y.tolist()),
        (torch_learner(Subset(TensorDataset(X, Y), [1, 2])), [1, 2]),
        (torch_learner(DataLoader(Subset(Pictures(), [5, 4]), batch_size=2)), [0, 1]),
        (torch_learner(Subset([{"x": x, "label": int(y)} for x, y in zip(X, Y, strict=True)], [3, 0])), [2, 0]),
        (torch_learner(Table()), Y.tolist()),
        (lambda context: SklearnLearner(context, SGDClassifier(), (X, Y), (X, Y), [0, 1, 2]), Y.tolist()),
    ],
)
def test_adapters_know_the_classes(
    construct: Callable[[LearnerContext], Learner], labels: list[int], make_context: Callable[..., LearnerContext]
) -> None:
    assert np.asarray(construct(make_context()).train_labels()).tolist() == labels


def test_a_regression_has_no_classes(make_context: Callable[..., LearnerContext]) -> None:
    learner = TorchLearner(make_context(), nn.Linear(2, 1), (X, X[:, :1]), (X, X[:, :1]), nn.MSELoss())
    assert learner.train_labels() is None
    assert DataShare.of("a", learner) == DataShare("a", 6, 6)
