"""Flower's simulation with its own FedAvg. It starts Ray, so run it only through `benchmarks.compare.isolation`."""

import time

from flwr.app import ArrayRecord, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.serverapp import ServerApp
from flwr.serverapp.strategy import FedAvg
from flwr.simulation import run_simulation

from benchmarks.experiments.simulators import work
from benchmarks.experiments.simulators.sizes import report
from benchmarks.experiments.simulators.work import SIZES

client = ClientApp()
server = ServerApp()
ends = []


@client.train()
def train(message, context):
    model = work.kept_model()
    model.load_state_dict(message.content["arrays"].to_torch_state_dict())
    work.train(model, int(context.node_config["partition-id"]))
    content = {"arrays": ArrayRecord(model.state_dict()), "metrics": MetricRecord({"num-examples": work.EXAMPLES})}
    return Message(RecordDict(content), reply_to=message)


class Timed(FedAvg):
    def aggregate_train(self, server_round, replies):
        replies = [reply for reply in replies if not reply.has_error()]
        assert len(replies) == SIZES.per_round
        result = super().aggregate_train(server_round, replies)
        ends.append(time.time())
        return result


@server.main()
def main(grid, context):
    strategy = Timed(
        fraction_train=SIZES.per_round / SIZES.clients,
        fraction_evaluate=0.0,
        min_train_nodes=SIZES.per_round,
        min_available_nodes=SIZES.clients,
    )
    strategy.start(grid=grid, initial_arrays=ArrayRecord(work.model().state_dict()), num_rounds=SIZES.rounds)


if __name__ == "__main__":
    ray = {"address": "local", "num_cpus": SIZES.workers, "resources": {"TPU": 0}, "include_dashboard": False}
    backend = {"init_args": ray, "client_resources": {"num_cpus": 1, "num_gpus": 0}}
    run_simulation(server, client, SIZES.clients, backend_config=backend)
    report(ends)
