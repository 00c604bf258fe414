"""Compares the protocols in simulated time, with one slow site: python -m benchmarks.experiments.protocols

Each site has its own mix of classes, holds out a quarter of its rows, and trains a softmax regression.

The workers import this module, so what they do not need is imported in functions.
"""

from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

import metisfl
from metisfl_learner import Evaluation, Learner, LearnerContext, TrainingResult, TrainingTask

TARGET = 92
SECONDS = 800
ROUNDS = 16
PROTOCOLS = {
    "Synchronous": {},
    "SemiSynchronous": {"type": "SemiSynchronous"},
    "Asynchronous": {"type": "Asynchronous"},
    "Asynchronous, mixing 0.6": {"type": "Asynchronous", "asynchronous": {"mixing": "0.6"}},
}


class DataSet(NamedTuple):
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


def divided(inputs: NDArray[Any], labels: NDArray[Any], sizes: Sequence[int]) -> DataSet:
    """Divide rows among sites with these relative sizes, largest first. Each draws its classes from Dirichlet(0.5)."""
    random = np.random.default_rng(0)
    sites = np.zeros(len(labels), int)
    for site in range(len(sizes) - 1, 0, -1):
        free = np.flatnonzero(sites == 0)
        odds = (random.dirichlet(np.full(labels.max() + 1, 0.5)) + 0.01)[labels[free]]
        count = len(labels) * sizes[site] // sum(sizes)
        sites[random.choice(free, count, replace=False, p=odds / odds.sum())] = site
    order = random.permutation(len(labels))
    return DataSet(inputs[order], labels[order], sites[order])


def clusters(sizes: Sequence[int], rows: int) -> DataSet:
    """Eight overlapping classes. Each site also shifts its inputs."""
    random = np.random.default_rng(len(sizes))
    labels = random.integers(8, size=rows)
    inputs = 0.6 * random.normal(size=(8, 20))[labels] + random.normal(size=(rows, 20))
    data = divided(inputs, labels, sizes)
    return data._replace(inputs=data.inputs + 0.3 * random.normal(size=(len(sizes), 20))[data.sites])


class Version(NamedTuple):
    seconds: float
    accuracy: float
    """In percent."""


def simulate(data: DataSet, slowdown: int, **spec: Any) -> list[Version]:
    """Return the versions that were evaluated. A batch takes one second, and `slowdown` seconds at the slow site."""
    from metisfl_driver.local.results.record import RunRecord

    scaled = (data.inputs - data.inputs.mean(axis=0)) / (data.inputs.std(axis=0) + 1e-9)
    inputs = np.column_stack([scaled, np.ones(len(scaled))])
    groups = {"large": 1, "slow": 1, "small": int(data.sites.max()) - 1}
    speeds = [{"name": name, "batchSeconds": slowdown if name == "slow" else 1} for name in groups]
    with TemporaryDirectory(prefix="metisfl-experiment-") as folder:
        file = Path(folder, "data.npz")
        np.savez(file, inputs=inputs, labels=data.labels, sites=data.sites)
        spec["learner"] = {"entrypoint": f"{__spec__.name}:Site", "parameters": {"file": str(file)}}
        spec["learnerGroups"] = [{"name": name, "replicas": replicas} for name, replicas in groups.items()]
        spec["accept"] = ["ModelDiverged"]
        head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "unequal"}}
        output = Path(folder, "out")
        metisfl.simulate(
            {**head, "spec": spec}, population={"groups": speeds}, workers=1, output=output, progress=False
        )
        rounds = RunRecord.model_validate_json((output / "summary.json").read_text()).rounds
    began = min(each.started_at for each in rounds)
    versions = []
    for each in rounds:
        seconds = (each.ended_at - began).total_seconds()
        versions += [Version(seconds, 100 * metric.value) for metric in each.metrics if metric.name == "accuracy"]
    return versions


def equal_sites() -> None:
    from sklearn.datasets import load_digits

    data = divided(*load_digits(return_X_y=True), sizes=(1, 1, 1, 1))
    termination = {"maxRounds": 100_000, "maxDurationSeconds": SECONDS}
    print(f"| protocol | seconds to an accuracy of {TARGET} % | accuracy after {SECONDS} s, % |\n|---|---|---|")
    for name, protocol in PROTOCOLS.items():
        versions = simulate(data, slowdown=4, protocol=protocol, termination=termination)
        reached = next((f"{each.seconds:.0f}" for each in versions if each.accuracy >= TARGET), "not reached")
        print(f"| {name} | {reached} | {versions[-1].accuracy:.1f} |", flush=True)


def unequal_sites() -> None:
    """The asynchronous runs get as much time as the synchronous one has taken."""
    data = clusters((15, 8, 7, 5, 3, 3, 2, 2), rows=3600)
    only_last = {"everyRounds": 1_000_000}
    synchronous = simulate(data, slowdown=3, evaluation=only_last, termination={"maxRounds": ROUNDS})[-1]
    print(f"unequal sites, Synchronous: {synchronous.accuracy:.1f} %", flush=True)
    termination = {"maxRounds": 100_000, "maxDurationSeconds": round(synchronous.seconds)}
    for name in ("Asynchronous", "Asynchronous, mixing 0.6"):
        last = simulate(data, slowdown=3, evaluation=only_last, termination=termination, protocol=PROTOCOLS[name])[-1]
        print(f"unequal sites, {name}: {last.accuracy:.1f} %", flush=True)


if __name__ == "__main__":
    equal_sites()
    unequal_sites()
