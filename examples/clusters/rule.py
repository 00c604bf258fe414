"""Clustered training: sites whose classes look alike share a model."""

from collections import defaultdict

import numpy as np

from metisfl.extensions import Aggregation, Instruction


class Clusters(Aggregation):
    def instruct(self, learner):
        cluster = self.state.get(f"cluster/{learner}")  # A site has none before its first update.
        return Instruction() if cluster is None else Instruction(model=f"cluster-{cluster}")

    def aggregate(self, model, updates):
        descriptors = np.array([update.values["class_means"].ravel() for update in updates])
        if "centres" not in self.state:
            self.state["centres"] = farthest_apart(descriptors, int(self.parameters["clusters"]))

        members = defaultdict(list)
        for update, cluster in zip(updates, distances(descriptors, self.state["centres"]).argmin(axis=1), strict=True):
            self.state[f"cluster/{update.learner}"] = cluster
            members[f"cluster-{cluster}"].append(update)

        for_new_sites = self.mean_model(model, updates)
        self.models |= {name: self.mean_model(model, group) for name, group in members.items()}
        return for_new_sites

    def mean_model(self, model, updates):
        """Average the trained models. Each is the model that its learner got, plus its change."""
        weights = [update.weight for update in updates]
        mean = {}
        for name in model:
            trained = [self.models.get(update.model, model)[name] + update.change[name] for update in updates]
            mean[name] = np.average(trained, axis=0, weights=weights)
        return mean


def farthest_apart(points, count):
    """Begin with the first point, and add the one that is farthest from those chosen until there are `count`."""
    chosen = [0]
    while len(chosen) < count:
        chosen.append(distances(points, points[chosen]).min(axis=1).argmax())
    return points[chosen]


def distances(points, centres):
    return np.linalg.norm(points[:, None] - centres, axis=2)
