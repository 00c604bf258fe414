"""Results as the comparison writes them, with made-up figures."""

from typing import Any

from benchmarks.compare import plan
from benchmarks.compare.results import Results

MACHINE = {"cpu": "Some CPU", "cores": 2, "memory_gib": 8.0, "kernel": "6.1", "python": "3.11.7"}
VERSIONS: dict[str, dict[str, str | None]] = {
    "metisfl": {"metisfl-operator": "0.2.0", "numpy": "2.4.6"},
    "metisfl_cpp": {"metisfl": "1.0.0"},
    "flower": {"flwr": "1.42.0", "numpy": "2.4.6"},
    "nvflare": {"nvflare": "2.9.0", "grpcio": None},
}
SETUPS = {setup.system: setup for setup in plan.STRESS}
"""The last set-up of each system."""


def run(entries: list[dict[str, Any]]) -> Results:
    return Results("compare", "python -m benchmarks.compare", MACHINE, VERSIONS, "2026-01-31", "0123abc", entries)


def aggregations() -> Results:
    paths = (("metisfl", "FedAvg kernel", 0.02), ("metisfl", "engine", 0.025), ("flower", "aggregate", 0.125))
    return run(
        [
            _entry(system, seconds * factor, path=path, layout=layout)
            for layout, factor in (("uniform16", 1), ("housing", 2))
            for system, path, seconds in paths
        ]
    )


def rules() -> Results:
    found = (
        ("metisfl", "Median", 0.01),
        ("metisfl", "Krum", 0.02),
        ("flower", "Median", 0.5),
        ("flower", "Krum", 0.34),
    )
    return run([_entry(system, seconds, path=rule) for system, rule, seconds in found])


def rounds(**seconds: float) -> Results:
    """A run with these times for the stress test at 50 × 1M, by system."""
    return run([_entry(system, median, setup=SETUPS[system].words) for system, median in seconds.items()])


def _entry(system: str, seconds: float, **fields: str) -> dict[str, Any]:
    size = {"learners": 50, "parameters": 1_000_000, "layout": "uniform16"}
    return {"system": system, "setup": "", **size, "seconds_median": seconds, "repetitions": 3, **fields}
