"""FedDyn (Acar et al. 2021, arXiv 2111.04264): the controller's side."""

from metisfl.extensions import Aggregation


class FedDyn(Aggregation):
    def aggregate(self, model, updates):
        learners = int(self.parameters["learners"])
        new_model = {}
        for name in model:
            total = sum(update.change[name] for update in updates)
            self.state[name] = self.state.get(name, 0.0) + total / learners  # This is -h / alpha in the paper.
            new_model[name] = model[name] + total / len(updates) + self.state[name]
        return new_model
