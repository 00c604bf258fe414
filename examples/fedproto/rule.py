"""FedProto's server. The global model is the table of prototypes, so that each site can predict with the result."""

import numpy as np

from metisfl.extensions import Aggregation, Instruction


class FedProto(Aggregation):
    def instruct(self, learner):
        is_known = self.state.get("is_known", np.zeros(10, bool))
        return Instruction(values={"pull": float(self.parameters["lambda"]) * is_known})

    def aggregate(self, model, updates):
        sums = sum(update.values["sums"] for update in updates)
        counts = sum(update.values["counts"] for update in updates)
        is_seen = counts > 0
        self.state["is_known"] = self.state.get("is_known", False) | is_seen
        prototypes = model["prototypes"].copy()
        prototypes[is_seen] = sums[is_seen] / counts[is_seen, None]
        return {"prototypes": prototypes}
