"""The classes of the value Custom. The rule depends on its state, on the round, and on what learners report."""

import numpy as np

from metisfl.extensions import Aggregation, Selection


class Rule(Aggregation):
    def aggregate(self, model, updates):
        weights = [update.weight * (update.steps + update.examples) for update in updates]
        for name in model:
            mean = np.average([update.change[name] for update in updates], axis=0, weights=weights)
            self.state[name] = self.state.get(name, 0) / self.round + mean
        return {name: values + self.state[name] for name, values in model.items()}


class InTurn(Selection):
    def select(self, candidates, count):
        return sorted(candidates, key=lambda candidate: (candidate.last_round, candidate.rounds))[:count]
