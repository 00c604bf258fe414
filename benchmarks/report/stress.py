"""Tables from the stress test, `python -m benchmarks.compare --only stress`."""

from __future__ import annotations

from collections.abc import Callable

from benchmarks.compare import plan
from benchmarks.compare.work import size_name
from benchmarks.report import comparisons, words
from benchmarks.report.comparisons import Comparison, Query

SIZES: dict[str, Query] = {
    size_name(learners, parameters): {"learners": learners, "parameters": parameters}
    for learners, parameters in plan.STRESS_SIZES
}
NAMES = {
    plan.SAME_WORK: "this project",
    plan.DEFAULT: "this project with TLS and storage",
    **{setup: plan.SYSTEMS[setup.system] for setup in plan.OTHERS_STRESS},
}


def rounds(stress: Comparison) -> str:
    return _table(stress, "seconds_median", words.seconds)


def cpu(stress: Comparison) -> str:
    return _table(stress, "server_cpu_seconds", words.seconds)


def memory(stress: Comparison) -> str:
    return _table(stress, "server_peak_bytes", words.bytes_)


def phases(stress: Comparison) -> str:
    """The parts of a round in this project's default set-up."""
    rows = []
    for label, size in SIZES.items():
        if entry := stress.entry(**comparisons.of(plan.DEFAULT), **size):
            dispatch = entry["dispatch_seconds"]
            phase = entry["phase_seconds"]
            parts = (dispatch, phase["train"] - dispatch, phase["aggregate"], phase["commit"])
            rows.append([label, *map(words.seconds, parts)])
    return words.table(["Size", "Dispatch", "Uploads", "Aggregation", "Commit"], rows) if rows else words.NOT_MEASURED


def ahead(stress: Comparison, own: plan.Setup) -> str:
    """A clause on which systems were faster than a set-up of this project in the same run, and at which sizes."""
    clauses = []
    for setup in plan.OTHERS_STRESS:
        sizes = []
        for label, size in SIZES.items():
            factor = stress.factor({**comparisons.of(setup), **size}, {**comparisons.of(own), **size})
            if factor is not None and factor < 1:
                sizes.append(label)
        if sizes:
            clauses.append(f"{NAMES[setup]} is faster at {' and '.join(sizes)}")
    return ", and ".join(clauses) or "no other system is faster at any measured size"


def _table(stress: Comparison, field: str, spoken: Callable[[float], str]) -> str:
    def cell(entry: Query | None) -> str:
        return spoken(entry[field]) if entry else words.MISSING

    rows = []
    for label, size in SIZES.items():
        entries = [stress.entry(**comparisons.of(setup), **size) for setup in NAMES]
        if any(entries):
            rows.append([label, *map(cell, entries)])
    return words.table(["Size", *NAMES.values()], rows) if rows else words.NOT_MEASURED
