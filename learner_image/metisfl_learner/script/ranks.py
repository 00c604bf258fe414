"""Combines the metrics of a script's ranks into those of its site."""

import math
from collections import Counter
from collections.abc import Sequence

import numpy as np

from metisfl.faults import Warn
from metisfl.metrics.pooled import POOLED_METRICS
from metisfl.metrics.tokens import total_tokens
from metisfl.text import listed
from metisfl_learner.adapters.common import ExampleMeans, is_undefined
from metisfl_learner.script.exchange import Message


def training_metrics(replies: Sequence[Message]) -> dict[str, float]:
    """Return the mean of the ranks that report each metric. Ranks take their steps together, so they count equally."""
    means = ExampleMeans()
    for reply in replies:
        means.add(reply["metrics"], 1)
    return means.result()


def site_evaluation(replies: Sequence[Message], test_examples: int, warn: Warn) -> Message:
    """Combine the ranks' replies into the arguments of the site's `Evaluation`.

    If the ranks' examples add up to the site's, each has evaluated a part, and their metrics are averaged. Otherwise,
    rank 0's reply is used, with a warning if the others differ: it may cover only its own part, or already the total.
    """
    parts = [reply for reply in replies if "examples" in reply]
    # A DistributedSampler repeats examples to give all ranks equally many.
    repeated_examples = sum(part["examples"] for part in parts) - test_examples
    are_parts_of_site = len(parts) > 1 and 0 <= repeated_examples < len(replies)
    if are_parts_of_site:
        return _combined(parts)

    if differing := _differing_metrics(replies):
        warn(
            "RanksDisagree",
            f"the ranks of the script return different values of {listed(differing)}, and only those of rank 0 are "
            "reported; if each rank evaluates a part, return Evaluation(examples of this rank, metrics), and if rank 0 "
            "has the site's metrics, return None in the others",
        )
    return replies[0]


def _differing_metrics(replies: Sequence[Message]) -> list[str]:
    """Return the names of rank 0's metrics for which another rank reports a different value."""
    differing = []
    for name, value in replies[0]["metrics"].items():
        values = [reply.get("metrics", {}).get(name, value) for reply in replies]
        if not np.allclose(values, value, rtol=1e-3, equal_nan=True):
            differing.append(name)
    return differing


def _combined(parts: Sequence[Message]) -> Message:
    """Merge the ranks' evaluations: average their metrics by examples or tokens, and add up their pooled sums."""
    tokens = total_tokens([(_measured(part), part["metric_tokens"]) for part in parts])
    means = ExampleMeans()
    counts = Counter[str]()
    undefined = {}
    sums: Message = {}
    for part in parts:
        for name, value in part["metrics"].items():
            count = part["metric_examples"].get(name, part["examples"])
            if _has_no_tokens(part, name) or (count and is_undefined(name, value)):
                undefined[name] = value
            elif count:
                means.add({name: value}, part["metric_tokens"][name] if tokens.get(name) else count)
                counts[name] += count
        for name, values in part["sums"].items():
            add = POOLED_METRICS[name].add if name in POOLED_METRICS else np.add
            part_sums = np.array(values, np.float64)
            sums[name] = add(sums[name], part_sums) if name in sums else part_sums

    examples = sum(part["examples"] for part in parts)
    # Only metrics that do not cover all examples need a count of their own.
    metric_examples = {name: count for name, count in counts.items() if count != examples}
    return {
        "examples": examples,
        "metrics": undefined | means.result(),
        "metric_examples": metric_examples,
        "metric_tokens": tokens,
        "sums": sums,
    }


def _measured(part: Message) -> set[str]:
    """Return the metrics to which a rank contributes."""
    metrics = part["metrics"].items()
    return {name for name, value in metrics if not (_has_no_tokens(part, name) or is_undefined(name, value))}


def _has_no_tokens(part: Message, name: str) -> bool:
    """Return whether a rank's metric is a mean over no tokens, whose NaN does not show that the model has diverged."""
    return part["metric_tokens"].get(name) == 0 and math.isnan(part["metrics"][name])
