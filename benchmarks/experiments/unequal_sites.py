"""Protocol Asynchronous against Synchronous at equal simulated time, with sites of unequal sizes and speeds.

`python -m benchmarks.experiments.unequal_sites` prints the table that docs/measurements/speed.md shows. Each site has
its own mix of classes, holds out a quarter of its rows, and trains a softmax regression. A batch takes one second, and
three at the second largest site. The tables come with scikit-learn, or are drawn from Gaussian clusters.

The workers import this module, so what they do not need is imported in functions.
"""

from __future__ import annotations

import json
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import click
import numpy as np
from numpy.typing import NDArray

from metisfl_learner import Evaluation, Learner, LearnerContext, TrainingResult, TrainingTask

ROUNDS = 16
PROTOCOLS: Mapping[str, Mapping[str, Any]] = {
    "Asynchronous": {},
    "bufferSize 3": {"bufferSize": 3},
    "mixing 0.6": {"mixing": "0.6"},
}


class DataSet(NamedTuple):
    name: str
    inputs: NDArray[Any]
    labels: NDArray[Any]
    sites: NDArray[Any]
    """The site of each row. Site 1 is the slow one."""


class Site(Learner):
    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        data = _read(context.parameters["file"])
        own = np.flatnonzero(data["sites"] == context.partition.index)
        self._inputs = data["inputs"]
        self._labels = data["labels"]
        self._held_out, self._training = np.split(own, [len(own) // 4])
        self.train_examples = len(self._training)
        self.test_examples = len(self._held_out)

    def initial_weights(self) -> dict[str, NDArray[Any]]:
        return {"w": np.zeros((self._inputs.shape[1], self._labels.max() + 1))}

    def train(self, weights: Mapping[str, NDArray[Any]], task: TrainingTask) -> TrainingResult:
        w = weights["w"]
        for batch in task.batches(self.train_examples):
            rows = self._training[batch]
            logits = self._inputs[rows] @ w
            error = np.exp(logits - np.logaddexp.reduce(logits, axis=1, keepdims=True))
            error[np.arange(len(rows)), self._labels[rows]] -= 1
            w = w - task.learning_rate * self._inputs[rows].T @ error / len(rows)
        return TrainingResult({"w": w}, self.train_examples)

    def evaluate(self, weights: Mapping[str, NDArray[Any]]) -> Evaluation:
        predicted = (self._inputs[self._held_out] @ weights["w"]).argmax(axis=1)
        return Evaluation(self.test_examples, {"accuracy": float(np.mean(predicted == self._labels[self._held_out]))})


@cache
def _read(file: str) -> Mapping[str, NDArray[Any]]:
    with np.load(file) as arrays:
        return dict(arrays)


def divided(name: str, inputs: NDArray[Any], labels: NDArray[Any], sizes: Sequence[int]) -> DataSet:
    """Divide rows among sites with these relative sizes, largest first. Each draws its classes from Dirichlet(0.5)."""
    random = np.random.default_rng(0)
    sites = np.zeros(len(labels), int)
    for site in range(len(sizes) - 1, 0, -1):
        free = np.flatnonzero(sites == 0)
        odds = (random.dirichlet(np.full(labels.max() + 1, 0.5)) + 0.01)[labels[free]]
        count = len(labels) * sizes[site] // sum(sizes)
        sites[random.choice(free, count, replace=False, p=odds / odds.sum())] = site
    order = random.permutation(len(labels))
    return DataSet(name, inputs[order], labels[order], sites[order])


def clusters(name: str, sizes: Sequence[int], rows: int) -> DataSet:
    """Eight overlapping classes. Each site also shifts its inputs."""
    random = np.random.default_rng(len(sizes))
    labels = random.integers(8, size=rows)
    inputs = 0.6 * random.normal(size=(8, 20))[labels] + random.normal(size=(rows, 20))
    data = divided(name, inputs, labels, sizes)
    return data._replace(inputs=data.inputs + 0.3 * random.normal(size=(len(sizes), 20))[data.sites])


def data_sets() -> Iterator[DataSet]:
    from sklearn import datasets

    inputs, progression = datasets.load_diabetes(return_X_y=True)
    yield divided("digits", *datasets.load_digits(return_X_y=True), (8, 5, 3, 2, 1, 1))
    yield divided("breast cancer", *datasets.load_breast_cancer(return_X_y=True), (6, 2, 1, 1))
    yield divided("diabetes", inputs, (progression > np.median(progression)).astype(int), (5, 2, 1))
    yield divided("wine", *datasets.load_wine(return_X_y=True), (4, 1, 1))
    yield clusters("clusters, one large site", (6, 1, 1, 1), rows=3200)
    yield clusters("clusters, many sites", (15, 8, 7, 5, 3, 3, 2, 2), rows=3600)


def write_project(data: DataSet, folder: Path, slowdown: int) -> tuple[Path, Path]:
    """Returns the files of the Federation and of its population. `slowdown`: seconds for a batch at the slow site."""
    scaled = (data.inputs - data.inputs.mean(axis=0)) / (data.inputs.std(axis=0) + 1e-9)
    inputs = np.column_stack([scaled, np.ones(len(scaled))])
    np.savez(folder / "data.npz", inputs=inputs, labels=data.labels, sites=data.sites)
    groups = {"large": 1, "slow": 1, "small": int(data.sites.max()) - 1}
    spec = {
        "learner": {"entrypoint": f"{__spec__.name}:Site", "parameters": {"file": str(folder / "data.npz")}},
        "evaluation": {"everyRounds": 1_000_000},
        "learnerGroups": [{"name": name, "replicas": replicas} for name, replicas in groups.items()],
    }
    document = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "unequal"}}
    file = folder / "federation.yaml"
    file.write_text(json.dumps(document | {"spec": spec}))
    population = folder / "population.yaml"
    batch_seconds = {"large": 1, "slow": slowdown, "small": 1}
    speeds = [{"name": name, "batchSeconds": batch_seconds[name]} for name in groups]
    population.write_text(json.dumps({"groups": speeds}))
    return file, population


def accuracies(data: DataSet, folder: Path) -> list[float]:
    """The final accuracy of Synchronous, and that of each of PROTOCOLS after the same time."""
    from benchmarks.experiments.runs import run

    file, population = write_project(data, folder, slowdown=3)
    synchronous = run(file, {"termination.maxRounds": str(ROUNDS)}, population=population)
    found = [synchronous.last]
    for settings in PROTOCOLS.values():
        overrides = {
            "protocol": json.dumps({"type": "Asynchronous", "asynchronous": settings}),
            "termination": json.dumps({"maxRounds": 100_000, "maxDurationSeconds": round(synchronous.seconds[ROUNDS])}),
        }
        found.append(run(file, overrides, population=population).last)
    return found


def row(name: str, sites: str, values: Sequence[float]) -> str:
    return f"| {name} | {sites} | " + " | ".join(f"{100 * value:.1f}" for value in values) + " |"


@click.command()
def main() -> None:
    click.echo(f"| data set | rows at the sites | Synchronous | {' | '.join(PROTOCOLS)} |")
    click.echo("|---" * (3 + len(PROTOCOLS)) + "|")
    table = []
    for data in data_sets():
        with tempfile.TemporaryDirectory() as folder:
            table.append(accuracies(data, Path(folder)))
        click.echo(row(data.name, ", ".join(map(str, np.bincount(data.sites))), table[-1]))
    click.echo(row("mean", "", np.mean(table, axis=0).tolist()))


if __name__ == "__main__":
    main()
