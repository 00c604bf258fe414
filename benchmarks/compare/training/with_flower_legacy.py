"""Flower's `start_server` and `start_client`, with TLS. Run it only through `benchmarks.compare.isolation`.

These functions are deprecated, but only they keep a client's process between tasks, and they do not poll.
"""

from __future__ import annotations

import sys
from typing import Any

from flwr.client import NumPyClient, start_client
from flwr.common import ndarrays_to_parameters, parameters_to_ndarrays
from flwr.server import ServerConfig, start_server
from flwr.server.strategy import FedAvg

from benchmarks.compare.children import answers, free_ports
from benchmarks.compare.training import rounds, services, work
from benchmarks.compare.training.cases import Case
from benchmarks.compare.training.models import PROBLEMS

CASE = Case.given()
FOLDER = rounds.given_folder()


class Client(NumPyClient):
    def __init__(self, learner: int) -> None:
        self._learner = learner

    def fit(self, parameters: list[Any], config: dict[str, Any]) -> tuple[list[Any], int, dict[str, Any]]:
        model, loss = work.evaluate_and_train(CASE.model, self._learner, _named(parameters))
        return list(work.arrays_of(model).values()), PROBLEMS[CASE.model].train_examples, {"loss": loss}


class WatchedFedAvg(FedAvg):
    def aggregate_fit(self, server_round: int, results: list[Any], failures: list[Any]) -> Any:
        rounds.require_all_updates(len(results))
        parameters, metrics = super().aggregate_fit(server_round, results, failures)
        rounds.end_round(server_round, lambda: _named(parameters_to_ndarrays(parameters)))
        return parameters, metrics


def _named(arrays: list[Any]) -> dict[str, Any]:
    return dict(zip(work.tensor_names(CASE.model), arrays, strict=True))


def serve(address: str) -> None:
    initial = list(work.arrays_of(work.initial_model(CASE.model)).values())
    strategy = WatchedFedAvg(
        fraction_evaluate=0.0,
        min_fit_clients=CASE.learners,
        min_available_clients=CASE.learners,
        initial_parameters=ndarrays_to_parameters(initial),
    )
    certificate = (FOLDER / services.CERTIFICATE).read_bytes()
    certificates = (certificate, certificate, (FOLDER / services.KEY).read_bytes())
    config = ServerConfig(num_rounds=CASE.most_rounds)
    start_server(server_address=address, config=config, strategy=strategy, certificates=certificates)


def join(address: str, learner: str) -> None:
    root = (FOLDER / services.CERTIFICATE).read_bytes()
    start_client(server_address=address, client=Client(int(learner)).to_client(), root_certificates=root)


def deploy() -> None:
    (port,) = free_ports(1)
    address = f"{services.HOST}:{port}"
    services.write_certificate(FOLDER)
    program = (sys.executable, "-m", __spec__.name)
    with services.deployment({"FLWR_LOG_LEVEL": "ERROR"}) as started:
        started.start(*program, "serve", address)
        services.wait_for(started, lambda: answers(port), "the server")
        for learner in range(CASE.learners):
            started.start(*program, "join", address, str(learner))


if __name__ == "__main__":
    role, *arguments = sys.argv[1:] or ["deploy"]
    {"deploy": deploy, "serve": serve, "join": join}[role](*arguments)
