"""`metisfl.simulate` with a TorchLearner that is kept across clients."""

import sqlite3
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import metisfl
from benchmarks.experiments.simulators.sizes import BATCH, LEARNING_RATE, Sizes, report

MAX_CONNECTED = 10_000


def simulate(sizes: Sizes) -> list[float]:
    """Run the simulation, and return the time at which each round ended."""
    connected = min(sizes.clients, MAX_CONNECTED)
    spec = {
        "learner": {"entrypoint": f"{__package__}.learners:{'Large' if sizes.parameters else ''}Client"},
        "learnerGroups": [{"name": "clients", "replicas": connected}],
        "training": {"batchSize": BATCH, "learningRate": str(LEARNING_RATE)},
        "selection": {"type": "Random", "random": {"fraction": str(sizes.per_round / connected)}},
        "termination": {"maxRounds": sizes.rounds},
    }
    federation = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "a"}, "spec": spec}
    population = {"maxConnected": connected, "groups": [{"name": "clients", "clients": sizes.clients}]}
    with TemporaryDirectory() as folder:
        output = Path(folder, "out")
        result = metisfl.simulate(
            federation, population=population, workers=sizes.workers, output=output, progress=False
        )
        assert result.simulation.used_tasks == sizes.rounds * sizes.per_round
        assert "is created for each task" not in (output / "logs" / "worker-0.log").read_text()
        with closing(sqlite3.connect(output / "history.sqlite")) as history:
            return [at for (at,) in history.execute("SELECT created_at FROM versions WHERE version ORDER BY 1")]


if __name__ == "__main__":
    report(simulate(Sizes.given()))
