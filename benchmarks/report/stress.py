"""Tables from the stress test, `python -m benchmarks.compare --only stress`."""

from collections.abc import Mapping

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
    plan.ORIGINAL: plan.SYSTEMS[plan.ORIGINAL.system],
}


def memory(stress: Comparison) -> str:
    """The peak memory of this project's controller with its defaults, and of the original's."""
    setups = (plan.DEFAULT, plan.ORIGINAL)
    rows = []
    for label, size in SIZES.items():
        peaks = [stress.median("server_peak_bytes", **comparisons.of(setup), **size) for setup in setups]
        if any(peaks):
            rows.append([label, *(words.bytes_(peak) if peak else words.MISSING for peak in peaks)])
    return words.table(["Size", *(NAMES[setup] for setup in setups)], rows) if rows else words.NOT_MEASURED


def repeats(stress: Comparison) -> str:
    """Sentences that say of how many runs the figures are medians, and how many rounds a run has."""
    counts = []
    rounds: dict[str, int] = {}
    for label, size in SIZES.items():
        for setup in NAMES:
            if entries := stress.latest(**comparisons.of(setup), **size):
                counts.append(len(entries))
                rounds.setdefault(label, entries[0]["repetitions"])
    if not counts:
        return ""
    return f"{words.runs(counts)} {_timed_rounds(rounds)}"


def _timed_rounds(rounds: Mapping[str, int]) -> str:
    single = [label for label, count in rounds.items() if count == 1]
    several = [count for count in rounds.values() if count > 1]
    if not several:
        return "A run has one timed round."
    exception = f", but has only one at {words.listed(single)}" if single else ""
    return f"A run takes the median of {words.span(several)} rounds{exception}."


def against_original(stress: Comparison) -> str:
    """A sentence with the original's time over that of each of this project's set-ups; empty without results of all."""
    spans = []
    for own in (plan.SAME_WORK, plan.DEFAULT):
        factors = [
            stress.factor({**comparisons.of(plan.ORIGINAL), **size}, {**comparisons.of(own), **size})
            for size in SIZES.values()
        ]
        if not any(factors):
            return ""
        spans.append(words.span([round(factor, 1) for factor in factors if factor]))
    same_work, default = spans
    return (
        f"MetisFL 1.0 takes {same_work} times as long as this project, and {default} times as long as this project "
        "with TLS and storage."
    )
