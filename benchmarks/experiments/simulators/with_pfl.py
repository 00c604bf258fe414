"""pfl-research with its own FedAvg. `torchrun` starts this module once for each worker."""

import asyncio
import os
import time

import torch
from pfl.aggregate.simulate import SimulatedBackend
from pfl.algorithm import FederatedAveraging, NNAlgorithmParams
from pfl.callback.base import TrainingProcessCallback
from pfl.data import FederatedDataset, get_user_sampler
from pfl.data.dataset import Dataset
from pfl.hyperparam import NNEvalHyperParams, NNTrainHyperParams
from pfl.metrics import Metrics, Weighted
from pfl.model.pytorch import PyTorchModel

from benchmarks.experiments.simulators import work
from benchmarks.experiments.simulators.sizes import BATCH, LEARNING_RATE, report
from benchmarks.experiments.simulators.work import SIZES

ends = []
batch_sizes = []


class Timer(TrainingProcessCallback):
    def after_central_iteration(self, aggregate_metrics, model, *, central_iteration):
        ends.append(time.time())
        return False, Metrics()


def loss(inputs, labels):
    batch_sizes.append(len(labels))
    return torch.nn.functional.cross_entropy(model(inputs), labels)


if __name__ == "__main__":
    asyncio.set_event_loop(asyncio.new_event_loop())  # pfl-research expects that Python creates one.
    torch.manual_seed(0)  # Each worker builds the initial model itself.
    model = work.model()
    model.loss = loss
    model.metrics = lambda inputs, labels: {"examples": Weighted(len(labels), 1)}
    data = FederatedDataset(
        lambda client: Dataset(work.examples_of(client), user_id=str(client)),
        get_user_sampler("random", list(range(SIZES.clients))),
    )
    FederatedAveraging().run(
        # It only evaluates in the first round, which is not counted.
        NNAlgorithmParams(
            SIZES.rounds, evaluation_frequency=SIZES.rounds, train_cohort_size=SIZES.per_round, val_cohort_size=0
        ),
        SimulatedBackend(data, None),
        PyTorchModel(model, torch.optim.SGD, torch.optim.SGD(model.parameters(), 1.0)),
        NNTrainHyperParams(local_num_epochs=1, local_learning_rate=LEARNING_RATE, local_batch_size=BATCH),
        NNEvalHyperParams(local_batch_size=None),
        callbacks=[Timer()],
        send_metrics_to_platform=False,
    )

    worker = int(os.environ.get("RANK", "0"))
    own_tasks = SIZES.rounds * len(range(worker, SIZES.per_round, SIZES.workers))
    assert batch_sizes == [BATCH] * (own_tasks * work.EXAMPLES // BATCH), "it has not trained its share of the clients"
    if worker == 0:
        report(ends)
