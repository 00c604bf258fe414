"""The ClientApp and the ServerApp of Flower's deployment.

The model travels as one array, because each array takes two HTTP requests on each of the hops between the apps.
"""

from __future__ import annotations

from typing import Any

import torch
from flwr.app import Array, ArrayRecord, Context, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.serverapp import Grid, ServerApp

from benchmarks.compare.training import work
from benchmarks.compare.training.cases import Case
from benchmarks.compare.training.models import PROBLEMS

CASE = Case.given()

client = ClientApp()
server = ServerApp()


@client.train()
def train(message: Message, context: Context) -> Message:
    learner = int(context.node_config["partition-id"])
    model, loss = work.evaluate_and_train(CASE.model, learner, _unpacked(message.content["arrays"]))
    metrics = MetricRecord({"num-examples": PROBLEMS[CASE.model].train_examples, "loss": loss})
    return Message(RecordDict({"arrays": _packed(model), "metrics": metrics}), reply_to=message)


@server.main()
def serve(grid: Grid, context: Context) -> None:
    # Imported here because every task starts a new process for the ClientApp, which does not need it.
    from benchmarks.compare.training.flower_strategy import WatchedFedAvg

    initial = _packed(work.initial_model(CASE.model))
    WatchedFedAvg(_unpacked).start(grid=grid, initial_arrays=initial, num_rounds=CASE.most_rounds)


def _packed(model: torch.nn.Module) -> ArrayRecord:
    values = torch.cat([tensor.flatten().float() for tensor in model.state_dict().values()])
    return ArrayRecord({"model": Array(values.numpy())})


def _unpacked(arrays: ArrayRecord) -> dict[str, Any]:
    tensors = work.kept_model(CASE.model).state_dict()
    pieces = torch.from_numpy(arrays["model"].numpy()).split([tensor.numel() for tensor in tensors.values()])
    return {name: piece.view(tensors[name].shape) for name, piece in zip(tensors, pieces, strict=True)}
