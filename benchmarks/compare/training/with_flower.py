"""Flower's simulation with its own FedAvg. It starts Ray, so run it only through `benchmarks.compare.isolation`.

Each worker keeps one model. One message asks for both the evaluation and the training, so that the model travels once.
`run_simulation` keeps the messages in memory, whereas `flwr run` passes them through a SuperLink.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from typing import Any

from flwr.app import ArrayRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.serverapp import Grid, ServerApp
from flwr.serverapp.strategy import FedAvg
from flwr.simulation import run_simulation

from benchmarks.compare.training import rounds, work
from benchmarks.compare.training.cases import Case
from benchmarks.compare.training.models import PROBLEMS

CASE = Case.given()
EXAMPLES = PROBLEMS[CASE.model].train_examples

client = ClientApp()
server = ServerApp()


@client.train()
def train(message: Message, context: Context) -> Message:
    learner = int(context.node_config["partition-id"])
    model, loss = work.evaluate_and_train(CASE.model, learner, message.content["arrays"].to_torch_state_dict())
    metrics = MetricRecord({"num-examples": EXAMPLES, "loss": loss})
    return Message(RecordDict({"arrays": ArrayRecord(model.state_dict()), "metrics": metrics}), reply_to=message)


class WatchedFedAvg(FedAvg):
    def aggregate_train(self, server_round: int, replies: Iterable[Message]) -> Any:
        updates = [reply for reply in replies if not reply.has_error()]
        if len(updates) != CASE.learners:
            raise RuntimeError(f"{len(updates)} of {CASE.learners} updates arrived in round {server_round}")
        arrays, metrics = super().aggregate_train(server_round, updates)
        rounds.end_round(server_round, lambda: {name: array.numpy() for name, array in arrays.items()})
        return arrays, metrics


@server.main()
def serve(grid: Grid, context: Context) -> None:
    strategy = WatchedFedAvg(fraction_evaluate=0.0, min_train_nodes=CASE.learners, min_available_nodes=CASE.learners)
    initial = ArrayRecord(work.initial_model(CASE.model).state_dict())
    strategy.start(grid=grid, initial_arrays=initial, num_rounds=CASE.most_rounds)


if __name__ == "__main__":
    cores = len(os.sched_getaffinity(0))
    ray = {"address": "local", "num_cpus": cores, "resources": {"TPU": 0}, "include_dashboard": False}
    backend = {"init_args": ray, "client_resources": {"num_cpus": 1, "num_gpus": 0}}
    run_simulation(server, client, CASE.learners, backend_config=backend)
