"""pfl-research with its own FedAvg. `torchrun` starts this module once for each core."""

from __future__ import annotations

import asyncio
import os
from typing import Any

import torch
from pfl.aggregate.simulate import SimulatedBackend
from pfl.algorithm import FederatedAveraging, NNAlgorithmParams
from pfl.callback.base import TrainingProcessCallback
from pfl.data import FederatedDataset, get_user_sampler
from pfl.data.dataset import Dataset
from pfl.hyperparam import NNEvalHyperParams, NNTrainHyperParams
from pfl.metrics import Metrics, Weighted
from pfl.model.pytorch import PyTorchModel

from benchmarks.compare.training import rounds, work
from benchmarks.compare.training.cases import Case
from benchmarks.compare.training.models import PROBLEMS

CASE = Case.given()
PROBLEM = PROBLEMS[CASE.model]


class EvaluatingFedAvg(FederatedAveraging):
    """Evaluates the held-out examples before the training. The built-in evaluation would also evaluate the training
    examples twice, which the other systems do not."""

    def train_one_user(self, initial_model_state: Any, model: Any, user_dataset: Any, central_context: Any) -> Any:
        _, held_out = work.examples_of(CASE.model, int(user_dataset.user_id))
        metrics = model.evaluate(Dataset(held_out))
        model.pytorch_model.train()
        update, _ = super().train_one_user(initial_model_state, model, user_dataset, central_context)
        return update, metrics


class Watcher(TrainingProcessCallback):
    def after_central_iteration(self, aggregate_metrics: Any, model: Any, *, central_iteration: int) -> Any:
        if os.environ["RANK"] == "0":
            rounds.end_round(central_iteration + 1, lambda: work.arrays_of(model.pytorch_model))
        return False, Metrics()


def _model() -> PyTorchModel:
    module = work.initial_model(CASE.model)

    @torch.no_grad()
    def metrics(inputs: torch.Tensor, targets: torch.Tensor) -> dict[str, Weighted]:
        module.eval()
        return {"loss": Weighted.from_unweighted(module.loss(inputs, targets).item())}

    module.loss = lambda inputs, targets: PROBLEM.loss(module(inputs), targets)
    module.metrics = metrics
    # By itself, pfl-research would not average the statistics of batch normalisation.
    statistics = {name: buffer for name, buffer in module.named_buffers() if buffer.is_floating_point()}
    central_optimizer = torch.optim.SGD([*module.parameters(), *statistics.values()], lr=1.0)
    model = PyTorchModel(module, torch.optim.SGD, central_optimizer)
    model.variable_map.update(statistics)
    return model


def _dataset(learner: int) -> Dataset:
    train, _ = work.examples_of(CASE.model, learner)
    return Dataset(train, user_id=str(learner))


if __name__ == "__main__":
    asyncio.set_event_loop(asyncio.new_event_loop())  # pfl-research expects that Python creates one.
    learners = FederatedDataset(_dataset, get_user_sampler("minimize_reuse", list(range(CASE.learners))))
    EvaluatingFedAvg().run(
        # The built-in evaluation only runs in the first round, which is not timed.
        NNAlgorithmParams(
            CASE.most_rounds, evaluation_frequency=CASE.most_rounds, train_cohort_size=CASE.learners, val_cohort_size=0
        ),
        SimulatedBackend(learners, None),
        _model(),
        NNTrainHyperParams(
            local_num_epochs=1, local_learning_rate=work.LEARNING_RATE, local_batch_size=PROBLEM.batch_size
        ),
        NNEvalHyperParams(local_batch_size=None),
        callbacks=[Watcher()],
        send_metrics_to_platform=False,
    )
