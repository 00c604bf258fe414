"""Tables from the results of `python -m benchmarks.compare`.

The machine's speed changes from one run to the next. Another system's time is therefore only ever divided by this
project's time from the same run.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from benchmarks.compare import plan
from benchmarks.compare.results import Results, file_of, read_runs
from benchmarks.compare.work import size_name
from benchmarks.report import words
from benchmarks.report.words import MISSING

Query = Mapping[str, Any]
"""Values that an entry of the results must have, such as its system and size."""

OWN = "metisfl"
ENGINE: Query = {"system": OWN, "path": "engine"}
SIZES: dict[str, Query] = {
    size_name(learners, parameters): {"learners": learners, "parameters": parameters}
    for learners, parameters in plan.ROUND_SIZES
}


@dataclass(frozen=True)
class Comparison:
    """The runs of one part, the newest first."""

    runs: Sequence[Results]

    @classmethod
    def read(cls, folder: Path, part: str) -> Comparison:
        return cls(read_runs(file_of(folder, part)))

    def entry(self, **query: Any) -> dict[str, Any] | None:
        """All figures of the newest run that has measured this."""
        return next((entry for run in self.runs for entry in _entries(run, query)), None)

    def seconds(self, **query: Any) -> float | None:
        """The median of the newest run that has measured this."""
        entry = self.entry(**query)
        return None if entry is None else float(entry["seconds_median"])

    def factor(self, query: Query, reference: Query) -> float | None:
        """The median of the newest run that has measured `query`, divided by that of `reference` in the same run."""
        for run in self.runs:
            if seconds := _seconds(run, query):
                own = _seconds(run, reference)
                return seconds / own if own else None
        return None

    def values(self, name: str, **query: Any) -> list[Any]:
        """The different values of a field in the entries that match, in the order of the files."""
        return list(dict.fromkeys(entry[name] for run in self.runs for entry in _entries(run, query)))


def of(setup: plan.Setup) -> Query:
    return {"system": setup.system, "setup": setup.words}


def name(system: str, how: str = "") -> str:
    return f"{plan.SYSTEMS[system]}: {how}" if how else plan.SYSTEMS[system]


def own_rounds(rounds: Comparison) -> str:
    """The times of this project's set-ups and of bare sockets."""
    rows = []
    for setup in plan.ROUNDS:
        if setup in plan.OTHERS_ROUNDS:
            continue
        is_plain_baseline = setup.system != OWN and not setup.options
        label = plan.SYSTEMS[setup.system] if is_plain_baseline else setup.words
        rows.append([label, *_round_times(rounds, setup, SIZES)])
    return words.table(["Set-up", *SIZES], rows)


def round_factors(rounds: Comparison, setup: plan.Setup) -> list[float | None]:
    """For each of SIZES, a set-up's time relative to that of this project's default set-up."""
    return [rounds.factor({**of(setup), **size}, {**of(plan.DEFAULT), **size}) for size in SIZES.values()]


def others_rounds(rounds: Comparison) -> str:
    """The times of the other systems at the sizes that any of them has."""
    sizes = {}
    for label, size in SIZES.items():
        if any(rounds.seconds(**of(setup), **size) for setup in plan.OTHERS_ROUNDS):
            sizes[label] = size
    rows = [[name(setup.system, setup.words), *_round_times(rounds, setup, sizes)] for setup in plan.OTHERS_ROUNDS]
    return words.table(["System", *sizes], rows)


def aggregation(means: Comparison) -> str:
    """A row for each function of each system, and a column for each layout."""
    layouts = means.values("layout")
    rows = []
    for system in plan.SYSTEMS:
        for path in means.values("path", system=system):
            function = {"system": system, "path": path}
            cells = [_cell(means, {**function, "layout": each}, {**ENGINE, "layout": each}) for each in layouts]
            rows.append([name(system, path), *cells])
    return words.table(["Function", *layouts], rows) if rows else words.NOT_MEASURED


def rules(robust: Comparison) -> str:
    """A row for each robust rule, and a column for each system."""
    systems = [setup.system for setup in plan.RULES]
    rows = []
    for rule in robust.values("path"):
        own = {"system": OWN, "path": rule}
        cells = [_cell(robust, {"system": system, "path": rule}, own) for system in systems]
        rows.append([rule, *cells])
    return words.table(["Rule", *map(name, systems)], rows) if rows else words.NOT_MEASURED


def _round_times(rounds: Comparison, setup: plan.Setup, sizes: Mapping[str, Query]) -> list[str]:
    return [words.optional_seconds(rounds.seconds(**of(setup), **size)) for size in sizes.values()]


def _cell(comparison: Comparison, query: Query, reference: Query) -> str:
    seconds = comparison.seconds(**query)
    factor = comparison.factor(query, reference)
    if seconds is None:
        return MISSING
    if factor is None or query["system"] == OWN:
        return words.seconds(seconds)
    return f"{words.seconds(seconds)} ({words.times(factor)})"


def _seconds(run: Results, query: Query) -> float | None:
    return next((float(entry["seconds_median"]) for entry in _entries(run, query)), None)


def _entries(run: Results, query: Query) -> list[dict[str, Any]]:
    return [entry for entry in run.results if _matches(entry, query)]


def _matches(entry: Mapping[str, Any], query: Query) -> bool:
    return all(entry.get(key) == value for key, value in query.items())
