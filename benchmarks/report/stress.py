"""Tables from the stress test, `python -m benchmarks.compare --only stress`."""

from __future__ import annotations

from benchmarks.compare import plan
from benchmarks.compare.work import size_name
from benchmarks.report import comparisons, words
from benchmarks.report.comparisons import Comparison, Query

SIZES: dict[str, Query] = {
    size_name(learners, parameters): {"learners": learners, "parameters": parameters}
    for learners, parameters in plan.STRESS_SIZES.values()
}
NAMES = {
    plan.SAME_WORK: "this project",
    plan.DEFAULT: "this project with TLS and storage",
    **{setup: plan.SYSTEMS[setup.system] for setup in plan.OTHERS_STRESS},
}


def servers(stress: Comparison) -> str:
    """The CPU time of this project's controller with its defaults, and the peak memory of each system's server."""
    setups = (plan.DEFAULT, *plan.OTHERS_STRESS)
    rows = []
    for label, size in SIZES.items():
        cpu_seconds = stress.median("server_cpu_seconds", **comparisons.of(plan.DEFAULT), **size)
        if cpu_seconds is None:
            continue
        peaks = [stress.median("server_peak_bytes", **comparisons.of(setup), **size) for setup in setups]
        memory = [words.bytes_(peak) if peak else words.MISSING for peak in peaks]
        rows.append([label, words.seconds(cpu_seconds), *memory])
    head = ["Size", "Controller's CPU time", "Controller's memory", *(NAMES[setup] for setup in plan.OTHERS_STRESS)]
    return words.table(head, rows) if rows else words.NOT_MEASURED


def repeats(stress: Comparison) -> str:
    """A sentence that says of how many runs the figures are medians."""
    counts = [len(stress.latest(**comparisons.of(setup), **size)) for setup in NAMES for size in SIZES.values()]
    return words.runs([count for count in counts if count] or [1])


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
            clauses.append(f"{NAMES[setup]} is faster at {words.listed(sizes)}")
    return ", and ".join(clauses) or "no other system is faster at any size at which it ran in turn with this project"
