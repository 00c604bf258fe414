"""An aggregation rule that runs the strategy of a Flower app. `metisfl new --from` writes a subclass of it."""

import pickle
import zlib
from collections.abc import Mapping, Sequence
from contextlib import nullcontext, suppress
from pkgutil import resolve_name
from typing import Any, ClassVar
from weakref import WeakKeyDictionary

import numpy as np

from metisfl.archive.rule_state import FLOWER_CONFIG, FLOWER_STRATEGY
from metisfl.extensions import Aggregation, Instruction, Update, Weights
from metisfl_learner.adapters.flower.kept_strategy import KeptStrategy
from metisfl_learner.adapters.flower.recorded_server import RecordedMessages
from metisfl_learner.adapters.flower.results import Result, aggregate
from metisfl_learner.adapters.flower.server_probe import FIRST_NODE, ProbedServer, common_config, probe
from metisfl_learner.adapters.flower.values import config_value

_RUNNING: WeakKeyDictionary[type, tuple[KeptStrategy, bytes | None]] = WeakKeyDictionary()
"""Each rule's strategy with its latest dump, if any. A server may load data, so it is not started in every round."""


class StrategyRule(Aggregation):
    """Runs a ServerApp up to its first message, and then calls its strategy to configure and aggregate each round."""

    app: ClassVar[str]
    """The ServerApp as "module:attribute"."""
    run_config: ClassVar[Mapping[str, Any]]
    nodes: ClassVar[int]
    recorded: ClassVar[RecordedMessages]
    """The configs that the clients have. From round 2, they get the entries that the strategy changes as values."""
    checks_requests: ClassVar[bool] = False
    """Whether to fail if the strategy asks for what the move refuses. It is set if the move could not find that out."""

    @classmethod
    def start(cls) -> None:
        """Start the server. Call this on import, because clients may need the files that the server prepares."""
        _RUNNING[cls] = KeptStrategy(cls.start_server()), None

    @classmethod
    def start_server(cls) -> ProbedServer:
        return probe(resolve_name(cls.app), cls.run_config, cls.nodes)

    def instruct(self, learner: str) -> Instruction:
        # Even without values, this method lets clients send the metrics that are not numbers.
        del learner
        config = self.state.get(FLOWER_CONFIG)
        return Instruction(values={} if config is None else pickle.loads(config.tobytes()))

    def aggregate(self, model: Weights, updates: Sequence[Update]) -> Weights:
        kept = self._strategy(model)
        probed = kept.probed
        sent = _completed(model, probed.weights)
        earlier_values = self.instruct("").values
        # As in Flower, a round in which the strategy asks no client leaves the model as it is.
        is_skipped = self.state.pop(FLOWER_CONFIG, None) is None and not probed.requests(self.round, True, sent)

        results = []
        for update in sorted(updates, key=_node):
            trained = _completed({name: model[name] + update.change[name] for name in model}, probed.weights)
            metrics = {**update.metrics, **dict.fromkeys(update.undefined_metrics, np.nan)}
            results.append(Result(_node(update), trained, update.examples, metrics, update.values))
        aggregated = sent if is_skipped else aggregate(probed, probed.strategy, self.round, results) or sent

        # The learners need the next config before they train. The app may have none after its last round, and a
        # schedule that goes on must not add values to the last evaluation.
        is_last = self.round == probed.rounds
        with suppress(Exception) if is_last else nullcontext():
            if (changes := self._next_changes(probed, aggregated)) is not None:
                values = {key: config_value(changes[key]) for key in changes if not is_last or key in earlier_values}
                self.state[FLOWER_CONFIG] = np.frombuffer(pickle.dumps(values), np.uint8)

        dumped = kept.dump()
        self.state[FLOWER_STRATEGY] = np.frombuffer(dumped, np.uint8)
        _RUNNING[type(self)] = kept, dumped
        return {name: aggregated[name] for name in model}

    def _next_changes(self, probed: ProbedServer, model: Weights) -> dict[str, Any] | None:
        """Configure the next round. Return the entries that differ from the recorded ones, or None if nobody trains."""
        requests = probed.requests(self.round + 1, True, model)
        if not requests:
            return None
        if self.checks_requests:
            common_config(requests, model)
        recorded = self.recorded.config_of(self.round + 1)
        return {key: value for key, value in requests[0].config.items() if value != recorded.get(key)}

    def _strategy(self, model: Weights) -> KeptStrategy:
        """Return the strategy as the previous round has left it."""
        stored = self.state[FLOWER_STRATEGY].tobytes() if FLOWER_STRATEGY in self.state else b""
        kept, dumped = _RUNNING.pop(type(self), (None, None))
        if kept is None or dumped not in (None, stored):
            kept, dumped = KeptStrategy(self.start_server()), None
        if dumped is None:
            if stored:
                kept.load(stored)
            else:
                kept.start_from(_completed(model, kept.probed.weights))
        return kept


def _completed(model: Weights, initial: Weights) -> dict[str, Any]:
    """Return a model in the app's order and dtypes. Rules get no integers, so those have their `initial` values."""
    if not initial:  # A client has provided a list of arrays. Its integers are usually counters of batches.
        return {str(index): np.array(model.get(str(index), 0)) for index in range(max(map(int, model)) + 1)}
    return {name: np.array(model.get(name, array), array.dtype) for name, array in initial.items()}


def _node(update: Update) -> int:
    """Return the id of a learner's node. In the group that the move writes, it is the one that the client sees."""
    group, _, ordinal = update.learner.rpartition("-")
    return FIRST_NODE + int(ordinal) if group == "site" else zlib.crc32(update.learner.encode()) | 1 << 31
