"""Times a user's FedAvg on 25 updates of a million parameters: python -m benchmarks.experiments.own_rule"""

from __future__ import annotations

import statistics
import time
from collections.abc import Sequence
from pathlib import Path

import numpy as np

from metisfl.extensions import Aggregation, Update, Weights
from metisfl.spec.aggregation import AggregationSpec
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import aligned_zeros
from metisfl_bench.layouts import uniform16
from metisfl_controller.aggregation.registry import rule_of
from metisfl_controller.aggregation.rule import RuleContext, Staged

LEARNERS = 25
PARAMETERS = 1_000_000
RUNS = 7


class FedAvg(Aggregation):
    def aggregate(self, model: Weights, updates: Sequence[Update]) -> Weights:
        total = sum(update.weight for update in updates)
        result = {}
        for name in model:
            result[name] = model[name] + sum(update.weight / total * update.change[name] for update in updates)
        return result


def main() -> None:
    """The time includes what the controller does around the call: it decodes the updates and checks the result."""
    chance = np.random.default_rng(0)
    base, *models = chance.standard_normal((1 + LEARNERS, PARAMETERS), np.float32)
    examples = chance.integers(100, 1000, LEARNERS).tolist()
    uploads = [
        Staged(model.view(np.uint8), float(count), f"site-{number}", count)
        for number, (model, count) in enumerate(zip(models, examples, strict=True))
    ]
    spec = AggregationSpec.model_validate({"rule": "Custom", "custom": {"entrypoint": f"{__name__}:FedAvg"}})
    rule = rule_of(RuleContext(spec, Encoding(uniform16(PARAMETERS), Codec.FLOAT32), aligned_zeros, Path()))
    seconds = []
    for _ in range(RUNS):
        began = time.perf_counter()
        result = rule.finish(base.view(np.uint8), uploads)
        seconds.append(time.perf_counter() - began)
    expected = np.average(np.array(models, np.float64), axis=0, weights=examples)
    difference = np.abs(result.view(np.float32) - expected).max()
    print(f"median {1000 * statistics.median(seconds):.0f} ms, largest difference from float64 {difference:.1e}")


if __name__ == "__main__":
    main()
