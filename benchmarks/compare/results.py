"""The files of results. Each is a JSON list of runs, with all that is needed to judge and to repeat them."""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from datetime import date
from pathlib import Path
from typing import Any

from benchmarks.suite.records import current_commit

_IDENTITY = ("system", "setup", "path", "learners", "parameters", "layout")


@dataclass
class Results:
    """One run of the command. `results` has an entry for each measurement of a system at a size, with a path or set-up.
    `skipped` has the same with a `reason` instead of figures. Sizes are learners × parameters of a layout."""

    benchmark: str
    command: str
    machine: dict[str, Any]
    versions: dict[str, dict[str, str | None]]
    day: str = field(default_factory=lambda: date.today().isoformat())
    commit: str | None = field(default_factory=current_commit)
    results: list[dict[str, Any]] = field(default_factory=list)
    skipped: list[dict[str, Any]] = field(default_factory=list)

    @property
    def measured(self) -> set[tuple[Any, ...]]:
        """What each entry of `results` is a measurement of, beginning with the system."""
        return {tuple(map(entry.get, _IDENTITY)) for entry in self.results}


def read_runs(path: Path) -> list[Results]:
    """The runs in a file, the newest first; none if there is no such file."""
    if not path.exists():
        return []
    return [Results(**run) for run in json.loads(path.read_text())]


def write_runs(path: Path, runs: Iterable[Results]) -> None:
    """Write runs, the newest first. An earlier run is left out if newer ones have measured all that it has. Otherwise
    it is kept whole, because its figures can only be compared with each other."""
    kept: list[Results] = []
    measured: set[tuple[Any, ...]] = set()
    for run in runs:
        if not kept or run.measured - measured:
            kept.append(run)
            measured |= run.measured
    path.parent.mkdir(parents=True, exist_ok=True)
    partial = path.with_suffix(".partial")
    partial.write_text(json.dumps([asdict(run) for run in kept], indent=1) + "\n")
    partial.replace(path)


def file_of(folder: Path, part: str) -> Path:
    """Where the results of a part are: `aggregate`, `rules` or `stress`."""
    return folder / f"compare-{part}.json"
