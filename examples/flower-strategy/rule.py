"""Runs an unchanged Strategy of Flower inside a rule."""

from types import SimpleNamespace

from flwr.common import Code, FitRes, Status, ndarrays_to_parameters, parameters_to_ndarrays
from flwr.server.strategy import FedMedian

from metisfl.extensions import Aggregation, Instruction


def strategy():
    return FedMedian(on_fit_config_fn=lambda server_round: {"step": 0.5 / server_round**0.5})


class FlowerStrategy(Aggregation):
    def instruct(self, learner):
        clients = SimpleNamespace(num_available=lambda: 1, sample=lambda **_: [learner])
        [(_, request)] = strategy().configure_fit(self.round, ndarrays_to_parameters([]), clients)
        return Instruction(values=request.config)

    def aggregate(self, model, updates):
        results = []
        for update in updates:
            trained = ndarrays_to_parameters([model[name] + update.change[name] for name in model])
            metrics = {**update.metrics, **update.values}
            results.append((update.learner, FitRes(Status(Code.OK, ""), trained, update.examples, metrics)))
        parameters, _ = strategy().aggregate_fit(self.round, results, [])
        return dict(zip(model, parameters_to_ndarrays(parameters), strict=True))
