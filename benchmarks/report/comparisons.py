"""Tables from the results of `python -m benchmarks.compare`.

The machine's speed changes from one run to the next. Another system's time is therefore only ever divided by this
project's time from the same run.
"""

import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from benchmarks.compare import plan
from benchmarks.compare.results import Results, file_of, read_runs
from benchmarks.report import words
from benchmarks.report.words import MISSING

Query = Mapping[str, Any]
"""Values that an entry of the results must have, such as its system and size."""

OWN = "metisfl"
ENGINE: Query = {"system": OWN, "path": "engine"}


@dataclass(frozen=True)
class Comparison:
    """The runs of one part, the newest first."""

    runs: Sequence[Results]

    @classmethod
    def read(cls, folder: Path, part: str) -> Comparison:
        """Read the runs from the machine of the newest run, so that no table mixes machines."""
        runs = read_runs(file_of(folder, part))
        return cls([run for run in runs if run.machine == runs[0].machine])

    def latest(self, **query: Any) -> list[dict[str, Any]]:
        """The entries of the newest run that has measured this. There are several if it has measured it repeatedly."""
        return next((entries for run in self.runs if (entries := _entries(run, query))), [])

    def median(self, figure: str, **query: Any) -> float | None:
        """The median of a figure in the newest run that has measured this."""
        values = [entry[figure] for entry in self.latest(**query)]
        return statistics.median(values) if values else None

    def seconds(self, **query: Any) -> float | None:
        return self.median("seconds_median", **query)

    def run_with(self, query: Query) -> Comparison:
        """Only the newest run that has measured this."""
        return Comparison([run for run in self.runs if _entries(run, query)][:1])

    def factor(self, query: Query, reference: Query) -> float | None:
        """The time in the newest run that has measured `query`, divided by that of `reference` in the same run."""
        run = self.run_with(query)
        seconds = run.seconds(**query)
        own = run.seconds(**reference)
        return seconds / own if seconds and own else None

    def values(self, name: str, **query: Any) -> list[Any]:
        """The different values of a field in the entries that match, in the order of the files."""
        return list(dict.fromkeys(entry[name] for run in self.runs for entry in _entries(run, query)))


def of(setup: plan.Setup) -> Query:
    return {"system": setup.system, "setup": setup.words}


def name(system: str, how: str = "") -> str:
    return f"{plan.SYSTEMS[system]}: {how}" if how else plan.SYSTEMS[system]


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


def _cell(comparison: Comparison, query: Query, reference: Query) -> str:
    seconds = comparison.seconds(**query)
    factor = comparison.factor(query, reference)
    if seconds is None:
        return MISSING
    if factor is None or query["system"] == OWN:
        return words.seconds(seconds)
    return words.seconds_and_factor(seconds, factor)


def _entries(run: Results, query: Query) -> list[dict[str, Any]]:
    return [entry for entry in run.results if _matches(entry, query)]


def _matches(entry: Mapping[str, Any], query: Query) -> bool:
    return all(entry.get(key) == value for key, value in query.items())
