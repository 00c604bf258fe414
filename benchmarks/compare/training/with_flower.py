"""Flower's simulation with its own FedAvg. It starts Ray, so run it only through `benchmarks.compare.isolation`.

Each worker keeps one model. `run_simulation` keeps the messages in memory, whereas `flwr run` passes them through a
SuperLink.
"""

from __future__ import annotations

import os

from flwr.app import ArrayRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.serverapp import Grid, ServerApp
from flwr.simulation import run_simulation

from benchmarks.compare.training import work
from benchmarks.compare.training.cases import Case
from benchmarks.compare.training.flower_strategy import WatchedFedAvg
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


@server.main()
def serve(grid: Grid, context: Context) -> None:
    strategy = WatchedFedAvg(lambda arrays: {name: array.numpy() for name, array in arrays.items()})
    initial = ArrayRecord(work.initial_model(CASE.model).state_dict())
    strategy.start(grid=grid, initial_arrays=initial, num_rounds=CASE.most_rounds)


if __name__ == "__main__":
    cores = len(os.sched_getaffinity(0))
    ray = {"address": "local", "num_cpus": cores, "resources": {"TPU": 0}, "include_dashboard": False}
    backend = {"init_args": ray, "client_resources": {"num_cpus": 1, "num_gpus": 0}}
    run_simulation(server, client, CASE.learners, backend_config=backend)
