"""The command line of a system's process: `PART WORK OPTIONS`, the work as JSON."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any

from benchmarks.compare.children import CompareError, exit_on_sigterm
from benchmarks.compare.output import finish
from benchmarks.compare.work import Work

Aggregations = Callable[[Work], list[dict[str, Any]]]


def main(aggregation: Aggregations, rounds: Callable[..., dict[str, Any]], rules: Aggregations | None = None) -> None:
    """Print the results, or why there are none, as one JSON object: {"results": [...]} or {"error": "..."}."""
    exit_on_sigterm()
    mode, work_json, *options = sys.argv[1:]
    work = Work.from_json(work_json)
    try:
        if mode == "stress":
            results = [rounds(work, *options)]
        elif mode == "rules" and rules is not None:
            results = rules(work)
        else:
            results = aggregation(work)
        finish({"results": results})
    except CompareError as error:
        finish({"error": str(error)})
