"""`metisfl.simulate` with a TorchLearner that is kept across clients."""

import sqlite3
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import metisfl
from benchmarks.experiments.simulators import work
from benchmarks.experiments.simulators.sizes import report
from benchmarks.experiments.simulators.work import SIZES
from metisfl_learner import Evaluation, Learner, Reusable, TrainingResult
from metisfl_learner.adapters.torch import TorchLearner


class Client(TorchLearner, Reusable):
    def __init__(self, context):
        super().__init__(context, work.model())

    def load_client(self):
        self.set_examples(work.examples_of(self.context.partition.index), None)


class LargeClient(Learner):
    """Like Flower's client, it creates a model for each task, and loads the weights into it."""

    def __init__(self, context):
        super().__init__(context)
        self.model = work.model()
        self.train_examples = work.EXAMPLES
        self.test_examples = 0

    def initial_weights(self):
        return {"w": self.model["w"].detach().numpy()}

    def train(self, weights, task):
        self.initial_weights()["w"][:] = weights["w"]
        work.train(self.model, self.context.partition.index)
        return TrainingResult(self.initial_weights(), examples=work.EXAMPLES)

    def evaluate(self, weights):
        return Evaluation(0, {})


if __name__ == "__main__":
    spec = {
        "learner": {"entrypoint": f"{__package__}.with_metisfl:{'Large' if SIZES.parameters else ''}Client"},
        "learnerGroups": [{"name": "clients", "replicas": SIZES.clients}],
        "training": {"batchSize": work.BATCH, "learningRate": str(work.LEARNING_RATE)},
        "selection": {"type": "Random", "random": {"fraction": str(SIZES.per_round / SIZES.clients)}},
        "termination": {"maxRounds": SIZES.rounds},
    }
    federation = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "a"}, "spec": spec}
    with TemporaryDirectory() as folder:
        result = metisfl.simulate(federation, workers=SIZES.workers, output=Path(folder, "out"), progress=False)
        assert result.simulation.used_tasks == SIZES.rounds * SIZES.per_round
        assert "LearnerNotKept" not in {warning.reason for warning in result.warnings}
        with closing(sqlite3.connect(result.folder / "history.sqlite")) as history:
            report([at for (at,) in history.execute("SELECT created_at FROM versions WHERE version ORDER BY 1")])
