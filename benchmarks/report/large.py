"""The table of `python -m benchmarks.large`. Each figure is the median of its runs."""

import statistics
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from benchmarks.large.cases import CASES, OWN, record_name
from benchmarks.report import words
from benchmarks.suite.records import figures_of

Json = dict[str, Any]

SITE_BASE_BYTES = 500_000_000
"""The memory of a site that does not depend on the model, such as PyTorch's."""


def measured(results: Path) -> dict[str, Json]:
    """The result of each case that has one."""
    return {name: result for name in CASES if (result := figures_of(results, record_name(name)))}


def repeats(results: Path) -> str:
    return words.runs([len(result["runs"][OWN]) for result in measured(results).values()])


def table(results: Path) -> str:
    """A row for each system of each case. Factors are relative to this project."""
    rows = []
    for name, result in measured(results).items():
        parameters = result["parameters"]
        label = f"{result['sites']} × {words.count(parameters)}"
        if note := CASES[name].note:
            label += f", {note}"
        own_seconds = _median(result["runs"][OWN], "round_seconds")
        for system, runs in result["runs"].items():
            seconds = _median(runs, "round_seconds")
            if system == OWN:
                row = [label, "this project", words.seconds(seconds)]
            else:
                row = ["", result["titles"][system], f"{words.seconds(seconds)} ({seconds / own_seconds:.2f} ×)"]
            site_bytes = max(0, _median(runs, "site_bytes") - SITE_BASE_BYTES)
            sizes = (_median(runs, "controller_bytes"), site_bytes, _median(runs, "disk_bytes"))
            rows.append(row + [f"{size / parameters:.1f}" for size in sizes])
    return words.table(["Sites × parameters", "System", "Round", "Controller", "Site", "Disk"], rows, left=2)


def _median(runs: Sequence[Mapping[str, float]], figure: str) -> float:
    return statistics.median(run[figure] for run in runs)
