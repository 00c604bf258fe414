"""Flower's own FedAvg, for its simulation and its deployment."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from flwr.app import ArrayRecord, Message
from flwr.serverapp.strategy import FedAvg

from benchmarks.compare.training import rounds
from benchmarks.compare.training.cases import Case

CASE = Case.given()


class WatchedFedAvg(FedAvg):
    """One message asks for both the evaluation and the training, so that the model travels once."""

    def __init__(self, weights_of: Callable[[ArrayRecord], dict[str, Any]]) -> None:
        super().__init__(fraction_evaluate=0.0, min_train_nodes=CASE.learners, min_available_nodes=CASE.learners)
        self._weights_of = weights_of

    def aggregate_train(self, server_round: int, replies: Iterable[Message]) -> Any:
        updates = [reply for reply in replies if not reply.has_error()]
        rounds.require_all_updates(len(updates))
        arrays, metrics = super().aggregate_train(server_round, updates)
        rounds.end_round(server_round, lambda: self._weights_of(arrays))
        return arrays, metrics
